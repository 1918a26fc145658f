/** Converts between API values and the text of form controls, and builds request bodies from edits. */
import { displayJson, isJsonObject, type Json, type JsonObject, parseJson, stringifyJson } from "../../lib/json";
import { readLines, readList } from "../../lib/text";
import type { Field, Format } from "./model";

export type Kind = "text" | "choice" | "boolean" | "integer" | "blocks" | "json" | Exclude<Format, "sql">;

/** The text of each control that the user has touched, by field name. */
export type Edits = Record<string, string>;

const DURATION_UNITS: [string, number][] = [
  ["d", 86400],
  ["h", 3600],
  ["m", 60],
];

const isLine = (item: Json) =>
  typeof item === "number" || (typeof item === "string" && !/[\r\n]|^\s|\s$|^$/.test(item));

/** Return the items in the text of a "blocks" control, which is a JSON array. */
export const blocksOf = (text: string): string[] => JSON.parse(text || "[]");

/** Format a time or Unix time for a datetime-local input. Returns "" if it is neither. */
function toUtc(value: Json): string {
  return new Date(typeof value === "number" ? value * 1000 : String(value)).toJSON()?.slice(0, 19) ?? "";
}

function listKind(format: Format | undefined, items: Json[]): Kind {
  if (format === "sql" || format === "multiline") return "blocks";
  if (!items.every(isLine)) return "json";
  if (format === "lines") return "lines";
  return items.some((item) => String(item).includes(",")) ? "json" : "names";
}

/** Return the kind of control for a field. A stored value that the usual control would change is edited as JSON. */
export function kindOf({ schema }: Field, stored?: Json): Kind {
  const format = schema["x-holdfast-format"];
  const types = [schema.type ?? []].flat();
  if (types.includes("object") || types.length === 0) return "json";
  if (types.includes("array")) {
    if (schema.items?.type === "object" || isJsonObject(stored)) return "json";
    return listKind(format, Array.isArray(stored) ? stored : []);
  }
  if (Array.isArray(stored) || isJsonObject(stored)) return "json";
  if (types.includes("boolean")) return "boolean";
  if (schema.enum) return "choice";
  if (format === "duration" || format === "multiline") return format;
  if ((format === "time" || format === "unix-time") && (!stored || toUtc(stored))) return format;
  if (!types.includes("string")) return "integer";
  return /[\r\n]/.test(String(stored ?? "")) ? "multiline" : "text";
}

/** Format seconds without rounding, in a form that the API accepts. */
export function formatExactDuration(seconds: number): string {
  const [unit, size] = DURATION_UNITS.find(([, size]) => seconds > 0 && seconds % size === 0) ?? ["s", 1];
  return `${seconds / size}${unit}`;
}

export function toText(kind: Kind, value: Json | undefined): string {
  if (value === undefined || value === null || value === "") return "";
  if (kind === "json") return stringifyJson(value, true);
  if (kind === "blocks") return JSON.stringify([value].flat());
  if (kind === "time" || kind === "unix-time") return value ? toUtc(value) : "";
  if (kind === "duration" && typeof value === "number") return formatExactDuration(value);
  return Array.isArray(value) ? value.join("\n") : displayJson(value);
}

/** Return the items of a "blocks" control. As in `readList`, only empty text areas clear the list. */
function readBlocks(text: string): string[] {
  const typed = blocksOf(text).filter(Boolean);
  const items = typed.filter((item) => item.trim());
  return typed.length && !items.length ? [""] : items;
}

function fromText({ label, schema }: Field, kind: Kind, text: string): Json {
  if (kind === "boolean") return text === "true";
  if (kind === "names") return readList(text);
  if (kind === "blocks") return readBlocks(text);
  if (kind === "time") return text && `${toUtc(`${text}Z`)}Z`;
  if (kind === "unix-time") return text && Date.parse(`${text}Z`) / 1000;
  if (kind === "lines") return readLines(text);
  if (kind === "text" || kind === "multiline" || kind === "choice") return text;
  if (kind === "duration") return text.trim() || text;
  if (!text) return kind === "integer" ? "" : [schema.type].flat().includes("object") ? {} : [];
  try {
    return parseJson(text);
  } catch {
    throw new Error(`${label} is not ${kind === "json" ? "valid JSON" : "a number"}.`);
  }
}

/** Return the values that differ from `stored`. Throws an Error that names an invalid field. */
export function changedValues(fields: Field[], edits: Edits, stored: JsonObject = {}): JsonObject {
  const changed: JsonObject = {};
  for (const field of fields) {
    const kind = kindOf(field, stored[field.name]);
    const text = edits[field.name];
    if (text !== undefined && text !== toText(kind, stored[field.name])) {
      changed[field.name] = fromText(field, kind, text);
    }
  }
  return changed;
}

/** Return the stored values of the parameters that a write would otherwise reset. */
export function resentValues(names: string[], stored: JsonObject): JsonObject {
  return Object.fromEntries(Object.entries(stored).filter(([name, value]) => names.includes(name) && value !== null));
}

/** Flatten `connection_details`: a database connection returns there what a write takes at the top level. */
export function flattenStored({ connection_details, ...stored }: JsonObject): JsonObject {
  return isJsonObject(connection_details) ? { ...connection_details, ...stored } : stored;
}

export function isEmptyValue(value: Json | undefined): boolean {
  if (Array.isArray(value)) return value.length === 0;
  return isJsonObject(value) ? Object.keys(value).length === 0 : value === undefined || value === null || value === "";
}
