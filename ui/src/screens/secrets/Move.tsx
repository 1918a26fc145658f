import { useEffect, useRef, useState } from "preact/hooks";
import { api, detailsOf, messageOf, type Options } from "../../api/client";
import { describeNamespace, href, navigate } from "../../app/router";
import { Alert, Badge, Button, Card, Dialog, Empty, Form, Segmented, Table, TextField, toast } from "../../components";
import { formatCount } from "../../lib/format";
import { titleOf } from "./crumbs";
import { announceChange, apiPath, changeShown, describeItem, fullPath, type Item, isFolder } from "./kv";

interface Result {
  source: string;
  destination: string;
  status: "moved" | "copied" | "unchanged" | "failed";
  error?: string;
  notes?: string[];
}

interface Run {
  request: string;
  preview: boolean;
  done: boolean;
  previewed: Result[];
  results: Result[];
}

interface MoveProps {
  item: Item;
  /** What the page showed of a secret, from `observe`. */
  shown?: object;
  copyOnly: boolean;
  onClose: () => void;
}

const CONCERNS_ONE_SECRET = [
  "ALREADY_EXISTS",
  "CONFLICT",
  "FAILED_PRECONDITION",
  "INVALID_ARGUMENT",
  "NOT_FOUND",
  "PERMISSION_DENIED",
];

/** The API's messages never contain a secret's name. Replace their placeholder, as in "metadata/<path>". */
function withPaths(message: string, { source, destination }: Pick<Result, "source" | "destination">): string {
  return message.replace(/(\w+) ([\w-]+\/)?<path>/g, (_, verb: string, route = "") => {
    const atDestination = verb === "write" && !["purge/", "undelete/", "attributes/"].includes(route);
    return `${verb} ${route && `the ${route} path of `}${atDestination ? destination : source}`;
  });
}

/** Moves or copies a secret, or a folder after a preview. Closing the dialog stops a folder between two secrets. */
export function MoveDialog({ item, copyOnly, onClose, ...props }: MoveProps) {
  const source = fullPath(item);
  const folder = isFolder(item.path);
  const [chosen, setAction] = useState<"Move" | "Copy">("Move");
  const deletePath = apiPath(item, "metadata") + (folder ? "*" : "");
  const action = copyOnly ? "Copy" : chosen;
  const [text, setText] = useState(source);
  const [run, setRun] = useState<Run>();
  const [busy, setBusy] = useState(false);
  const closed = useRef(false);
  useEffect(
    () => () => {
      closed.current = true;
    },
    [],
  );

  const typed = text.trim().replace(/^\/+/, "");
  const destination = folder && !isFolder(typed) ? `${typed}/` : typed;
  const request = `${action} ${destination}`;
  const shown = run?.request === request ? run : undefined;
  const verb = action === "Move" ? "moved" : "copied";

  const send = (body: object, options?: Options) =>
    api.write<{ results: Result[]; next: string }>(`sys/kv/${action.toLowerCase()}`, body, options);
  const working = async (work: () => Promise<void>) => {
    if (busy) return;
    setBusy(true);
    try {
      await work();
    } catch (error) {
      throw new Error(withPaths(messageOf(error), { source, destination }));
    } finally {
      setBusy(false);
    }
  };
  const finish = (results: Result[]) => {
    if (closed.current || results.some((result) => result.status === "failed")) return;
    const notes = [...new Set(results.flatMap((result) => result.notes ?? []))];
    toast([`${formatCount(results.length, "secret")} ${verb}.`, ...notes].join(" "));
    onClose();
    navigate(href(`/secrets/${folder ? destination : results[0]?.destination}`));
  };

  const transferSecret = async () => {
    let results: Result[] = [];
    await changeShown(item, props.shown, async (options) => {
      ({ results } = await send({ source, destination }, options));
    });
    announceChange();
    finish(results);
  };
  const previewFolder = async () => {
    let results: Result[] = [];
    let after = "";
    do {
      const page = await send({ source, destination, preview: true, after });
      results = results.concat(page.results);
      after = page.next;
      setRun({ request, preview: true, previewed: results, results, done: !after });
    } while (after && !closed.current);
  };
  /** Each request names one previewed secret, so a secret that was added since then stays. */
  const transferPreviewed = async ({ preview, previewed, results: earlier }: Run) => {
    const results = preview ? [] : earlier.filter(({ status }) => status !== "failed");
    const finished = new Set(results.map((result) => result.source));
    try {
      for (const planned of previewed.filter((result) => !finished.has(result.source))) {
        if (closed.current) return;
        results.push(await transferPlanned(planned));
        setRun({ request, preview: false, previewed, results, done: results.length === previewed.length });
      }
    } finally {
      announceChange();
    }
    finish(results);
  };
  const transferPlanned = async (planned: Result): Promise<Result> => {
    if (isFolder(planned.source)) return planned; // the preview could not list it
    try {
      return (await send({ source: planned.source, destination: planned.destination })).results[0] ?? planned;
    } catch (error) {
      if (!CONCERNS_ONE_SECRET.includes(detailsOf(error).reason ?? "")) throw error;
      return { ...planned, status: "failed", error: messageOf(error) };
    }
  };

  const failed = shown?.results.filter((result) => result.status === "failed") ?? [];
  const succeeded = (shown?.results.length ?? 0) - failed.length;
  const isStarted = shown && !shown.preview;
  const label = isStarted ? "Resume" : action;
  const close = <Button onClick={onClose}>{isStarted ? "Done" : "Cancel"}</Button>;
  return (
    <Dialog title={`${copyOnly ? "Copy" : "Move or copy"} ${titleOf(item)}`} wide={folder} onClose={onClose}>
      <Form
        onSubmit={() => working(folder ? previewFolder : transferSecret)}
        submitLabel={folder ? "Preview" : label}
        disabled={destination === source}
        actions={!(folder && shown) && close}
      >
        {!folder && (
          <p>
            The source is <strong>{describeItem(item)}</strong>.
          </p>
        )}
        {!copyOnly && (
          <div>
            <Segmented label="Action" value={action} options={["Move", "Copy"]} onChange={setAction} />
          </div>
        )}
        {copyOnly && (
          <Alert>
            Moving needs delete on <code>{deletePath}</code>, which your policies do not grant.
          </Alert>
        )}
        <TextField
          label="Destination"
          hint="Include the mount. The history is kept, and an existing secret is never overwritten."
          mono
          value={text}
          onChange={setText}
          required
          autoFocus
        />
        {action === "Move" && (
          <Alert tone="warning">Applications and policies that use the old path must be updated.</Alert>
        )}
      </Form>
      {shown && folder && (
        <Form
          onSubmit={() => working(() => transferPreviewed(shown))}
          submitLabel={label}
          disabled={shown.preview && !(shown.done && succeeded)}
          actions={close}
        >
          <Card
            flush
            title={`${formatCount(succeeded, "secret")} ${shown.preview ? `will be ${verb}` : verb}${failed.length ? `, ${failed.length} ${shown.preview ? "cannot" : "failed"}` : ""}${shown.done ? "" : " so far"}`}
          >
            <div class="outcomes">
              <Table
                label="Results"
                pageSize={6}
                rows={[...failed, ...shown.results.filter((result) => result.status !== "failed")]}
                rowKey={(result) => result.source}
                empty={<Empty title="The folder has no secrets" />}
                columns={[
                  { header: "Secret", cell: (result) => <code>{result.source.slice(source.length)}</code> },
                  {
                    header: "Result",
                    cell: ({ status }) => (
                      <Badge tone={status === "failed" ? "danger" : "success"}>
                        {shown.preview && status === verb ? "ready" : status}
                      </Badge>
                    ),
                  },
                  {
                    header: "Notes",
                    cell: ({ error = "", notes = [], ...paths }) => (
                      <span class="muted">{[withPaths(error, paths), ...notes].filter(Boolean).join(" ")}</span>
                    ),
                  },
                ]}
              />
            </div>
          </Card>
          <p>
            Both folders are in <strong>{describeNamespace()}</strong>.
          </p>
        </Form>
      )}
    </Dialog>
  );
}
