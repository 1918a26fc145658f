import { useState } from "preact/hooks";
import { ConfirmDialog, Select, toast } from "../../components";
import { download } from "../../lib/download";
import type { JsonObject } from "../../lib/json";
import { titleOf } from "./crumbs";
import { FORMATS, type Format, formatFile } from "./files";
import { shellOnlyKeys } from "./files/dotenv";
import type { Item } from "./kv";

const DOTENV_HINT = "Safe to source in bash. Numbers, booleans and nested values become text.";

export function ExportDialog({
  secret,
  read,
  onClose,
}: {
  secret: Item;
  read: () => Promise<JsonObject>;
  onClose: () => void;
}) {
  const [format, setFormat] = useState<Format>("env");
  const save = async () => {
    const name = `${titleOf(secret)}.${format}`;
    const data = await read();
    download(name, formatFile(data, format));
    const keys = format === "env" ? shellOnlyKeys(data).join(", ") : "";
    if (keys) toast(`Dotenv libraries may misread ${keys}. Source ${name} in a shell, or export JSON.`, "danger");
    else toast(`Exported ${name}`);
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
