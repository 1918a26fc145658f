/** A secret while it is edited: rows, their conversion to JSON, comparison and merging. No I/O. */
import { displayJson, isJsonObject, type Json, type JsonObject, parseJson, stringifyJson } from "../../lib/json";

/** One key. A string is edited as text, and any other value as its exact JSON, so an untouched row never changes. */
export interface Row {
  id: number;
  key: string;
  text: string;
  type: "Text" | "JSON";
  /** Whether the user added the row. Such a row is ignored while it is blank. */
  added: boolean;
}

let lastId = 0;

export const newRow = (key = "", text = ""): Row => ({ id: ++lastId, key, text, type: "Text", added: true });

export function rowsOf(data: JsonObject): Row[] {
  const rows = Object.entries(data).map(
    ([key, value]): Row => ({
      ...newRow(key, displayJson(value)),
      type: typeof value === "string" ? "Text" : "JSON",
      added: false,
    }),
  );
  return rows.length ? rows : [newRow()];
}

/** Return the object that the rows describe. Throws an Error that names the invalid key. */
export function dataOf(rows: Row[]): JsonObject {
  const entries = new Map<string, Json>();
  for (const { key, text, type, added } of rows) {
    if (added && !key && !text) continue;
    if (added && !key) throw new Error("A value has no key. Enter a key, or remove the row.");
    if (entries.has(key)) throw new Error(`The key "${key}" is used twice. Rename or remove one of the rows.`);
    try {
      entries.set(key, type === "Text" ? text : parseJson(text));
    } catch {
      throw new Error(`The value of "${key}" is not valid JSON. Correct the value, or change its type to Text.`);
    }
  }
  return Object.fromEntries(entries);
}

/** Return a key's value without consulting the prototype, which has keys such as `constructor`. */
export const valueAt = (data: JsonObject, key: string): Json | undefined =>
  Object.hasOwn(data, key) ? data[key] : undefined;

const keysOf = (...objects: JsonObject[]): string[] => [...new Set(objects.flatMap(Object.keys))];

export function isEqual(a: Json | undefined, b: Json | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  if (isJsonObject(a) && isJsonObject(b)) return keysOf(a, b).every((key) => isEqual(valueAt(a, key), valueAt(b, key)));
  if (Array.isArray(a) && Array.isArray(b))
    return a.length === b.length && a.every((item, index) => isEqual(item, b[index]));
  return stringifyJson(a) === stringifyJson(b);
}

export interface Difference {
  key: string;
  kind: "added" | "changed" | "removed";
  before: Json | undefined;
  after: Json | undefined;
}

export function compare(older: JsonObject, newer: JsonObject): Difference[] {
  return keysOf(older, newer).flatMap((key): Difference[] => {
    const [before, after] = [valueAt(older, key), valueAt(newer, key)];
    if (isEqual(before, after)) return [];
    return [{ key, before, after, kind: before === undefined ? "added" : after === undefined ? "removed" : "changed" }];
  });
}

/** Return the JSON merge patch (RFC 7396) from `older` to `newer`. Throws for a new null, which would remove its key. */
export function mergePatchOf(older: JsonObject, newer: JsonObject): JsonObject {
  const entries = compare(older, newer).map(({ key, before, after }): [string, Json] => {
    if (after === null) throw new Error(`A patch cannot set "${key}" to null. That needs the update capability.`);
    return [key, isJsonObject(after) ? mergePatchOf(isJsonObject(before) ? before : {}, after) : (after ?? null)];
  });
  return Object.fromEntries(entries);
}

/** Return the keys that both sides changed, to different values. */
export function findConflicts(base: JsonObject, mine: JsonObject, theirs: JsonObject): string[] {
  return compare(base, mine)
    .filter(({ key, before, after }) => ![before, after].some((value) => isEqual(value, valueAt(theirs, key))))
    .map(({ key }) => key);
}

/** Apply the changes from `base` to `mine` to `theirs`, except for the keys in `keepTheirs`. */
export function merge(base: JsonObject, mine: JsonObject, theirs: JsonObject, keepTheirs: string[]): JsonObject {
  const merged = new Map(Object.entries(theirs));
  for (const { key, after } of compare(base, mine)) {
    if (keepTheirs.includes(key)) continue;
    if (after === undefined) merged.delete(key);
    else merged.set(key, after);
  }
  return Object.fromEntries(merged);
}
