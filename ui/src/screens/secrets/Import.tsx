import { useMemo, useState } from "preact/hooks";
import { messageOf } from "../../api/client";
import { Alert, Card, Checkbox, Dialog, FileField, Form, Select, TextArea } from "../../components";
import { formatCount } from "../../lib/format";
import type { JsonObject } from "../../lib/json";
import { Diff } from "./Diff";
import { compare } from "./draft";
import { decodeFile, FORMATS, type Format, formatOfName, parseFile } from "./files";
import { applyEdit, withLf } from "./text";

const FILE_BYTES_MAX = 2 ** 20;

/** The text to import. The editor holds it, so that closing the dialog loses nothing. */
export interface ImportSource {
  text: string;
  format: Format;
}

interface ImportProps {
  current: JsonObject;
  source: ImportSource;
  onSource: (source: ImportSource) => void;
  onImport: (result: JsonObject) => void;
  onClose: () => void;
}

/** Previews what a file or pasted text changes in the draft. */
export function ImportDialog({ current, source, onSource, onImport, onClose }: ImportProps) {
  const { text, format } = source;
  const [replace, setReplace] = useState(false);
  const [fileError, setFileError] = useState("");
  const { data, notes, error } = useMemo((): { data?: JsonObject; notes?: string[]; error?: string } => {
    try {
      const sentences: string[] = [];
      return text ? { data: parseFile(text, format, (sentence) => sentences.push(sentence)), notes: sentences } : {};
    } catch (failure) {
      return { error: messageOf(failure) };
    }
  }, [text, format]);
  const result = data && Object.fromEntries([...Object.entries(replace ? {} : current), ...Object.entries(data)]);
  const problem = fileError || error;

  const change = (next: ImportSource) => {
    setFileError("");
    onSource(next);
  };
  const open = async (file: File | undefined) => {
    if (!file) return;
    try {
      if (file.size > FILE_BYTES_MAX) throw new Error("The file is larger than 1 MiB, the maximum size of a secret.");
      const content = decodeFile(new Uint8Array(await file.arrayBuffer()));
      if (!content) throw new Error("The file is empty.");
      change({ text: content, format: formatOfName(file.name) ?? format });
    } catch (failure) {
      setFileError(messageOf(failure));
    }
  };
  return (
    <Dialog title="Import .env, JSON or YAML" wide onClose={onClose}>
      <Form
        submitLabel="Add to the draft"
        disabled={!result || Boolean(problem)}
        onSubmit={() => result && onImport(result)}
        onCancel={onClose}
      >
        <div class="grid">
          <FileField label="File" onChange={open} />
          <Select label="Format" value={format} options={FORMATS} onChange={(next) => change({ text, format: next })} />
        </div>
        <TextArea
          label="Text to import"
          mono
          rows={5}
          value={withLf(text)}
          onChange={(edited) => change({ ...source, text: applyEdit(text, edited) })}
          autoFocus
        />
        <Checkbox label="Remove the keys that the import lacks" value={replace} onChange={setReplace} />
        {problem && <Alert tone="danger">{problem}</Alert>}
        {!problem && notes?.map((note) => <Alert key={note}>{note}</Alert>)}
        {!problem && data && result && (
          <Card flush title={`${formatCount(Object.keys(data).length, "key")} read`}>
            <Diff differences={compare(current, result)} older="In the draft" newer="After the import" />
          </Card>
        )}
      </Form>
    </Dialog>
  );
}
