import { useState } from "preact/hooks";
import { ConfirmDialog, FileField } from "../../components";
import type { JsonObject } from "../../lib/json";
import { dataOfBytes } from "./files/binary";

/** As in the CLI. In base64, such a file still fits in a secret, so that an export of it can be imported. */
const FILE_KIB_MAX = 767;

/** A file that is a secret's whole value. */
export interface Upload {
  name: string;
  size: number;
  data: JsonObject;
}

export function UploadDialog({ onUpload, onClose }: { onUpload: (upload: Upload) => void; onClose: () => void }) {
  const [file, setFile] = useState<File>();
  const read = async () => {
    if (!file?.size) throw new Error("The file is empty.");
    if (file.size > FILE_KIB_MAX * 1024)
      throw new Error(`The file is larger than ${FILE_KIB_MAX} KiB, the maximum for a secret.`);
    onUpload({ name: file.name, size: file.size, data: dataOfBytes(new Uint8Array(await file.arrayBuffer())) });
  };
  return (
    <ConfirmDialog title="Upload a file" confirmLabel="Use this file" onConfirm={read} onClose={onClose}>
      <p>The file, such as a keystore, is stored unchanged as the whole secret. It takes the place of all keys.</p>
      <FileField label="File" required onChange={setFile} />
    </ConfirmDialog>
  );
}
