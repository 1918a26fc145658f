import { useEffect, useRef, useState } from "preact/hooks";
import { api, messageOf } from "../../api/client";
import { describeNamespace, href, navigate } from "../../app/router";
import { Alert, Badge, Button, Card, Dialog, Empty, Form, Segmented, Table, TextField, toast } from "../../components";
import { formatCount } from "../../lib/format";
import { titleOf } from "./crumbs";
import { announceChange, apiPath, fullPath, type Item, isFolder } from "./kv";

interface Result {
  source: string;
  destination: string;
  status: "moved" | "copied" | "unchanged" | "failed";
  error?: string;
  notes?: string[];
}

/** The API's messages never contain a secret's name. Replace their placeholder, as in "metadata/<path>". */
function withPaths(message: string, { source, destination }: Pick<Result, "source" | "destination">): string {
  return message.replace(/(\w+) ([\w-]+\/)?<path>/g, (_, verb: string, route = "") => {
    const atDestination = verb === "write" && !["purge/", "undelete/", "attributes/"].includes(route);
    return `${verb} ${route && `the ${route} path of `}${atDestination ? destination : source}`;
  });
}

/** Moves or copies a secret, or a folder after a preview. Closing the dialog stops a folder between two pages. */
export function MoveDialog({ item, copyOnly, onClose }: { item: Item; copyOnly: boolean; onClose: () => void }) {
  const source = fullPath(item);
  const folder = isFolder(item.path);
  const [chosen, setAction] = useState<"Move" | "Copy">("Move");
  const deletePath = apiPath(item, "metadata") + (folder ? "*" : "");
  const action = copyOnly ? "Copy" : chosen;
  const [text, setText] = useState(source);
  const [run, setRun] = useState<{ request: string; preview: boolean; done: boolean; results: Result[] }>();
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

  const submit = async (preview: boolean) => {
    let results: Result[] = [];
    let after = "";
    setBusy(true);
    try {
      do {
        const page = await api.write<{ results: Result[]; next: string }>(`sys/kv/${action.toLowerCase()}`, {
          source,
          destination,
          preview,
          after,
        });
        results = results.concat(page.results);
        after = page.next;
        setRun({ request, preview, results, done: !after });
      } while (after && !closed.current);
    } catch (error) {
      throw new Error(withPaths(messageOf(error), { source, destination }));
    } finally {
      setBusy(false);
      if (!preview) announceChange();
    }
    if (preview || closed.current || results.some((result) => result.status === "failed")) return;
    const notes = [...new Set(results.flatMap((result) => result.notes ?? []))];
    toast([`${formatCount(results.length, "secret")} ${verb}.`, ...notes].join(" "));
    onClose();
    navigate(href(`/secrets/${folder ? destination : results[0]?.destination}`));
  };

  const failed = shown?.results.filter((result) => result.status === "failed") ?? [];
  const succeeded = (shown?.results.length ?? 0) - failed.length;
  const isStarted = shown && !shown.preview;
  const label = isStarted ? "Resume" : action;
  const close = <Button onClick={onClose}>{isStarted ? "Done" : "Cancel"}</Button>;
  return (
    <Dialog title={`${copyOnly ? "Copy" : "Move or copy"} ${titleOf(item)}`} wide={folder} onClose={onClose}>
      <Form
        onSubmit={() => (busy ? undefined : submit(folder))}
        submitLabel={folder ? "Preview" : label}
        disabled={destination === source}
        actions={!(folder && shown) && close}
      >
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
          onSubmit={() => (busy ? undefined : submit(false))}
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
