/**
 * Reads and writes a secret as a dotenv, JSON or YAML file. Errors never quote a value. No I/O.
 * The CLI has the same rules in client/cli/data_files/, and a test compares the two on generated files.
 */
import { type JsonObject, stringifyJson } from "../../../lib/json";
import { formatDotenv } from "./dotenv";
import { parseDotenv } from "./dotenvParser";
import { parseObject } from "./json";
import { formatYaml, parseYaml } from "./yaml";

export type Format = "env" | "json" | "yaml";

export const FORMATS: { value: Format; label: string }[] = [
  { value: "env", label: ".env" },
  { value: "json", label: "JSON" },
  { value: "yaml", label: "YAML" },
];

const CODE_FENCE = /^(\s*)```[\w. ]*(\n(?:.*\n)?)[ \t]*```\s*$/s;
const FIRST_ASSIGNMENT = /^(?:\s|#.*\n|---\s)*(?:export )?[\w.-]+ *(?:(=)|:\s)/;

export function formatOfName(name: string): Format | undefined {
  if (/\.ya?ml$/i.test(name)) return "yaml";
  if (/\.json$/i.test(name)) return "json";
  return /(^|\.)env(rc)?($|[._-])/i.test(name) ? "env" : undefined;
}

/** Decode UTF-8. A NUL counts as another encoding, because UTF-16 without a byte-order mark is often valid UTF-8. */
export function decodeFile(bytes: Uint8Array): string {
  const notUtf8 = new Error("The file is not UTF-8 text. Save it as UTF-8.");
  if (bytes.includes(0)) throw notUtf8;
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    throw notUtf8;
  }
}

/** Return the data in a file. A JSON object is accepted as any format. `note` receives what to check. */
export function parseFile(content: string, format: Format, note: (sentence: string) => void = () => {}): JsonObject {
  const text = content
    .replace(/^\ufeff/, "")
    .replaceAll(content.includes("\n") ? "\r\n" : "\r", "\n")
    .replace(CODE_FENCE, "$1$2"); // lines keep their numbers
  if (!text.trim()) throw new Error("The file is empty.");
  const assignment = format === "json" && FIRST_ASSIGNMENT.exec(text);
  if (assignment) {
    throw new Error(
      `This is not valid JSON, but looks like a ${assignment[1] ? ".env" : "YAML"} file. Select that format.`,
    );
  }
  if (format !== "yaml") return format === "json" || /^\s*\{/.test(text) ? parseObject(text) : parseDotenv(text, note);
  try {
    return parseObject(text);
  } catch {
    return parseYaml(text);
  }
}

/** Return the text of a file that holds `data`. Throws if the format cannot hold it. */
export function formatFile(data: JsonObject, format: Format): string {
  if (format === "json") return `${stringifyJson(data, true)}\n`;
  return format === "yaml" ? formatYaml(data) : formatDotenv(data);
}
