/** Reads and writes a folder as one document: a mapping from each secret's relative path to its data. No I/O. */
import { isJsonObject, type Json, type JsonObject, stringifyJson } from "../../../lib/json";
import { parseFile } from ".";
import { formatYaml } from "./yaml";

export type FolderFormat = "json" | "yaml";

/** Order by code point, as the CLI does. JavaScript's own order is by UTF-16 unit. */
export function compareNames(a: string, b: string): number {
  let index = 0;
  while (index < a.length && a[index] === b[index]) index++;
  return (a.codePointAt(index) ?? -1) - (b.codePointAt(index) ?? -1);
}

/** An ordinary object always lists keys such as "10" first, so only a proxy can have them sorted. */
function withSortedKeys(value: Json): Json {
  if (Array.isArray(value)) return value.map(withSortedKeys);
  if (!isJsonObject(value)) return value;
  const copy = Object.fromEntries(Object.entries(value).map(([key, item]) => [key, withSortedKeys(item)]));
  return new Proxy(copy, { ownKeys: () => Object.keys(copy).sort(compareNames) });
}

/** Return one secret's entry in a document. */
export function formatEntry(name: string, data: JsonObject, format: FolderFormat): string {
  const entry = Object.fromEntries([[name, withSortedKeys(data)]]);
  return format === "yaml" ? formatYaml(entry) : stringifyJson(entry, true).slice(1, -2);
}

/** Return the pieces of the document that has these entries, of which there is at least one. */
export function joinEntries<Entry>(entries: Entry[], format: FolderFormat): (Entry | string)[] {
  return format === "yaml" ? entries : [...entries.flatMap((entry, index) => [index ? "," : "{", entry]), "\n}\n"];
}

/** Return the secrets in a document, sorted by path. Throws unless every entry is valid. */
export function parseFolder(text: string, format: FolderFormat): [name: string, data: JsonObject][] {
  const entries = Object.entries(parseFile(text, format)).map(([name, data]): [string, JsonObject] => {
    if (!isJsonObject(data)) {
      throw new Error(
        `The entry ${JSON.stringify(name)} is not a mapping. The file must map each secret's path to its keys, such as ` +
          '{"shop/db": {"password": "x"}}. To import the keys of one secret, select New secret.',
      );
    }
    if (name.split("/").some((segment) => /^\.{0,2}$|\p{Cs}/u.test(segment))) {
      throw new Error(
        `${JSON.stringify(name)} is not a path below the folder. Use valid Unicode, and no empty, "." or ".." segment.`,
      );
    }
    return [name, data];
  });
  return entries.sort(([a], [b]) => compareNames(a, b));
}
