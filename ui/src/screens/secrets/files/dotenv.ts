/** Reads dotenv files on which libraries and shells agree, and writes files that are safe to source. */
import { type JsonObject, stringifyJson } from "../../../lib/json";
import { DUPLICATE_KEY, errorAt } from "./errors";

const IGNORED = /(?:[ \t\n]+|#[^\n]*)*/y;
const NAME = /(?:export[ \t]+)?([\p{L}\p{N}_.-]+)[ \t]*(?:=|:[ \t])[ \t]*/uy;
/** Single-quoted parts that are joined as only a shell does it: 'it'\''s'. */
const JOINED = /'([^']*(?<!\\)(?:'(?:\\['\\]|"'")'[^']*)+)'/y;
const QUOTED = /(["'`])((?:\\.|(?!\1)[^\\])*)\1/sy;
// biome-ignore lint/suspicious/noControlCharactersInRegex: Python's libraries strip these too
const SPACE = /[\p{White_Space}\x1c-\x1f]/u;
const BEFORE_COMMENT = /[^\n]*?(?=(?<=[ \t])#|\n|$)/y;

/** Variables that bash evaluates or does not let a file set, or that select the code that later commands run. */
const SHELL_VARIABLE = new RegExp(
  "^(_|BASH(_\\w+|OPTS|PID)?|CDPATH|COMP_WORDBREAKS|DIRSTACK|DYLD_\\w+|EPOCH(REALTIME|SECONDS)|E?UID|FUNCNAME|GROUPS" +
    "|HIST(CMD|FILE|FILESIZE|SIZE)|HOME|IFS|LD_(AUDIT|LIBRARY_PATH|PRELOAD)|LINENO|MAIL(CHECK|PATH)|OPTIND|PATH" +
    "|PIPESTATUS|PPID|PROMPT_COMMAND|PS[0-4]|S?RANDOM|SECONDS|SHELLOPTS)$",
);

/** Return the variables of a file with LF line endings. Throws if programs read a line differently. */
export function parseDotenv(text: string): JsonObject {
  const control = text.search(/[\0\r]/);
  if (control >= 0) throw errorAt(text, control, "remove the NUL or the stray carriage return");
  let position = 0;
  const take = (pattern: RegExp): (string | undefined)[] => {
    pattern.lastIndex = position;
    const match = pattern.exec(text);
    if (match) position = pattern.lastIndex;
    return match ?? [];
  };
  const variables = new Map<string, string>();
  for (take(IGNORED); position < text.length; take(IGNORED)) {
    const start = position;
    const [, name] = take(NAME);
    if (!name) throw errorAt(text, start, "expected NAME=VALUE");
    const [, joined] = take(JOINED);
    const [, quote = "", quoted = ""] = joined ? ["", "'"] : take(QUOTED);
    const rest = (take(BEFORE_COMMENT)[0] ?? "").replace(/(?<![ \t])[ \t]+$/, "");
    const ambiguity = findAmbiguity(quote, quoted, rest);
    if (ambiguity) throw errorAt(text, start, `the value is ambiguous: ${ambiguity}`);
    if (variables.has(name)) throw errorAt(text, start, DUPLICATE_KEY);
    let value = quote ? quoted : rest;
    if (joined) value = joined.replace(/'(?:\\(['\\])|"'")'/g, (_, escaped = "'") => escaped);
    if (quote === '"') value = quoted.replace(/\\(.)/g, (_, escaped) => (escaped === "n" ? "\n" : escaped));
    variables.set(name, value);
  }
  if (!variables.size) throw new Error("The file has no NAME=VALUE line.");
  return Object.fromEntries(variables);
}

/** Return why programs disagree about a value, or "". `rest` is the text outside the quotes, without a comment. */
function findAmbiguity(quote: string, quoted: string, rest: string): string {
  const expandable = quote === "'" ? "" : quote ? quoted : rest;
  if (/\$[\p{L}\p{N}_{($]/u.test(expandable)) {
    return 'some programs expand the "$" in it as a variable; put it in single quotes';
  }
  if (SPACE.test(rest.slice(-1))) return "an invisible character follows it; remove that";
  if (!quote && SPACE.test(rest.charAt(0))) return "an invisible character precedes it; remove that";
  if (quote && (rest || quote === "`")) return "programs differ in how they read its quotes";
  if (/^['"]/.test(rest)) return "its quote is not closed";
  if (rest.includes("#")) return "some programs read a part of it as a comment; put it in single quotes";
  const disputedEscape = quote === '"' ? /\\[^n"\\]/ : /\\['\\]/;
  if (quoted.match(/\\./gs)?.some((pair) => disputedEscape.test(pair))) {
    return "programs differ in how they read its backslash";
  }
  const interpreted = /`|\$[-@*#?![]/.test(expandable) || /[\\'"]|(^|:)~/.test(rest);
  return interpreted ? "a shell would interpret its punctuation; put it in single quotes" : "";
}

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
