/** A binary file as a secret. Vault's API shows its bytes under one key, as it does for AWS's SecretBinary. No I/O. */
import type { JsonObject } from "../../../lib/json";

const KEY = "value_base64";

export const isBinary = (keys: string[]): boolean => keys.length === 1 && keys[0] === KEY;

export function dataOfBytes(bytes: Uint8Array): JsonObject {
  return { [KEY]: btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join("")) };
}

/** Return the bytes that a secret holds. Throws if it holds anything else. */
export function bytesOfData(data: JsonObject): Uint8Array<ArrayBuffer> {
  const encoded = data[KEY];
  const isText = isBinary(Object.keys(data)) && typeof encoded === "string";
  if (!isText || encoded.length % 4 || !/^[A-Za-z0-9+/]*={0,2}$/.test(encoded)) {
    throw new Error(`The secret is not a file, which has only the key ${KEY}, in base64. Export it as JSON instead.`);
  }
  return Uint8Array.from(atob(encoded), (character) => character.charCodeAt(0));
}
