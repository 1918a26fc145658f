import { FileUp } from "lucide";
import { useState } from "preact/hooks";
import { isDenied, needsChallenge } from "../../api/client";
import { useQuery } from "../../api/query";
import { confirmLeaving, href, navigate, useUnsavedWarning } from "../../app/router";
import {
  Alert,
  Async,
  Button,
  Card,
  ConfirmDialog,
  Form,
  Page,
  Segmented,
  TextArea,
  TextField,
  toast,
} from "../../components";
import { type JsonObject, stringifyJson } from "../../lib/json";
import { ConflictDialog } from "./Conflict";
import { crumbsOf, titleOf } from "./crumbs";
import { ChangeBadge } from "./Diff";
import { compare, dataOf, isEqual, parseDotenv, parseObject, type Row, rowsOf } from "./draft";
import {
  announceChange,
  type Contents,
  fullPath,
  type Item,
  isCasConflict,
  isFolder,
  readLatest,
  readMetadata,
  urlOf,
  writeContents,
} from "./kv";
import { Rows } from "./Rows";

/** What an edit started from. `blind` means that the token cannot read the data, and perhaps not the version. */
interface Base {
  data: JsonObject;
  version: number | undefined;
  blind?: boolean;
}

const EMPTY: Base = { data: {}, version: 0 };

async function readBase(secret: Item): Promise<Base> {
  try {
    return await readLatest(secret);
  } catch (error) {
    if (!isDenied(error) || needsChallenge(error)) throw error;
    const metadata = secret.mount.versioned ? await readMetadata(secret).catch(() => undefined) : undefined;
    return { data: {}, version: metadata?.current_version, blind: true };
  }
}

/** Write `data` unless the secret differs from `base`. Return the newer contents in that case. */
async function writeUnlessChanged(secret: Item, base: Base, data: JsonObject): Promise<Base | undefined> {
  let latest: Base;
  if (secret.mount.versioned) {
    try {
      await writeContents(secret, data, base.version);
      return undefined;
    } catch (error) {
      if (!isCasConflict(error)) throw error;
      latest = await readBase(secret);
    }
  } else {
    // Without check-and-set, comparing first catches every change except one between these two requests.
    latest = base.blind ? base : await readBase(secret);
    if (latest.blind ? base.blind : isEqual(latest.data, base.data)) {
      await writeContents(secret, data, undefined);
      return undefined;
    }
  }
  // Equal data means that an earlier attempt succeeded, although its response was lost.
  const alreadySaved = Object.keys(data).length > 0 && isEqual(latest.data, data);
  return alreadySaved ? undefined : latest;
}

export function CreateSecret({ folder }: { folder: Item }) {
  return (
    <Page title="New secret" crumbs={crumbsOf(folder, true)}>
      <Editor item={folder} initial={EMPTY} />
    </Page>
  );
}

export function EditSecret({ secret }: { secret: Item }) {
  const query = useQuery(() => readBase(secret), []);
  return (
    <Page title={`Edit ${titleOf(secret)}`} crumbs={crumbsOf(secret, true)}>
      <Async query={query}>{(base) => <Editor item={secret} initial={base} />}</Async>
    </Page>
  );
}

function attempt<T>(action: () => T): T | undefined {
  try {
    return action();
  } catch {
    return undefined;
  }
}

/** Edits a secret or, if `item` is a folder, creates a secret in the folder. */
function Editor({ item, initial }: { item: Item; initial: Base }) {
  const creating = isFolder(item.path);
  const [name, setName] = useState("");
  const [base, setBase] = useState(initial);
  /** Rows in the key-value editor, or text in the JSON editor. */
  const [draft, setDraft] = useState<Row[] | string>(() => rowsOf(initial.data));
  const [conflict, setConflict] = useState<{ mine: JsonObject; theirs: Contents }>();
  const [importing, setImporting] = useState(false);

  const readDraft = () => (typeof draft === "string" ? parseObject(draft) : dataOf(draft));
  const differences = attempt(() => compare(base.data, readDraft()));
  useUnsavedWarning(differences?.length !== 0);

  const save = async () => {
    const secret = creating ? { ...item, path: item.path + name.trim().replace(/^\/+/, "") } : item;
    if (isFolder(secret.path)) throw new Error("The name of a secret cannot be empty or end with a slash.");
    const mine = readDraft();
    const theirs = await writeUnlessChanged(secret, base, mine);
    if (!theirs) {
      toast(`Saved ${fullPath(secret)}`);
      navigate(href(urlOf(secret)), { replace: true });
      announceChange();
    } else if (creating && (secret.mount.versioned || !theirs.blind)) {
      throw new Error(`${fullPath(secret)} already exists. Choose another name, or edit that secret.`);
    } else if (theirs.blind) {
      setBase(theirs);
      throw new Error("The path may hold newer values, which you cannot read. Save again to replace them.");
    } else {
      setConflict({ mine, theirs: { data: theirs.data, version: theirs.version ?? 0 } });
    }
  };
  const show = (data: JsonObject, asJson = typeof draft === "string") =>
    setDraft(asJson ? stringifyJson(data, true) : rowsOf(data));

  return (
    <Card
      title={base.version ? `Based on version ${base.version}` : "Values"}
      actions={
        <>
          <Button small icon={FileUp} onClick={() => setImporting(true)}>
            Import .env
          </Button>
          <Segmented
            label="Editor"
            value={typeof draft === "string" ? "JSON" : "Keys"}
            options={["Keys", "JSON"]}
            onChange={(mode) => show(readDraft(), mode === "JSON")}
          />
        </>
      }
    >
      {base.blind && (
        <Alert tone="warning">The current values could not be read. Saving replaces all keys of the secret.</Alert>
      )}
      <Form
        onSubmit={save}
        submitLabel="Save"
        disabled={!creating && differences?.length === 0}
        onCancel={() => confirmLeaving() && navigate(href(urlOf(item)))}
      >
        {creating && (
          <TextField
            label="Name"
            value={name}
            onChange={setName}
            hint={`Stored in ${fullPath(item)}. A slash creates a folder.`}
            mono
            required
            autoFocus
          />
        )}
        {typeof draft === "string" ? (
          <TextArea label="Secret as JSON" hideLabel mono rows={16} value={draft} onChange={setDraft} />
        ) : (
          <Rows rows={draft} onChange={setDraft} />
        )}
        {!creating && (
          <div class="row tags change-summary">
            <span class="muted">
              {differences ? (differences.length ? "Changes:" : "No changes yet.") : "The draft is incomplete."}
            </span>
            {differences?.map(({ key, kind }) => (
              <ChangeBadge key={key} kind={kind} name={key} />
            ))}
          </div>
        )}
      </Form>
      {importing && (
        <ImportDialog
          onClose={() => setImporting(false)}
          onImport={(entries) => show(Object.fromEntries([...Object.entries(readDraft()), ...entries]))}
        />
      )}
      {conflict && (
        <ConflictDialog
          base={base.data}
          {...conflict}
          onClose={() => setConflict(undefined)}
          onMerge={(merged) => {
            setBase(conflict.theirs);
            show(merged);
          }}
        />
      )}
    </Card>
  );
}

function ImportDialog({ onImport, onClose }: { onImport: (entries: [string, string][]) => void; onClose: () => void }) {
  const [text, setText] = useState("");
  return (
    <ConfirmDialog
      title="Import a .env file"
      confirmLabel="Add to the draft"
      onConfirm={() => onImport(parseDotenv(text))}
      onClose={onClose}
    >
      <TextArea
        label="KEY=VALUE lines"
        hint="A key that the draft already has is replaced."
        mono
        rows={10}
        value={text}
        onChange={setText}
        required
        autoFocus
      />
    </ConfirmDialog>
  );
}
