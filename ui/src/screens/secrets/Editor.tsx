import { FileUp, Paperclip } from "lucide";
import { useState } from "preact/hooks";
import { useCapabilities, useQuery } from "../../api/query";
import { useDraftBackup, useRestoredDraft } from "../../app/keptDraft";
import { confirmLeaving, href, navigate, useLocation, useUnsavedWarning } from "../../app/router";
import {
  Alert,
  Async,
  Button,
  Card,
  ConfirmDialog,
  Form,
  Icon,
  Page,
  Segmented,
  TextArea,
  TextField,
  toast,
} from "../../components";
import { formatCount } from "../../lib/format";
import { type JsonObject, stringifyJson } from "../../lib/json";
import { ConflictDialog } from "./Conflict";
import { crumbsOf, titleOf } from "./crumbs";
import { ChangeBadge, Diff } from "./Diff";
import { compare, dataOf, isEqual, type Row, rowsOf } from "./draft";
import { FORMATS } from "./files";
import { parseObject } from "./files/json";
import { ImportDialog, type ImportSource } from "./Import";
import { announceChange, apiPath, fullPath, type Item, isFolder, urlOf } from "./kv";
import { Rows } from "./Rows";
import { type Base, type Method, readBase, writeUnlessChanged } from "./save";
import { type Upload, UploadDialog } from "./Upload";

const EMPTY: Base = { data: {}, version: 0 };

/** What survives a new login. */
interface Backup {
  name: string;
  base: Base;
  draft: Row[] | string;
  source: ImportSource;
  upload?: Upload;
}

export function CreateSecret({ folder }: { folder: Item }) {
  return (
    <Page title="New secret" crumbs={crumbsOf(folder, true)}>
      <Editor item={folder} initial={EMPTY} method="replace" />
    </Page>
  );
}

export function EditSecret({ secret }: { secret: Item }) {
  const query = useQuery(() => readBase(secret), []);
  const path = apiPath(secret, "data");
  const can = useCapabilities([path]);
  const patchOnly = secret.mount.versioned && can(path, "patch") && !can(path, "update");
  return (
    <Page title={`Edit ${titleOf(secret)}`} crumbs={crumbsOf(secret, true)}>
      <Async query={query}>
        {(base) => (
          <Editor item={secret} initial={base} method={patchOnly && base.version !== 0 ? "patch" : "replace"} />
        )}
      </Async>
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
function Editor({ item, initial, method }: { item: Item; initial: Base; method: Method }) {
  const creating = isFolder(item.path);
  const restored = useRestoredDraft<Backup>(fullPath(item));
  const [name, setName] = useState(restored?.name ?? "");
  const [base, setBase] = useState(restored?.base ?? initial);
  /** Rows in the key-value editor, or text in the JSON editor. */
  const [draft, setDraft] = useState<Row[] | string>(() => restored?.draft ?? rowsOf(initial.data));
  const [conflict, setConflict] = useState<{ mine: JsonObject; theirs: Base }>();
  const [source, setSource] = useState<ImportSource>(restored?.source ?? { text: "", format: "env" });
  const startsWithImport = useLocation().query.has("import") && creating && !restored;
  /** The draft's data while the import dialog is open. */
  const [importTarget, setImportTarget] = useState<JsonObject | undefined>(startsWithImport ? {} : undefined);
  /** While there is a file, it takes the place of the draft. */
  const [upload, setUpload] = useState(restored?.upload);
  const [uploading, setUploading] = useState(false);
  const [reviewing, setReviewing] = useState(false);
  const [saving, setSaving] = useState(false);

  const readDraft = () => upload?.data ?? (typeof draft === "string" ? parseObject(draft) : dataOf(draft));
  const differences = attempt(() => compare(base.data, readDraft()));
  const unsaved = differences?.length !== 0 || Boolean(name || source.text);
  useUnsavedWarning(unsaved);
  useDraftBackup(fullPath(item), unsaved ? ({ name, base, draft, source, upload } satisfies Backup) : undefined);
  const secret = creating ? { ...item, path: item.path + name.trim().replace(/^\/+/, "") } : item;

  const save = async () => {
    if (isFolder(secret.path)) throw new Error("The name of a secret cannot be empty or end with a slash.");
    const mine = readDraft();
    setSaving(true); // input during the request would be lost when the editor closes
    const how = upload && method === "replace" ? "binary" : method;
    const theirs = await writeUnlessChanged(secret, base, mine, how).finally(() => setSaving(false));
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
      setConflict({ mine, theirs });
    }
  };
  const show = (data: JsonObject, asJson = typeof draft === "string") => {
    if (upload && isEqual(data, upload.data)) return;
    setUpload(undefined);
    setDraft(asJson ? stringifyJson(data, true) : rowsOf(data));
  };

  return (
    <Card
      title={base.version ? `Based on version ${base.version}` : "Values"}
      actions={
        !upload && (
          <Segmented
            label="Editor"
            value={typeof draft === "string" ? "JSON" : "Keys"}
            options={["Keys", "JSON"]}
            onChange={(mode) => show(readDraft(), mode === "JSON")}
          />
        )
      }
    >
      {restored && <Alert>Your draft from before the login was restored. It is not saved yet.</Alert>}
      {base.blind && (
        <Alert tone="warning">
          The current values could not be read.{" "}
          {method === "patch" ? "Saving merges these keys into the secret." : "Saving replaces all keys of the secret."}
        </Alert>
      )}
      {source.text && !importTarget && (
        <Alert tone="warning">
          The import dialog has text that you have not added to the draft. It will not be saved.
        </Alert>
      )}
      <Form
        onSubmit={save}
        submitLabel="Save"
        disabled={!creating && differences?.length === 0}
        onCancel={() => confirmLeaving() && navigate(href(urlOf(item)))}
      >
        <div class="stack" inert={saving}>
          {creating && (
            <TextField
              label="Name"
              value={name}
              onChange={setName}
              hint={`Stored ${name ? "as" : "in"} ${fullPath(secret)}. A slash creates a folder.`}
              mono
              required
              autoFocus
            />
          )}
          {upload ? (
            <div class="row upload">
              <Icon icon={Paperclip} />
              <code>{upload.name}</code>
              <span class="muted grow nowrap">{formatCount(upload.size, "byte")}</span>
              <Button small onClick={() => setUpload(undefined)}>
                Remove the file
              </Button>
            </div>
          ) : typeof draft === "string" ? (
            <TextArea label="Secret as JSON" hideLabel mono rows={16} value={draft} onChange={setDraft} />
          ) : (
            <Rows rows={draft} onChange={setDraft} />
          )}
          <div class="row">
            {!upload &&
              FORMATS.map(({ value: format, label }) => (
                <Button
                  key={format}
                  small
                  icon={FileUp}
                  onClick={() => {
                    setImportTarget(readDraft());
                    setSource({ ...source, format });
                  }}
                >
                  Import {label}
                </Button>
              ))}
            <Button small icon={Paperclip} onClick={() => setUploading(true)}>
              Upload a file
            </Button>
          </div>
        </div>
        <div class="row tags change-summary">
          <span class="muted">
            {differences ? (differences.length ? "Changes:" : "No changes yet.") : "The draft is incomplete."}
          </span>
          {differences?.map(({ key, kind }) => (
            <ChangeBadge key={key} kind={kind} name={key} />
          ))}
          {Boolean(differences?.length) && (
            <Button small onClick={() => setReviewing(!reviewing)}>
              {reviewing ? "Hide changes" : "Review changes"}
            </Button>
          )}
        </div>
        {reviewing && differences?.[0] && (
          <Card flush>
            <Diff differences={differences} older={base.blind ? "Known" : "Stored"} newer="After saving" />
          </Card>
        )}
      </Form>
      {importTarget && (
        <ImportDialog
          current={importTarget}
          source={source}
          onSource={setSource}
          onClose={() => setImportTarget(undefined)}
          onImport={(result) => {
            show(result);
            setSource({ ...source, text: "" });
            setImportTarget(undefined);
          }}
        />
      )}
      {uploading && (
        <UploadDialog
          onClose={() => setUploading(false)}
          onUpload={(file) => {
            setUpload(file);
            if (creating && !name) setName(file.name);
          }}
        />
      )}
      {conflict?.theirs.missing && (
        <ConfirmDialog
          title="The secret is no longer at this path"
          confirmLabel="Keep my draft as a new secret"
          onConfirm={() => setBase(conflict.theirs)}
          onClose={() => setConflict(undefined)}
        >
          <p>
            Somebody deleted or moved {fullPath(secret)} while you were editing it, so your draft was not saved. If you
            keep the draft and save again, all of its keys become readable at this path.
          </p>
        </ConfirmDialog>
      )}
      {conflict && !conflict.theirs.missing && (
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
