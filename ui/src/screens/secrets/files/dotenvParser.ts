/** Reads a dotenv file as python-dotenv and Docker Compose do where they agree. */
import type { JsonObject } from "../../../lib/json";
import { errorAt } from "./errors";

/** How much text the references of one file may insert. Each line could otherwise double the size of a value. */
const EXPANSION_BYTES_MAX = 2 ** 20;

const IGNORED = /(?:[ \t\f\xa0\n]+|#[^\n]*)*/y;
const NAME = /(?:export[ \t]+)?([\p{L}\p{N}_.[\]-]+)[ \t\xa0]*(?:=|:[ \t])[ \t]*/uy;
/** Single-quoted parts that are joined as only a shell does it: 'it'\''s'. */
const JOINED = /'([^']*(?<!\\)(?:'(?:\\['\\]|"'")'[^']*)+)'/y;
const QUOTED = /(["'])((?:\\.|(?!\1)[^\\])*)\1(?:#[^\n]*)?/sy;
// biome-ignore lint/suspicious/noControlCharactersInRegex: Python's libraries strip these too
const SPACE = /[\p{White_Space}\x1c-\x1f]/u;
const BEFORE_COMMENT = /[^\n]*?(?=(?<=[ \t])#|\n|$)/y;
const ESCAPES: Record<string, Record<string, string>> = {
  '"': { a: "\x07", b: "\b", f: "\f", n: "\n", r: "\r", t: "\t", v: "\v", '"': '"', "\\": "\\" },
  "'": { "'": "'" },
};
const DISPUTED_ESCAPES: Record<string, string> = { '"': "$'0", "'": "\\" };
const DOLLAR = /\$\{([A-Za-z_]\w*)(?::-([^${}\n]*))?\}|\$[A-Za-z_${]/g;

const EXPANDED = "References were expanded from this file, not from the environment, in";
const REPEATED = "The last of several assignments is used for";
const COMMAND = "No command was run, and the text is kept as written, in";
const HASH = 'A "#" without a space before it is part of the value, not a comment, in';
const CONTROL = "A backslash in double quotes became a control character, such as a tab, in";
const IF_LITERAL = 'If the "$" is literal, put the value in single quotes';

/** Why a value cannot be imported. The message quotes no part of it. */
class InvalidValue extends Error {}

interface Assignment {
  name: string;
  joined: string;
  quote: string;
  quoted: string;
  /** The text outside the quotes and before the comment. */
  rest: string;
}

/**
 * Return the variables of a file with LF line endings. Throws an error that names the line.
 * `note` receives a sentence for each kind of value that the user should check. It names keys, never values.
 */
export function parseDotenv(text: string, note: (sentence: string) => void): JsonObject {
  const control = text.search(/[\0\r]/);
  if (control >= 0) throw errorAt(text, control, "remove the NUL or the stray carriage return");
  let position = 0;
  const take = (pattern: RegExp): (string | undefined)[] => {
    pattern.lastIndex = position;
    const match = pattern.exec(text);
    if (match) position = pattern.lastIndex;
    return match ?? [];
  };
  const variables = new Variables();
  for (take(IGNORED); position < text.length; take(IGNORED)) {
    const start = position;
    const [, name] = take(NAME);
    if (!name) throw errorAt(text, start, "expected NAME=VALUE");
    const [, joined = ""] = take(JOINED);
    const [, quote = "", quoted = ""] = joined ? ["", "'"] : take(QUOTED);
    const rest = (take(BEFORE_COMMENT)[0] ?? "").replace(/(?<![ \t])[ \t]+$/, "");
    try {
      variables.assign({ name, joined, quote, quoted, rest });
    } catch (problem) {
      throw problem instanceof InvalidValue ? errorAt(text, start, problem.message) : problem;
    }
  }
  if (!variables.values.size) throw new Error("The file has no NAME=VALUE line.");
  for (const [remark, names] of variables.remarks) {
    if (names.size) note(`${remark} ${[...names].join(", ")}.`);
  }
  return Object.fromEntries(variables.values);
}

/** The variables that a file has assigned so far, and the names to which each remark applies. */
class Variables {
  readonly values = new Map<string, string>();
  readonly remarks = new Map([EXPANDED, REPEATED, COMMAND, HASH, CONTROL].map((text) => [text, new Set<string>()]));
  private insertedBytes = 0;

  assign(assignment: Assignment): void {
    const { name, quote, quoted } = assignment;
    const remark = (text: string) => this.remarks.get(text)?.add(name);
    let value = decode(assignment);
    if (this.values.has(name)) remark(REPEATED);
    if (!quote && value.includes("#")) remark(HASH);
    if (quote === '"' && /\\[abfrtv]/.test(quoted.replaceAll("\\\\", ""))) remark(CONTROL);
    if (quote !== "'" && /`|\$\(/.test(value)) remark(COMMAND);
    if (quote !== "'" && value.search(DOLLAR) >= 0) {
      remark(EXPANDED);
      value = value.replace(DOLLAR, (_, variable, fallback) => this.resolve(variable, fallback));
    }
    this.values.set(name, value);
  }

  private resolve(name: string | undefined, fallback: string | undefined): string {
    if (!name) {
      throw new InvalidValue(
        'the value is ambiguous: programs differ in how they read its "$".' +
          ` Write a reference as \${NAME} or \${NAME:-default}. ${IF_LITERAL}`,
      );
    }
    const value = this.values.get(name) ?? fallback;
    if (value === undefined) {
      throw new InvalidValue(
        "the value refers to a variable that no earlier line sets, and the environment is not read." +
          ` Set it above this line, or write the value out. ${IF_LITERAL}`,
      );
    }
    if (fallback && !value) {
      throw new InvalidValue(
        "the value is ambiguous: only some programs use the default of an empty variable. Write the value out",
      );
    }
    this.insertedBytes += new TextEncoder().encode(value).length;
    if (this.insertedBytes > EXPANSION_BYTES_MAX) {
      throw new InvalidValue("the references expand to more than 1 MiB, the maximum size of a secret");
    }
    return value;
  }
}

/** Return the value without its quotes and escapes. */
function decode({ joined, quote, quoted, rest }: Assignment): string {
  const ambiguity = findAmbiguity(quote, rest);
  if (ambiguity) throw new InvalidValue(`the value is ambiguous: ${ambiguity}`);
  if (joined) return joined.replace(/'(?:\\(['\\])|"'")'/g, (_, escaped = "'") => escaped);
  return quote ? quoted.replace(/\\(.)/g, (_, character) => decodeEscape(character, quote)) : rest;
}

/** Return what is unclear about the text outside the quotes and before the comment, or "". */
function findAmbiguity(quote: string, rest: string): string {
  if (rest.split("#").some((part) => SPACE.test(part.slice(-1)))) {
    return "an invisible character follows it; remove that";
  }
  if (quote) return rest ? "programs differ in how they read its quotes" : "";
  if (SPACE.test(rest.charAt(0))) return "an invisible character precedes it; remove that";
  return /^['"]/.test(rest) ? "its quote is not closed" : "";
}

function decodeEscape(character: string, quote: string): string {
  if (DISPUTED_ESCAPES[quote]?.includes(character)) {
    throw new InvalidValue("the value is ambiguous: programs differ in how they read its backslash");
  }
  return ESCAPES[quote]?.[character] ?? `\\${character}`;
}
