/** Writes dotenv files that are safe to source. */
import { type JsonObject, stringifyJson } from "../../../lib/json";

/** Variables that bash evaluates or does not let a file set, or that select the code that later commands run. */
const SHELL_VARIABLE = new RegExp(
  "^(_|BASH(_\\w+|OPTS|PID)?|CDPATH|COMP_WORDBREAKS|DIRSTACK|DYLD_\\w+|EPOCH(REALTIME|SECONDS)|E?UID|FUNCNAME|GROUPS" +
    "|HIST(CMD|FILE|FILESIZE|SIZE)|HOME|IFS|LD_(AUDIT|LIBRARY_PATH|PRELOAD)|LINENO|MAIL(CHECK|PATH)|OPTIND|PATH" +
    "|PIPESTATUS|PPID|PROMPT_COMMAND|PS[0-4]|S?RANDOM|SECONDS|SHELLOPTS)$",
);

/** Return one assignment for each key. Values other than strings become JSON text. */
export function formatDotenv(data: JsonObject): string {
  const lines = Object.entries(data).map(([key, value]) => {
    const text = asText(value);
    const problem = findExportProblem(key, text);
    if (problem) throw new Error(`The key "${key}" ${problem}. Export JSON or YAML instead.`);
    return `${key}=${quoteValue(text)}\n`;
  });
  return lines.join("");
}

/** Return the keys whose exported values a shell reads exactly, but a dotenv library drops or expands. */
export const shellOnlyKeys = (data: JsonObject): string[] =>
  Object.keys(data).filter((key) => /^'[^']*'\\|\$\{/.test(quoteValue(asText(data[key]))));

const asText = (value: unknown): string => (typeof value === "string" ? value : stringifyJson(value));

function findExportProblem(key: string, text: string): string {
  if (!/^[A-Za-z_]\w*$/.test(key)) return "is not a valid variable name";
  // ENV usually names a stage, but an interactive sh expands it and runs that file.
  if (SHELL_VARIABLE.test(key) || (key === "ENV" && /[$`/]/.test(text))) {
    return "would control a shell that sources the file";
  }
  return /[\0\r]/.test(text) ? "has a NUL or a carriage return in its value" : "";
}

/** Return the form that shells read exactly, and that the most other programs understand. */
function quoteValue(text: string): string {
  if (/^[\w@%+,./:-]*$/.test(text)) return text;
  if (!/'|\\(\\|$)/.test(text)) return `'${text}'`;
  // In a locale such as GBK, a byte above 127 would absorb the backslash of an escape.
  if (!/[$`]|\P{ASCII}["\\]/u.test(text)) return `"${text.replace(/["\\]/g, "\\$&")}"`;
  return `'${text.replace(/['\\]/g, "'\\$&'")}'`;
}
