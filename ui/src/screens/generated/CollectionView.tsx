/** The list, detail and forms of a collection such as roles. The query parameters `item` and `action` select one. */
import { ArrowLeft, Folder, Pencil, Plus, Trash2 } from "lucide";
import { useState } from "preact/hooks";
import { useAllows } from "../../api/access";
import { ApiError, api, hasStatus, isDenied } from "../../api/client";
import { useCapabilities, useQuery } from "../../api/query";
import { deleteShown, observeOrNull } from "../../api/shown";
import { Link, type Query, setQuery, useLocation } from "../../app/router";
import {
  Allowed,
  AllowedUnder,
  Async,
  Button,
  Card,
  ConfirmButton,
  Dialog,
  Empty,
  Icon,
  LinkButton,
  OpenByName,
  SearchField,
  Table,
  TextField,
  toast,
} from "../../components";
import { matchesFilter } from "../../lib/text";
import {
  type Collection,
  checkNames,
  creationOf,
  type Endpoint,
  fillPath,
  itemEndpoints,
  needsTo,
  type Operation,
  operationsOf,
} from "./model";
import { ObjectForm, type Saved, settingsOf } from "./ObjectForm";
import { OperationForm } from "./OperationForm";
import { Result, StoredValues } from "./Response";
import { flattenStored } from "./values";

interface ViewProps {
  mount: string;
  endpoints: Endpoint[];
  collection: Collection;
  /** The screen's path, and the query parameters that select this collection. */
  to: string;
  query: Query;
  /** Replaces the general wording of a new item's form, and its choice of the first fields. */
  newItem?: { title: string; first: string[] };
}

const open = (item: string, action = "") => setQuery({ item, action }, { replace: false });

/** Return the name of an item that is addressed by its ID, or "". */
const nameOf = ({ captures }: Endpoint, info?: Record<string, unknown>) =>
  String(info?.[captures[0]?.reference?.name_field ?? ""] ?? "");

export function CollectionView(props: ViewProps) {
  const { query } = useLocation();
  const item = query.get("item") ?? "";
  const action = query.get("action");
  const [created, setCreated] = useState<Saved>();
  const write = creationOf(props.collection);
  const showCreated = (name: string, response: Saved) => {
    if (response.data && !write?.idField) setCreated(response); // such as a TOTP key's URL, which cannot be read again
    open(name);
  };
  return (
    <>
      {action === "create" && write ? (
        <CreateItem {...props} operation={write} onCreated={showCreated} />
      ) : item && !item.endsWith("/") ? (
        <Item key={item} {...props} name={item} editing={action === "edit"} />
      ) : (
        <ItemList key={item} {...props} folder={item} />
      )}
      {created && (
        <Dialog wide title="Created" onClose={() => setCreated(undefined)}>
          <Result response={created} fields={write?.response} />
        </Dialog>
      )}
    </>
  );
}

function ItemList({ mount, collection: { list, item }, to, query, folder, newItem }: ViewProps & { folder: string }) {
  const path = `${fillPath(mount, list)}/${folder}`;
  const names = useQuery((signal) => api.list<Record<string, unknown>>(path, { signal }), [path]);
  const [filter, setFilter] = useState("");
  const aliasOf = (name: string) => nameOf(item, names.data?.key_info?.[name]);
  const creation = creationOf({ list, item });
  const link = (
    <LinkButton variant="primary" icon={Plus} to={to} query={{ ...query, action: "create" }}>
      {newItem?.title ?? "Create"}
    </LinkButton>
  );
  const create = creation?.idField ? (
    <Allowed path={fillPath(mount, list)} needs={creation.needs}>
      {link}
    </Allowed>
  ) : (
    creation && (
      <AllowedUnder path={fillPath(mount, item).replace(/\{.*/, "")} needs={needsTo("create", creation)}>
        {link}
      </AllowedUnder>
    )
  );
  return (
    <>
      <div class="row">
        <SearchField label="Filter by name" value={filter} onChange={setFilter} />
        {create}
      </div>
      <Card flush>
        <Async query={names}>
          {({ keys }) => (
            <Table
              key={filter}
              label={list.label}
              rows={keys.filter((name) => matchesFilter(filter, name, aliasOf(name)))}
              rowKey={(name) => name}
              empty={
                <Empty title={filter ? "No name matches" : "Nothing here yet"}>
                  {(creation?.idField ? list : item).description}
                </Empty>
              }
              columns={[
                {
                  header: "Name",
                  cell: (name) => (
                    <Link to={to} query={{ ...query, item: folder + name }}>
                      {name.endsWith("/") && <Icon icon={Folder} />} {aliasOf(name) || folder + name}
                    </Link>
                  ),
                },
                {
                  header: "API path",
                  secondary: true,
                  cell: (name) => <code class="muted">{fillPath(mount, item, [folder + name])}</code>,
                },
              ]}
            />
          )}
        </Async>
        {isDenied(names.error) && <OpenByName onOpen={open} />}
      </Card>
    </>
  );
}

function CreateItem(props: ViewProps & { operation: Operation; onCreated: (name: string, response: Saved) => void }) {
  const { item, list } = props.collection;
  const [name, setName] = useState("");
  const path = fillPath(props.mount, item, [name.trim()]);
  const listPath = fillPath(props.mount, list);
  const fields = props.operation.fields.filter((field) => field.name !== item.captures[0]?.name);
  const { newItem } = props;
  const { idField } = props.operation;
  if (idField) {
    return (
      <Card title={`Create in ${listPath}/`} description={list.description}>
        <ObjectForm
          path={listPath}
          operation={props.operation}
          onSaved={(response) => props.onCreated(String(response.data?.[idField]), response)}
          onCancel={() => open("")}
        />
      </Card>
    );
  }
  return (
    <Card title={newItem?.title ?? `Create in ${listPath}/`} description={newItem ? undefined : item.description}>
      <ObjectForm
        first={newItem?.first}
        path={path}
        operation={{ ...props.operation, fields }}
        check={() => checkNames(item, [name])}
        onSaved={(response) => props.onCreated(name.trim(), response)}
        onCancel={() => open("")}
      >
        <TextField
          required
          autoFocus
          label="Name"
          hint={item.captures[0]?.schema.description}
          value={name}
          onChange={setName}
        />
      </ObjectForm>
    </Card>
  );
}

function Item({
  mount,
  endpoints,
  collection,
  to,
  query,
  name,
  editing,
}: ViewProps & { name: string; editing: boolean }) {
  const { item, list } = collection;
  const path = fillPath(mount, item, [name]);
  const stored = useQuery(
    async (signal) => {
      checkNames(item, [name]);
      const data = await observeOrNull(path, { fields: settingsOf(item.write), signal });
      if (!data) throw new ApiError(404, `Nothing exists at ${path}.`, path);
      return data;
    },
    [path, editing],
  );
  const allows = useAllows(path);
  const remove = async (shown: object) => {
    await deleteShown(path, shown);
    toast(`Deleted ${path}`);
    open("");
  };
  const shown = stored.data;
  const actions = shown && (
    <>
      {item.write?.edits && allows(needsTo("update", item.write)) && (
        <LinkButton icon={Pencil} to={to} query={{ ...query, item: name, action: "edit" }}>
          Edit
        </LinkButton>
      )}
      {item.delete && allows(item.delete.needs) && (
        <ConfirmButton action="Delete" icon={Trash2} question={`Delete ${name}?`} onConfirm={() => remove(shown)}>
          <p>{item.delete.summary} This cannot be undone.</p>
        </ConfirmButton>
      )}
    </>
  );
  return (
    <>
      <div>
        <LinkButton small variant="ghost" icon={ArrowLeft} to={to} query={query}>
          {list.label}
        </LinkButton>
      </div>
      {!editing && (
        <ItemOperations
          mount={mount}
          name={name}
          endpoints={itemEndpoints(mount, endpoints, collection)}
          stored={shown}
          onDone={stored.reload}
        />
      )}
      <Card title={nameOf(item, stored.data) || name} description={<code>{path}</code>} actions={!editing && actions}>
        <Async query={stored}>
          {(data) =>
            editing && item.write ? (
              <ObjectForm
                path={path}
                operation={item.write}
                stored={data}
                onSaved={() => open(name)}
                onCancel={() => open(name)}
              />
            ) : (
              <StoredValues data={flattenStored(data)} fields={item.read?.response} />
            )
          }
        </Async>
      </Card>
    </>
  );
}

/** How many actions an item shows before "More actions", unless some are declared as primary. */
const FIRST_ACTIONS = 4;

interface ItemOperationsProps {
  mount: string;
  name: string;
  endpoints: Endpoint[];
  /** The item as the page shows it, if the token may read it. */
  stored?: object;
  onDone: () => void;
}

function ItemOperations(props: ItemOperationsProps) {
  const [selected, setSelected] = useState<{ endpoint: Endpoint; operation: Operation }>();
  const [showAll, setShowAll] = useState(false);
  const all = props.endpoints
    .flatMap((endpoint) =>
      operationsOf(endpoint).map((operation) => {
        const path = fillPath(props.mount, endpoint, [props.name]) + (operation.verb === "list" ? "/" : "");
        return { endpoint, operation, path };
      }),
    )
    .filter(({ operation }) => operation.needsToken);
  const can = useCapabilities(all.filter(({ endpoint }) => endpoint.captures.length === 1).map(({ path }) => path));
  const choices = all
    .filter(({ operation, path }) => operation.needs.every((anyOf) => can(path, ...anyOf)))
    // The API often offers one operation under two methods or paths.
    .filter(
      ({ operation }, index, allowed) => allowed.findIndex((one) => one.operation.label === operation.label) === index,
    );
  if (choices.length === 0) return null;
  const primary = choices.filter(({ operation }) => operation.primary);
  const first = primary.length ? primary : choices.slice(0, FIRST_ACTIONS);
  const shown = showAll ? choices : first;
  return (
    <div class="row">
      {shown.map((choice) => (
        <Button small key={choice.operation.label} onClick={() => setSelected(choice)}>
          {choice.operation.label}
        </Button>
      ))}
      {first.length < choices.length && (
        <Button small variant="ghost" onClick={() => setShowAll(!showAll)}>
          {showAll ? "Fewer actions" : "More actions"}
        </Button>
      )}
      {selected && (
        <Dialog wide title={selected.operation.label} onClose={() => setSelected(undefined)}>
          <OperationForm
            {...selected}
            mount={props.mount}
            fixed={[props.name]}
            shown={props.stored}
            onDone={props.onDone}
          />
        </Dialog>
      )}
    </div>
  );
}

/** One configuration object, which may not exist yet. */
export function Setting({ mount, endpoint }: { mount: string; endpoint: Endpoint }) {
  const path = fillPath(mount, endpoint);
  const [editing, setEditing] = useState(false);
  const stored = useQuery(
    (signal) =>
      observeOrNull(path, { fields: settingsOf(endpoint.write), signal }).catch((error) => {
        if (hasStatus(error, 400)) return null; // as in Vault, the SSH engine reports a missing CA this way
        throw error;
      }),
    [path, editing],
  );
  const allows = useAllows(path);
  const mayWrite = !!endpoint.write && allows(needsTo(stored.data ? "update" : "create", endpoint.write));
  const close = () => setEditing(false);
  const remove = async (shown: object) => {
    await deleteShown(path, shown);
    toast(`Deleted ${path}`);
    stored.reload();
  };
  const shown = stored.data;
  const actions = !editing && shown && (
    <>
      {endpoint.write?.edits && mayWrite && (
        <Button icon={Pencil} onClick={() => setEditing(true)}>
          Edit
        </Button>
      )}
      {endpoint.delete && allows(endpoint.delete.needs) && (
        <ConfirmButton
          action="Delete"
          icon={Trash2}
          question={`Delete ${path}?`}
          typed={path}
          onConfirm={() => remove(shown)}
        >
          <p>{endpoint.delete.summary} This cannot be undone.</p>
        </ConfirmButton>
      )}
    </>
  );
  return (
    <Card title={path} description={endpoint.description} actions={actions}>
      <Async query={stored}>
        {(data) =>
          editing && endpoint.write ? (
            <ObjectForm
              path={path}
              operation={endpoint.write}
              stored={data ?? undefined}
              submitLabel="Save"
              onSaved={close}
              onCancel={close}
            />
          ) : data ? (
            <StoredValues data={flattenStored(data)} fields={endpoint.read?.response} />
          ) : (
            <Empty
              title="Not configured"
              action={
                mayWrite && (
                  <Button variant="primary" onClick={() => setEditing(true)}>
                    Configure
                  </Button>
                )
              }
            />
          )
        }
      </Async>
    </Card>
  );
}
