/** Entities and groups, with their aliases and memberships. */
import { Pencil, Plus, Trash2, Users, UserX } from "lucide";
import { useState } from "preact/hooks";
import { isDenied } from "../../api/client";
import { usePages } from "../../api/paging";
import { useCapabilities, useQuery } from "../../api/query";
import { deleteShown, observe } from "../../api/shown";
import { href, Link, navigate } from "../../app/router";
import { useSession } from "../../app/session";
import {
  Allowed,
  AllowedUnder,
  Async,
  Badge,
  Button,
  Card,
  ConfirmButton,
  Details,
  Dialog,
  Empty,
  LinkButton,
  LoadMore,
  OpenByName,
  Page,
  PolicyLinks,
  RemovedBadge,
  SearchField,
  Table,
  Tabs,
  TextField,
  Time,
  toast,
} from "../../components";
import { matchesFilter } from "../../lib/text";
import { GeneratedForm } from "../generated/ObjectForm";
import { Enrollments } from "./Enrollments";
import { Aliases, Members } from "./Relations";
import {
  aliasesOf,
  findPrincipal,
  type IdentityKind,
  KINDS,
  labelOf,
  listPage,
  namesOf,
  PAGE_SIZE,
  type Principal,
  type Summary,
} from "./records";
import { REMOVAL } from "./removal";

const TABS = [
  { label: "Entities", to: KINDS.entity.screen },
  { label: "Groups", to: KINDS.group.screen },
];

export function PrincipalList({ kind }: { kind: IdentityKind }) {
  const { title, screen, purpose, fields } = KINDS[kind];
  const pages = usePages<Summary[]>(
    (previous, signal) => listPage(kind, previous?.at(-1)?.id, signal),
    (page) => page.length >= PAGE_SIZE,
    [kind],
  );
  const [filter, setFilter] = useState("");
  const [newName, setNewName] = useState<string>();
  const path = `identity/${kind}/name/${newName?.trim()}`;
  const close = () => setNewName(undefined);
  const open = (id: unknown) => navigate(href(`${screen}/${id}`));
  const actions = (
    <>
      <LinkButton to="/engines/identity">MFA and OIDC settings</LinkButton>
      <AllowedUnder path={`identity/${kind}/`}>
        <Button variant="primary" icon={Plus} onClick={() => setNewName("")}>
          Create {kind}
        </Button>
      </AllowedUnder>
    </>
  );
  return (
    <Page title="Identity" description={purpose} actions={actions}>
      <Tabs tabs={TABS} current={title} />
      <SearchField label="Filter by name, alias or ID" value={filter} onChange={setFilter} />
      <Card flush>
        <Async query={pages}>
          {(loaded) => (
            <Table
              key={filter}
              label={title}
              rows={loaded
                .flat()
                .filter((row) => matchesFilter(filter, ...namesOf(row)))
                .sort((a, b) => labelOf(a).localeCompare(labelOf(b)))}
              rowKey={({ id }) => id}
              empty={<Empty icon={Users} title={filter ? "Nothing matches" : `No ${title.toLowerCase()} yet`} />}
              columns={[
                {
                  header: "Name",
                  cell: (row) => (
                    <>
                      <Link class="wrap" to={`${screen}/${row.id}`}>
                        {labelOf(row)}
                      </Link>
                      <RemovedBadge person={row} />
                    </>
                  ),
                },
                {
                  header: "Aliases",
                  cell: (row) => (
                    <span class="chips">
                      {aliasesOf(row).map(({ id, name, mount_type }) => (
                        <span key={id} class="chip">{`${mount_type}: ${name}`}</span>
                      ))}
                    </span>
                  ),
                },
                { header: "ID", secondary: true, cell: ({ id }) => <code class="muted">{id}</code> },
              ]}
            />
          )}
        </Async>
        <LoadMore onLoad={pages.loadMore}>The filter covers only the rows loaded so far.</LoadMore>
        {(isDenied(pages.error) || pages.loadMore) && (
          <OpenByName onOpen={async (name) => open((await findPrincipal(kind, name)).id)} />
        )}
      </Card>
      {newName !== undefined && (
        <Dialog wide title={`Create ${kind}`} onClose={close}>
          <GeneratedForm
            mount="identity"
            template={`${kind}/name/{name}`}
            only={[...fields, "type"]}
            path={path}
            onSaved={({ data }) => open(data?.id)}
            onCancel={close}
          >
            <TextField required autoFocus label="Name" value={newName} onChange={setNewName} />
          </GeneratedForm>
        </Dialog>
      )}
    </Page>
  );
}

export function PrincipalPage({ kind, id }: { kind: IdentityKind; id: string }) {
  const { title, screen, fields } = KINDS[kind];
  const path = `identity/${kind}/id/${id}`;
  const query = useQuery((signal) => observe<Principal>(path, { fields: ["name", ...fields], signal }), [path]);
  const can = useCapabilities([path]);
  const [editing, setEditing] = useState(false);
  const stored = query.data;
  const isOwn = useSession()?.user === id;
  const close = () => {
    setEditing(false);
    query.reload();
  };
  const remove = async (shown: Principal) => {
    await deleteShown(path, shown);
    toast(`Deleted ${shown.name}`);
    navigate(href(screen));
  };
  const actions = stored && (
    <>
      {kind === "entity" && (
        <LinkButton to="/audit" query={{ entity_id: id }}>
          Recent requests
        </LinkButton>
      )}
      {can(path, "update") && (
        <Button icon={Pencil} onClick={() => setEditing(true)}>
          Edit
        </Button>
      )}
      {kind === "entity" && !isOwn && (
        <Allowed path={`${REMOVAL}/preview`} needs={[["update"], ["sudo"]]}>
          <LinkButton icon={UserX} to={`${screen}/${id}/removal`}>
            {stored.removed ? "Removal" : "Remove person"}
          </LinkButton>
        </Allowed>
      )}
      {can(path, "delete") && (
        <ConfirmButton
          icon={Trash2}
          action="Delete"
          question={`Delete ${stored.name}?`}
          typed={stored.name}
          onConfirm={() => remove(stored)}
        >
          <p>
            {kind === "entity"
              ? "Its aliases and MFA enrollments are deleted, and its tokens and leases are revoked. The next login creates a new entity, so use Remove person to end someone's access."
              : "Its members lose its policies."}
          </p>
        </ConfirmButton>
      )}
    </>
  );
  const badges = (
    <>
      <RemovedBadge person={stored} />
      {stored?.disabled && <Badge tone="danger">disabled</Badge>}
      {stored?.type && <Badge>{stored.type}</Badge>}
    </>
  );
  return (
    <Page
      title={stored ? labelOf(stored) : title}
      crumbs={[{ label: title, to: screen }]}
      badges={badges}
      actions={actions}
    >
      <Async query={query}>
        {(data) => (
          <>
            <Card>
              <Details
                items={[
                  ["ID", <code key="id">{id}</code>],
                  ["Policies", <PolicyLinks key="policies" names={data.policies} />],
                  [
                    "Metadata",
                    data.metadata &&
                      Object.entries(data.metadata).map(([key, value]) => <p key={key}>{`${key}: ${value}`}</p>),
                  ],
                  ["Created", <Time key="created" value={data.creation_time} />],
                  ["Updated", <Time key="updated" value={data.last_update_time} />],
                ]}
              />
            </Card>
            {data.type !== "internal" && <Aliases kind={kind} owner={data} onChanged={query.reload} />}
            {kind === "entity" && <Enrollments id={id} name={labelOf(data)} />}
            {kind === "group" && (
              <>
                <Members
                  title="Member entities"
                  kind="entity"
                  ids={data.member_entity_ids}
                  group={data.type === "internal" ? data : undefined}
                  onChanged={query.reload}
                />
                <Members
                  title="Member groups"
                  kind="group"
                  ids={data.member_group_ids}
                  group={data.type === "internal" ? data : undefined}
                  onChanged={query.reload}
                />
              </>
            )}
            <Members title="Member of" kind="group" ids={data.group_ids ?? data.parent_group_ids} />
            {editing && (
              <Dialog wide title={`Edit ${data.name}`} onClose={close}>
                <GeneratedForm
                  mount="identity"
                  template={`${kind}/id/{id}`}
                  only={["name", ...fields]}
                  path={path}
                  partial
                  stored={data}
                  onSaved={close}
                  onCancel={close}
                />
              </Dialog>
            )}
          </>
        )}
      </Async>
    </Page>
  );
}
