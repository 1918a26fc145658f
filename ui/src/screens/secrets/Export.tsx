import { useState } from "preact/hooks";
import { ConfirmDialog, Select, toast } from "../../components";
import { download } from "../../lib/download";
import { titleOf } from "./crumbs";
import { FORMATS, type Format, formatFile } from "./files";
import { type Item, readContents } from "./kv";

const DOTENV_HINT = "Safe to source in bash. Numbers, booleans and nested values become text.";

export function ExportDialog({ secret, version, onClose }: { secret: Item; version?: number; onClose: () => void }) {
  const [format, setFormat] = useState<Format>("env");
  const save = async () => {
    const name = `${titleOf(secret)}.${format}`;
    download(name, formatFile((await readContents(secret, version)).data, format));
    toast(`Exported ${name}`);
  };
  return (
    <ConfirmDialog title={`Export ${titleOf(secret)}`} confirmLabel="Download" onConfirm={save} onClose={onClose}>
      <Select
        label="Format"
        value={format}
        options={FORMATS}
        onChange={setFormat}
        hint={format === "env" ? DOTENV_HINT : "Keeps every value and its type."}
      />
      <p>The file is not encrypted. The audit log records that you read the secret.</p>
    </ConfirmDialog>
  );
}
