import { isJsonObject, type Json, type JsonObject, parseJson } from "../../../lib/json";
import { DUPLICATE_KEY, errorAt, lineAt } from "./errors";

/** Return the object in a JSON text. Throws an Error that names the line, also for a duplicate key. */
export function parseObject(text: string): JsonObject {
  if (!text.trim()) throw new Error('The text is empty. Enter a JSON object, such as {"key": "value"}.');
  let value: Json;
  try {
    value = parseJson(text);
  } catch (error) {
    const position = Number(/at position (\d+)$/.exec(String(error))?.[1] ?? 0);
    if ((error as Error).message.startsWith("Duplicate key")) throw errorAt(text, position, DUPLICATE_KEY);
    throw new Error(
      `Line ${lineAt(text, position)} is not valid JSON (column ${position - text.lastIndexOf("\n", position - 1)}). ` +
        "JSON needs straight double quotes, and allows no comments and no trailing commas.",
    );
  }
  if (!isJsonObject(value)) throw new Error('A secret must be a JSON object, such as {"key": "value"}.');
  // The parser accepts a duplicate key if it considers the values equal.
  const openObjects: Set<Json>[] = [];
  for (const { 0: token, 1: string = "", 2: colon, index } of text.matchAll(
    /("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|[{}]/g,
  )) {
    if (token === "{") openObjects.push(new Set());
    else if (token === "}") openObjects.pop();
    else if (colon) {
      const key = parseJson(string);
      if (openObjects.at(-1)?.has(key)) throw errorAt(text, index, DUPLICATE_KEY);
      openObjects.at(-1)?.add(key);
    }
  }
  return value;
}
