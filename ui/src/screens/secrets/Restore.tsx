/** Point-in-time restore: a preview, which is then applied only to the secrets and versions that it showed. */
import { CircleCheck, SearchX } from "lucide";
import { useEffect, useRef, useState } from "preact/hooks";
import { type Envelope, request, withinSession } from "../../api/client";
import { currentNamespace, describeNamespace, Link, setQuery, useLocation } from "../../app/router";
import { Alert, Badge, Card, Checkbox, Empty, Form, Page, Table, TextField, toast } from "../../components";
import { formatCount } from "../../lib/format";

const BATCH = 100;
const LOADING_PAUSE_MS = 300;

interface Result {
  path: string;
  action: "write" | "delete" | "unchanged" | "failed";
  current_version: number;
  from_version: number;
  new_version: number;
  source: string;
  prunes?: number[];
  notes?: string[];
  error?: string;
}

interface Parameters {
  path: string;
  at: string;
  keep_newer: boolean;
  recover_destroyed: boolean;
  snapshot?: string;
}

interface Outcome {
  results: Result[];
  warnings: string[];
  enablesMount: boolean;
}

interface ResponsePage {
  results: Result[];
  next: string;
  loading: boolean;
  enables_mount: boolean;
}

const NOTHING: Outcome = { results: [], warnings: [], enablesMount: false };

/** Send a restore request page by page, and yield the accumulated outcome after each page. */
async function* restore(body: object, outcome: Outcome): AsyncGenerator<Outcome> {
  const namespace = currentNamespace();
  let after = "";
  do {
    const { data, warnings } = await request<Envelope<ResponsePage>>("POST", "sys/kv/restore", {
      body: { ...body, after },
    });
    outcome = {
      results: outcome.results.concat(data.results),
      warnings: [...new Set([...outcome.warnings, ...(warnings ?? [])])],
      enablesMount: outcome.enablesMount || data.enables_mount,
    };
    yield outcome;
    after = data.next;
    if (data.loading) await withinSession(new Promise((resolve) => setTimeout(resolve, LOADING_PAUSE_MS)));
    if (namespace !== currentNamespace()) throw new Error("You switched namespaces.");
  } while (after);
}

/** Format a time as the value of a datetime-local input. */
function localText(time: Date): string {
  return new Date(time.getTime() - time.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

const isChange = ({ action }: Result) => action === "write" || action === "delete";

export function Restore() {
  const { query } = useLocation();
  const [path, setPath] = useState(query.get("path") ?? "");
  const [time, setTime] = useState(() =>
    localText(new Date(Date.parse(query.get("at") ?? "") || Date.now() - 3_600_000)),
  );
  const [keepNewer, setKeepNewer] = useState(false);
  const [recoverDestroyed, setRecoverDestroyed] = useState(false);
  const [snapshot, setSnapshot] = useState("");
  const [run, setRun] = useState<{
    inputs: string;
    parameters: Parameters;
    outcome: Outcome;
    stage: "previewing" | "previewed" | "restoring" | "restored";
  }>();
  const left = useRef(false);
  useEffect(
    () => () => {
      left.current = true;
    },
    [],
  );

  const inputs = JSON.stringify([path, time, keepNewer, recoverDestroyed, snapshot]);
  const shown = run?.inputs === inputs ? run : undefined;

  const preview = async () => {
    const parameters: Parameters = {
      path: path.trim().replace(/^\/+/, ""),
      at: new Date(time).toISOString(),
      keep_newer: keepNewer,
      recover_destroyed: recoverDestroyed,
      snapshot: snapshot.trim() || undefined,
    };
    setQuery({ path: parameters.path, at: parameters.at });
    setRun(undefined);
    let outcome = NOTHING;
    for await (outcome of restore({ ...parameters, preview: true }, NOTHING)) {
      if (left.current) return;
      setRun({ inputs, parameters, outcome, stage: "previewing" });
    }
    setRun({ inputs, parameters, outcome, stage: "previewed" });
  };

  const apply = async (prune: boolean) => {
    if (!shown) return;
    const planned = shown.outcome.results.filter(isChange);
    let outcome: Outcome = { ...NOTHING, results: shown.outcome.results.filter(({ action }) => action === "failed") };
    let unfinished = planned.length;
    try {
      for (let start = 0; start < planned.length; start += BATCH) {
        const batch = planned.slice(start, start + BATCH);
        const cas = Object.fromEntries(batch.map((result) => [result.path, result.current_version]));
        for await (outcome of restore({ ...shown.parameters, cas, prune }, outcome)) {
          if (left.current) return;
          setRun({ ...shown, outcome, stage: "restoring" });
        }
        unfinished -= batch.length;
      }
      toast(`Restored ${formatCount(outcome.results.filter(isChange).length, "secret")}`);
    } catch (error) {
      const warning = `The restore stopped with up to ${formatCount(unfinished, "secret")} left. Preview again to continue. ${(error as Error).message}`;
      outcome = { ...outcome, warnings: [...outcome.warnings, warning] };
    }
    setRun({ ...shown, outcome, stage: "restored" });
  };

  return (
    <Page
      title="Restore"
      description="Return a secret, a folder or a mount to an earlier time. A restore writes new versions, so you can undo it."
    >
      <Card>
        <Form onSubmit={preview} submitLabel="Preview" disabled={run?.stage === "restoring"}>
          <div class="grid">
            <TextField
              label="Path"
              hint="Include the mount. A folder or mount ends with a slash."
              placeholder="secret/app/"
              mono
              value={path}
              onChange={setPath}
              required
            />
            <TextField
              label="Time"
              type="datetime-local"
              hint={`In your time zone, ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`}
              value={time}
              onChange={setTime}
              required
            />
          </div>
          <Checkbox
            label="Keep secrets that were created later"
            hint="Otherwise a secret that is known not to have existed then is deleted, and can be undeleted."
            value={keepNewer}
            onChange={setKeepNewer}
          />
          <details>
            <summary>Snapshots</summary>
            <div class="stack">
              <TextField
                label="Snapshot"
                placeholder="auto"
                hint="Used where the history is gone, which needs sudo. Enter auto, none, or the name or ID of a snapshot."
                value={snapshot}
                onChange={setSnapshot}
              />
              <Checkbox
                label="Recover destroyed values"
                hint="Needs a root token."
                value={recoverDestroyed}
                onChange={setRecoverDestroyed}
              />
            </div>
          </details>
        </Form>
      </Card>
      {shown && (
        <Results
          outcome={shown.outcome}
          applied={shown.stage.startsWith("restor")}
          running={shown.stage.endsWith("ing")}
        />
      )}
      {shown?.stage === "previewed" && <Confirmation outcome={shown.outcome} onConfirm={apply} />}
    </Page>
  );
}

function describe({ action, from_version, new_version, source }: Result): string {
  if (action === "delete") return "The secret did not exist, or was deleted, at that time.";
  if (action !== "write") return "";
  const origin = `${from_version ? `Version ${from_version}` : "The value"}${source === "history" ? "" : ` from snapshot ${source}`}`;
  return new_version ? `${origin} as version ${new_version}.` : `${origin}.`;
}

function ResultDetails({ result }: { result: Result }) {
  const loss = result.prunes?.length ? `Removes version ${result.prunes.join(", ")} permanently.` : "";
  return (
    <>
      {describe(result)} {loss} {result.error}
      {result.notes?.map((note) => (
        <p key={note} class="field-hint">
          Note: {note}
        </p>
      ))}
    </>
  );
}

function Results({ outcome, applied, running }: { outcome: Outcome; applied: boolean; running: boolean }) {
  const failed = outcome.results.filter(({ action }) => action === "failed");
  const changed = outcome.results.filter(isChange);
  const unchanged = outcome.results.length - failed.length - changed.length;
  const labels = applied ? { write: "restored", delete: "deleted" } : { write: "restore", delete: "delete" };
  const counts = [
    `${formatCount(changed.length, "secret")} ${applied ? "changed" : "to change"}`,
    unchanged && `${unchanged} unchanged`,
    failed.length && `${failed.length} cannot be restored`,
    running && "working…",
  ];
  return (
    <Card flush title={applied ? "Result" : "Preview of the changes"} description={counts.filter(Boolean).join(", ")}>
      {outcome.enablesMount && !applied && <Alert>The mount is disabled. The restore enables it again.</Alert>}
      {outcome.warnings.map((warning) => (
        <Alert key={warning} tone="warning">
          {warning}
        </Alert>
      ))}
      <div class="outcomes">
        <Table
          label="Affected secrets"
          pageSize={20}
          rows={[...failed, ...changed]}
          rowKey={(result) => result.path}
          empty={
            running || applied || unchanged ? (
              <Empty
                icon={CircleCheck}
                title={
                  running ? "No changes so far" : applied ? "Nothing was changed" : "Nothing differs from that time"
                }
              />
            ) : (
              <Empty icon={SearchX} title="No secret was found at this path">
                Check its spelling. If the secrets were moved, their history is at the new path. Secrets that were
                removed need a snapshot.
              </Empty>
            )
          }
          columns={[
            {
              header: "Secret",
              cell: ({ path }) => (
                <Link class="item-link" to={`/secrets/${path}`} query={{ view: "history" }}>
                  {path}
                </Link>
              ),
            },
            {
              header: "Action",
              cell: ({ action }) =>
                action === "write" ? (
                  <Badge tone="success">{labels.write}</Badge>
                ) : action === "delete" ? (
                  <Badge tone="warning">{labels.delete}</Badge>
                ) : (
                  <Badge tone="danger">failed</Badge>
                ),
            },
            {
              header: "Details",
              cell: (result) => <ResultDetails result={result} />,
            },
          ]}
        />
      </div>
    </Card>
  );
}

function Confirmation({ outcome, onConfirm }: { outcome: Outcome; onConfirm: (prune: boolean) => Promise<void> }) {
  const [prune, setPrune] = useState(false);
  const changed = outcome.results.filter(isChange);
  const pruned = changed.filter((result) => result.prunes?.length);
  if (!changed.length) return null;
  return (
    <Form
      onSubmit={() => onConfirm(prune)}
      submitLabel={`Restore ${formatCount(changed.length, "secret")}`}
      disabled={pruned.length > 0 && !prune}
    >
      <p>
        This changes secrets in <strong>{describeNamespace()}</strong>.
      </p>
      {pruned.length > 0 && (
        <Checkbox
          label={`Permanently remove the oldest data of ${formatCount(pruned.length, "secret")}`}
          hint="These secrets have no room for another version."
          value={prune}
          onChange={setPrune}
        />
      )}
    </Form>
  );
}
