import { Flame, GitCompareArrows, History as HistoryIcon, Trash2, Undo2 } from "lucide";
import { useState } from "preact/hooks";
import { useQuery } from "../../api/query";
import { Link } from "../../app/router";
import { useSession } from "../../app/session";
import {
  Alert,
  Async,
  Badge,
  Button,
  Card,
  ConfirmDialog,
  Dialog,
  Empty,
  LinkButton,
  Select,
  Table,
  Time,
  toast,
} from "../../components";
import { withName } from "../../lib/names";
import { Diff } from "./Diff";
import { compare } from "./draft";
import {
  type Author,
  announceChange,
  changeShown,
  changeVersions,
  describeItem,
  fullPath,
  type Item,
  type Metadata,
  readAuthors,
  readContents,
  stateOf,
  urlOf,
  type Version,
  writeContents,
} from "./kv";
import { describeDropped, readMountConfig } from "./pruning";
import type { Can } from "./Secret";

export function History({ secret, metadata, can }: { secret: Item; metadata: Metadata; can: Can }) {
  const [dialog, setDialog] = useState<{
    action: "compare" | "rollback" | "delete" | "destroy";
    version: number;
    shown: Metadata;
  }>();
  const close = () => setDialog(undefined);
  const current = metadata.current_version;
  const versions = metadata.versions.toReversed();
  const readable = versions.filter((entry) => stateOf(entry) === "active").map((entry) => entry.version);
  const limitedUses = useSession()?.limitedUses;
  const authors = useQuery(async (signal) => (limitedUses ? undefined : readAuthors(secret, signal)), [metadata]).data;

  const authorsOf = ({ version }: Version) => {
    if (!authors) return null;
    const { created_by, deleted_by } = authors.versions[version] ?? {};
    return (
      <>
        <AuthorName author={created_by} names={authors.readable_names} />
        {deleted_by && (
          <div class="muted">
            Deleted by <AuthorName author={deleted_by} names={authors.readable_names} />
          </div>
        )}
      </>
    );
  };
  const actionsOf = (entry: Version) => {
    const { version } = entry;
    const state = stateOf(entry);
    const reads = state === "active" && can("data", "read");
    const open = (action: NonNullable<typeof dialog>["action"]) => () =>
      setDialog({ action, version, shown: metadata });
    return (
      <>
        {reads && readable.length > 1 && (
          <Button
            small
            variant="ghost"
            icon={GitCompareArrows}
            label={`Compare version ${version}`}
            onClick={open("compare")}
          />
        )}
        {reads && version !== current && can("data", "update") && (
          <Button
            small
            variant="ghost"
            icon={Undo2}
            label={`Roll back to version ${version}`}
            onClick={open("rollback")}
          />
        )}
        {state === "active" && can("delete", "update") && (
          <Button small variant="ghost" icon={Trash2} label={`Delete version ${version}`} onClick={open("delete")} />
        )}
        {state === "deleted" && can("undelete", "update") && (
          <Button
            small
            label={`Undelete version ${version}`}
            onClick={() => changeVersions(secret, metadata, "undelete", version)}
          >
            Undelete
          </Button>
        )}
        {state !== "destroyed" && can("destroy", "update") && (
          <Button small variant="ghost" icon={Flame} label={`Destroy version ${version}`} onClick={open("destroy")} />
        )}
      </>
    );
  };
  return (
    <Card
      flush
      title="Versions"
      actions={
        <LinkButton small to="/restore" query={{ path: fullPath(secret) }} icon={HistoryIcon}>
          Restore to a point in time
        </LinkButton>
      }
    >
      <Table
        label="Versions"
        rows={versions}
        rowKey={(entry) => entry.version}
        empty={<Empty title="This secret has no version yet" />}
        columns={[
          {
            header: "Version",
            cell: (entry) => (
              <span class="row">
                <Link to={urlOf(secret)} query={{ version: entry.version }}>
                  Version {entry.version}
                </Link>
                {entry.version === current && <Badge tone="success">current</Badge>}
                {stateOf(entry) !== "active" && (
                  <Badge tone={entry.destroyed ? "danger" : "warning"}>{stateOf(entry)}</Badge>
                )}
              </span>
            ),
          },
          { header: "Saved", secondary: true, cell: (entry) => <Time value={entry.created_time} absolute /> },
          { header: "Author", cell: authorsOf },
          { header: "Actions", actions: true, cell: actionsOf },
        ]}
      />
      {dialog?.action === "compare" && (
        <CompareDialog secret={secret} readable={readable} version={dialog.version} onClose={close} />
      )}
      {dialog?.action === "rollback" && (
        <RollbackDialog secret={secret} shown={dialog.shown} version={dialog.version} onClose={close} />
      )}
      {dialog?.action === "delete" && (
        <ConfirmDialog
          title={`Delete version ${dialog.version}?`}
          confirmLabel="Delete"
          danger
          onConfirm={() => changeVersions(secret, dialog.shown, "delete", dialog.version)}
          onClose={close}
        >
          <p>
            Applications can no longer read this version of <strong>{describeItem(secret)}</strong>. You can undelete it
            later.
          </p>
        </ConfirmDialog>
      )}
      {dialog?.action === "destroy" && (
        <ConfirmDialog
          title={`Destroy version ${dialog.version}?`}
          confirmLabel="Destroy"
          danger
          typed="destroy"
          onConfirm={() => changeVersions(secret, dialog.shown, "destroy", dialog.version)}
          onClose={close}
        >
          <p>
            The data of this version of <strong>{describeItem(secret)}</strong> is removed permanently.
          </p>
        </ConfirmDialog>
      )}
    </Card>
  );
}

function RollbackDialog(props: { secret: Item; shown: Metadata; version: number; onClose: () => void }) {
  const { secret, shown, version, onClose } = props;
  const limitedUses = useSession()?.limitedUses;
  const config = useQuery(async (signal) => (limitedUses ? undefined : readMountConfig(secret.mount, signal)), []);
  const dropped = !config.loading && describeDropped(shown, config.data);
  const rollBack = async () => {
    const { data } = await readContents(secret, version);
    await changeShown(secret, shown, (options) => writeContents(secret, data, shown.current_version, options));
    toast(`Saved the data of version ${version} as a new version`);
    announceChange();
  };
  return (
    <ConfirmDialog
      title={`Roll back to version ${version}?`}
      confirmLabel="Roll back"
      onConfirm={rollBack}
      onClose={onClose}
    >
      <p>
        Its data is saved as a new version of <strong>{describeItem(secret)}</strong>, which applications then read.
      </p>
      {dropped && <Alert tone="warning">{dropped} That cannot be undone.</Alert>}
    </ConfirmDialog>
  );
}

function AuthorName({ author, names }: { author: Author | null | undefined; names?: Record<string, string> }) {
  const identifier = author?.actor || author?.entity_id;
  if (!identifier) return <span class="muted">Not recorded</span>;
  const name = withName(identifier, names?.[author.entity_id ?? ""]);
  return (
    <span title={author.entity_id && `Entity ${author.entity_id}`}>
      {author.operation === "import" ? `Imported by ${name}` : name}
    </span>
  );
}

/** Compares two readable versions: at first, `version` and the one before it. `readable` is newest first. */
function CompareDialog(props: { secret: Item; readable: number[]; version: number; onClose: () => void }) {
  const { secret, readable, version, onClose } = props;
  const index = Math.min(readable.indexOf(version), readable.length - 2);
  const [newer, setNewer] = useState(String(readable[index]));
  const [older, setOlder] = useState(String(readable[index + 1]));
  const query = useQuery(async () => {
    const before = await readContents(secret, Number(older));
    return compare(before.data, (await readContents(secret, Number(newer))).data);
  }, [older, newer]);
  const options = readable.map((number) => ({ value: String(number), label: `Version ${number}` }));
  return (
    <Dialog title="Compare versions" wide onClose={onClose}>
      <div class="grid">
        <Select label="From" value={older} options={options} onChange={setOlder} />
        <Select label="To" value={newer} options={options} onChange={setNewer} />
      </div>
      <Card flush>
        <Async query={query}>
          {(differences) => (
            <Diff differences={differences} older={`From version ${older}`} newer={`To version ${newer}`} />
          )}
        </Async>
      </Card>
    </Dialog>
  );
}
