/** Offers the certificates and keys in a response of the PKI or SSH engine as files. */
import { Download } from "lucide";
import { Button } from "../../components";
import { download } from "../../lib/download";
import type { JsonObject } from "../../lib/json";
import type { ResponseFields } from "./model";

type FileKind = [field: string, label: string, suffix: string];

const PKI_FILES: FileKind[] = [
  ["certificate", "certificate", ".crt"],
  ["csr", "CSR", ".csr"],
  ["private_key", "private key", ".key"],
  ["ca_chain", "CA chain", "-chain.crt"],
];

/** OpenSSH finds the certificate of the key NAME at NAME-cert.pub. */
const SSH_FILES: FileKind[] = [
  ["signed_key", "certificate", "-cert.pub"],
  ["private_key", "private key", ""],
];

/** With format=der, a value is bare base64. Text needs a final newline, without which OpenSSH rejects a key. */
function contentOf(value: string): BlobPart {
  const isDer = /^[A-Za-z0-9+/]+=*$/.test(value);
  return isDer ? Uint8Array.from(atob(value), (char) => char.charCodeAt(0)) : `${value.trim()}\n`;
}

export function IssuedFiles({
  name,
  data,
  fields,
}: {
  name: string;
  data?: JsonObject | null;
  fields?: ResponseFields;
}) {
  const valuesOf = (field: string) => (fields?.has(field) ? [data?.[field] || []].flat().map(String) : []);
  const has = (field: string) => valuesOf(field).length > 0;
  if (!["signed_key", "certificate", "csr"].some(has)) return null;
  const isBundle = (field: string) => field !== "private_key" && valuesOf(field).join().includes("PRIVATE KEY-----");
  const kinds = (has("signed_key") ? SSH_FILES : PKI_FILES).filter(([field]) => has(field));
  return (
    <div class="row">
      {kinds.map(([field, label, suffix]) => (
        <Button
          key={field}
          icon={Download}
          onClick={() => download(name + suffix, new Blob(valuesOf(field).map(contentOf)))}
        >
          Download {label}
          {isBundle(field) && " with private key"}
        </Button>
      ))}
    </div>
  );
}
