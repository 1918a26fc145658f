import { Download, FolderInput, Pencil, Plus, SearchX, Send, Trash2 } from "lucide";
import { useLayoutEffect, useState } from "preact/hooks";
import { api, isDenied, isNotFound } from "../../api/client";
import { type Capability, type QueryState, useCapabilities, useQuery } from "../../api/query";
import { href, Link, navigate, useLocation } from "../../app/router";
import { useSession } from "../../app/session";
import {
  Alert,
  Async,
  Button,
  Card,
  ConfirmDialog,
  CopyButton,
  Denied,
  Details,
  Empty,
  ErrorState,
  LinkButton,
  Loading,
  Page,
  Tabs,
  Time,
  toast,
} from "../../components";
import type { JsonObject } from "../../lib/json";
import { useStore } from "../../lib/store";
import { crumbsOf, titleOf } from "./crumbs";
import { ExportDialog } from "./Export";
import { Tags } from "./Folder";
import { History } from "./History";
import {
  announceChange,
  apiPath,
  type Contents,
  changeShown,
  changes,
  changeVersions,
  describeItem,
  fullPath,
  type Item,
  isMissing,
  type Metadata,
  parentOf,
  readContents,
  readKeys,
  readMetadata,
  stateOf,
  urlOf,
} from "./kv";
import { MoveDialog } from "./Move";
import { Rotation } from "./Rotation";
import { noteOpened } from "./recent";
import { SecretSettings } from "./SecretSettings";
import { ShareDialog } from "./Share";
import { ShortPathHint } from "./ShortPathHint";
import { Values } from "./Values";

/** Tells whether the token has a capability for an operation on the secret, such as "data" or "destroy". */
export type Can = (operation: string, ...anyOf: Capability[]) => boolean;

const OPERATIONS = ["data", "metadata", "delete", "undelete", "destroy", "rotation"];
const WHO_CAN_READ = "sys/access-analysis/path";
const AUDIT_SEARCH = "sys/audit-search";
const VIEWS = { Values: undefined, History: "history", Settings: "settings", Rotation: "rotation" };

type DialogName = "share" | "export" | "move" | "delete";

/** The version on the page. A dialog keeps the one that it was opened for. A field is missing if it is not known. */
type Shown = Partial<Pick<Contents, "version" | "saved" | "shown">>;

export function SecretPage({ secret }: { secret: Item }) {
  const { query } = useLocation();
  const { versioned, type } = secret.mount;
  const [dialog, setDialog] = useState<{ name: DialogName; shown: Shown }>();
  const [listed, setListed] = useState<Shown>();
  const close = () => setDialog(undefined);
  const canOnPath = useCapabilities([...new Set(OPERATIONS.map((operation) => apiPath(secret, operation)))]);
  const can: Can = (operation, ...anyOf) => canOnPath(apiPath(secret, operation), ...anyOf);
  const metadata = useQuery(async (signal) => (versioned ? readMetadata(secret, signal) : undefined), []);
  useLayoutEffect(() => changes.subscribe(metadata.reload), []);
  const missing = isNotFound(metadata.error);
  useLayoutEffect(() => noteOpened(fullPath(secret), !missing), [missing]);

  const url = urlOf(secret);
  const page = { title: titleOf(secret), crumbs: crumbsOf(secret) };
  if (missing) {
    return (
      <Page {...page}>
        <ShortPathHint item={secret} />
        <Card>
          <Missing secret={secret} />
        </Card>
      </Page>
    );
  }
  const version = Number(query.get("version")) || undefined;
  const [current] = Object.entries(VIEWS).find(([, view]) => versioned && view === query.get("view")) ?? ["Values"];
  const latest = metadata.data?.versions.find((entry) => entry.version === metadata.data?.current_version);
  const deleted = Boolean(metadata.data?.deleted_time) || (latest && stateOf(latest) !== "active");
  const entry = metadata.data?.versions.find((one) => one.version === (version ?? latest?.version));
  const shown = metadata.data ? { version: entry?.version, saved: entry?.created_time, shown: metadata.data } : listed;
  const open = (name: DialogName) => setDialog({ name, shown: shown ?? {} });
  return (
    <Page
      {...page}
      description={metadata.data?.description}
      badges={<CopyButton value={fullPath(secret)} label="path" />}
      actions={
        <>
          {can("data", "delete") && !deleted && (!version || version === latest?.version) && (
            <Button icon={Trash2} label="Delete" onClick={() => open("delete")} />
          )}
          {can("data", "read") && type === "kv" && (
            <Button
              icon={FolderInput}
              label={can("metadata", "delete") ? "Move or copy" : "Copy to another path"}
              onClick={() => open("move")}
            />
          )}
          {can("data", "read") && (!deleted || version) && (
            <Button icon={Download} label="Export" onClick={() => open("export")} />
          )}
          {can("data", "read") && !deleted && (
            <Button icon={Send} onClick={() => open("share")}>
              Share
            </Button>
          )}
          {(can("data", "create", "update") || (versioned && !deleted && can("data", "patch"))) && (
            <LinkButton to={url} query={{ view: "edit" }} variant="primary" icon={Pencil}>
              Edit
            </LinkButton>
          )}
        </>
      }
    >
      {isDenied(metadata.error) && !can("data", "read") && <ShortPathHint item={secret} />}
      {versioned && (
        <Tabs
          current={current}
          tabs={Object.entries(VIEWS).map(([label, view]) => ({ label, to: url, query: { view } }))}
        />
      )}
      {metadata.data?.deleted_time && <RecoveryNotice secret={secret} metadata={metadata.data} />}
      {current === "Values" && (
        <Overview key={version} secret={secret} version={version} metadata={metadata} can={can} onListed={setListed} />
      )}
      {current === "History" && (
        <Async query={metadata}>{(data) => data && <History secret={secret} metadata={data} can={can} />}</Async>
      )}
      {current === "Settings" && (
        <Async query={metadata}>
          {(data) => data && <SecretSettings key={data} secret={secret} metadata={data} can={can} />}
        </Async>
      )}
      {current === "Rotation" && <Rotation secret={secret} can={can} />}
      {dialog?.name === "share" && (
        <ShareDialog secret={secret} version={version} shown={dialog.shown.shown} onClose={close} />
      )}
      {dialog?.name === "export" && (
        <ExportDialog secret={secret} read={() => readShown(secret, version, dialog.shown)} onClose={close} />
      )}
      {dialog?.name === "move" && (
        <MoveDialog item={secret} shown={dialog.shown.shown} copyOnly={!can("metadata", "delete")} onClose={close} />
      )}
      {dialog?.name === "delete" && <DeleteDialog secret={secret} shown={dialog.shown.shown} onClose={close} />}
    </Page>
  );
}

/** Read the values of the version on the page. Throws, and reloads the page, if another one has taken its place. */
async function readShown(secret: Item, version: number | undefined, shown: Shown): Promise<JsonObject> {
  const contents = await readContents(secret, version);
  if (shown.version && (contents.version !== shown.version || contents.saved !== shown.saved)) {
    announceChange();
    throw new Error(`The secret has changed. This page now shows version ${contents.version}; try again.`);
  }
  return contents.data;
}

function Missing({ secret }: { secret: Item }) {
  const url = urlOf(secret);
  return (
    <Empty
      icon={SearchX}
      title="No secret has this path"
      action={
        <>
          <LinkButton to={url} query={{ view: "edit" }} variant="primary" icon={Plus}>
            Create it
          </LinkButton>
          <LinkButton to={`${url}/`}>Open as a folder</LinkButton>
          <LinkButton to="/restore" query={{ path: fullPath(secret) }}>
            Restore it
          </LinkButton>
        </>
      }
    />
  );
}

function RecoveryNotice({ secret, metadata }: { secret: Item; metadata: Metadata }) {
  const recover = async () => {
    await changeShown(secret, metadata, (options) => api.write(apiPath(secret, "recover"), {}, options));
    announceChange();
  };
  return (
    <Alert tone="warning" title="This secret is deleted">
      It will be removed permanently <Time value={metadata.purge_time} />.
      <div class="row">
        <Button small onClick={recover}>
          Recover
        </Button>
      </div>
    </Alert>
  );
}

interface OverviewProps {
  secret: Item;
  /** Undefined selects the current version. */
  version: number | undefined;
  metadata: QueryState<Metadata | undefined>;
  can: Can;
  /** Reports the version whose keys are listed, for a token that cannot read the metadata. */
  onListed: (listed: Shown | undefined) => void;
}

function Overview({ secret, version, metadata, can, onListed }: OverviewProps) {
  const changeCount = useStore(changes);
  const listsKeys = secret.mount.versioned && !useSession()?.limitedUses;
  const canOnPath = useCapabilities([WHO_CAN_READ, AUDIT_SEARCH]);
  const keys = useQuery(async (signal) => (listsKeys ? readKeys(secret, version, signal) : undefined), [changeCount]);
  useLayoutEffect(() => onListed(keys.data), [keys.data]);
  if (keys.loading || (metadata.loading && !metadata.data)) return <Loading />;

  const { data } = metadata;
  const number = version ?? keys.data?.version ?? data?.current_version;
  const entry = data?.versions.find((candidate) => candidate.version === number);
  const state = entry && stateOf(entry);
  const dataPath = apiPath(secret, "data");
  const load = () => readShown(secret, version, { version: number, saved: keys.data?.saved ?? entry?.created_time });

  const links = [
    [WHO_CAN_READ, "/policies/who", "Who can read this"] as const,
    [AUDIT_SEARCH, "/audit", "Audit log"] as const,
  ]
    .filter(([path]) => canOnPath(path, "read", "update"))
    .map(([, to, label]) => (
      <Link key={to} to={to} query={{ path: dataPath }}>
        {label}
      </Link>
    ));

  let values = (
    <Values
      key={changeCount}
      title={number ? `Version ${number}` : "Values"}
      keys={keys.data?.keys}
      load={load}
      fileName={titleOf(secret)}
    />
  );
  if (!can("data", "read")) {
    values = (
      <Card>
        <Denied error={`Your policies do not grant read on ${dataPath}.`} />
      </Card>
    );
  } else if (data?.deleted_time) {
    return null;
  } else if (entry && state !== "active" && !keys.data?.keys) {
    const undelete = <Button onClick={() => changeVersions(secret, data, "undelete", entry.version)}>Undelete</Button>;
    values = (
      <Card>
        <Empty
          icon={Trash2}
          title={`Version ${number} is ${state}`}
          action={state === "deleted" && can("undelete", "update") && undelete}
        >
          {state === "deleted" ? "Its data is retained, but cannot be read." : "Its data was removed permanently."}
        </Empty>
      </Card>
    );
  } else if (number === 0) {
    values = (
      <Card>
        <Empty title="This secret has no version yet">Select Edit to add its first values.</Empty>
      </Card>
    );
  } else if (keys.error && !isDenied(keys.error)) {
    values = (
      <Card>
        <ErrorState error={keys.error} retry={keys.reload} />
      </Card>
    );
  }
  return (
    <>
      {data && version && version !== data.current_version && (
        <Alert>
          This is not the current version. <Link to={urlOf(secret)}>Show version {data.current_version}</Link>
        </Alert>
      )}
      {values}
      <Card>
        <Details
          items={[
            ["Saved", entry && <Time key="saved" value={entry.created_time} />],
            [
              "Deleted automatically",
              state === "active" && entry?.deletion_time ? (
                <Time key="expiry" value={entry.deletion_time} />
              ) : undefined,
            ],
            [
              "Custom metadata",
              data && Object.keys(data.tags).length ? <Tags key="tags" tags={data.tags} /> : undefined,
            ],
            ["API path", <code key="path">/v1/{dataPath}</code>],
            [
              "Access",
              links.length ? (
                <span class="row links" key="access">
                  {links}
                </span>
              ) : undefined,
            ],
          ]}
        />
      </Card>
    </>
  );
}

function DeleteDialog({ secret, shown, onClose }: { secret: Item; shown?: object; onClose: () => void }) {
  const { versioned } = secret.mount;
  const remove = async () => {
    const path = apiPath(secret, "data");
    // A page without versions has read nothing, and the API also confirms the deletion of a missing secret.
    if (!versioned && (await isMissing(secret))) throw new Error(`No secret has the path ${fullPath(secret)}.`);
    await changeShown(secret, shown, (options) => api.delete(path, options));
    toast(`Deleted ${fullPath(secret)}`);
    if (!versioned) {
      noteOpened(fullPath(secret), false);
      navigate(href(parentOf(urlOf(secret))));
    }
    announceChange();
  };
  return (
    <ConfirmDialog
      title={`Delete ${titleOf(secret)}?`}
      confirmLabel="Delete"
      danger
      typed={versioned ? undefined : titleOf(secret)}
      onConfirm={remove}
      onClose={onClose}
    >
      <p>
        This deletes <strong>{describeItem(secret)}</strong>.{" "}
        {versioned
          ? "Applications can no longer read the current version. You can undelete it later."
          : "This engine keeps no history, so the secret is removed permanently."}
      </p>
    </ConfirmDialog>
  );
}
