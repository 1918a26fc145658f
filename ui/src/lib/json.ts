/** JSON that survives a round trip: no number is rounded or reformatted, and `__proto__` is an ordinary key. */
import { parse } from "lossless-json";

/** A number that a JavaScript number would change, such as 9007199254740993 or 1.0. */
export class ExactNumber {
  constructor(readonly text: string) {}
  toString(): string {
    return this.text;
  }
  valueOf(): number {
    return Number(this.text);
  }
}

export type Json = null | boolean | number | ExactNumber | string | Json[] | JsonObject;
export type JsonObject = { [key: string]: Json };

/** Parse JSON. Numbers that would change become `ExactNumber`. Throws SyntaxError. */
export function parseJson(text: string): Json {
  return parse(text, null, (digits) =>
    String(Number(digits)) === digits ? Number(digits) : new ExactNumber(digits),
  ) as Json;
}

/** Serialize a value, omitting undefined properties. `pretty` indents by two spaces. */
export function stringifyJson(value: unknown, pretty = false): string {
  return serialize(value, pretty ? "\n" : "");
}

// The library's serializer is not used, because it takes any object with the key `isLosslessNumber` for a number.
function serialize(value: unknown, lineStart: string): string {
  if (value instanceof ExactNumber) return value.text;
  if (value === null || typeof value !== "object") return JSON.stringify(value ?? null);
  const inner = lineStart && `${lineStart}  `;
  const items = Array.isArray(value)
    ? value.map((item) => serialize(item, inner))
    : Object.entries(value)
        .filter(([, item]) => item !== undefined)
        .map(([key, item]) => `${JSON.stringify(key)}:${lineStart && " "}${serialize(item, inner)}`);
  const content = items.length ? inner + items.join(`,${inner}`) + lineStart : "";
  return Array.isArray(value) ? `[${content}]` : `{${content}}`;
}

export function isJsonObject(value: unknown): value is JsonObject {
  return typeof value === "object" && value !== null && !Array.isArray(value) && !(value instanceof ExactNumber);
}

/** Return a value as a person reads or copies it: a string as it is, and anything else as JSON. */
export function displayJson(value: unknown): string {
  return typeof value === "string" ? value : stringifyJson(value, true);
}
