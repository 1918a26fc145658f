/** YAML without its implicit types, so that `no` and `007` stay as they were written. */
import { isAlias, isMap, isScalar, isSeq, type ParsedNode, parseDocument, type Scalar } from "yaml";
import { isJsonObject, type Json, type JsonObject, parseJson, stringifyJson } from "../../../lib/json";
import { DUPLICATE_KEY, errorAt } from "./errors";

/** The unquoted values that JSON, YAML 1.1 and YAML 1.2 all read as the same number, boolean or null. */
const LITERAL = /^(true|false|null|0|-?[1-9]\d*|-?(0|[1-9]\d*)\.\d+([eE][-+]\d+)?)$/;
/** Other spellings that both YAML versions know. */
const KEYWORD = /^(True|TRUE|False|FALSE|Null|NULL|~)$/;
/** A no-break space as indentation or as a separator, as in text that was copied from a web page. */
const MISPLACED_SPACE = /(^ *-?|:)\xa0/m;
/** A comment in place of a value that is more likely the value, as in `password: #abc123`. */
const HASH_VALUE = /^[ \t]*#[^ \t\n]/;
const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?$/;
const [STRING_TAG, FLOAT_TAG] = ["tag:yaml.org,2002:str", "tag:yaml.org,2002:float"];

/** Characters that YAML forbids, or that its versions read differently. */
const NEEDS_ESCAPE = /(?![\t\n])[\p{Cc}\u2028\u2029\ufeff\ufffe\uffff]/gu;
const IMPLICIT_KEY_MAX = 1000;

const UNSUPPORTED = "anchors, aliases, merges and tags are not supported. Quote a value that begins with &, * or !";
const NO_BREAK_SPACE = "a no-break space is used where YAML needs a space. Replace it, or quote the text";
const COMMENT = 'quote a value that begins with "#". For an empty value, write ""';
const INVALID = "invalid YAML. Use spaces instead of tabs, check the indentation, and quote values with punctuation";
const SECOND_DOCUMENT = "a second YAML document begins. Import one at a time";

export function parseYaml(content: string): JsonObject {
  // Parsers disagree about a block scalar that ends without a newline.
  const text = content.endsWith("\n") ? content : `${content}\n`;
  const control = text.search(NEEDS_ESCAPE);
  if (control >= 0) throw errorAt(text, control, "a control character must be escaped in double quotes");
  const { contents, errors } = parseDocument(text, { schema: "failsafe", uniqueKeys: false, prettyErrors: false });
  const space = text.search(MISPLACED_SPACE);
  if (space >= 0 && (errors[0] || !isMap(contents))) throw errorAt(text, space, NO_BREAK_SPACE);
  if (errors[0]) throw errorAt(text, errors[0].pos[0], errors[0].code === "MULTIPLE_DOCS" ? SECOND_DOCUMENT : INVALID);
  if (!isMap(contents)) throw new Error("The file must contain a YAML mapping, such as `key: value`.");

  const errorOf = (node: ParsedNode, problem: string) => errorAt(text, node.range[0], problem);
  const readText = (node: Scalar.Parsed): string => {
    if (node.anchor || (node.tag && node.tag !== STRING_TAG)) throw errorOf(node, UNSUPPORTED);
    if (node.type === "PLAIN" && MISPLACED_SPACE.test(node.source)) throw errorOf(node, NO_BREAK_SPACE);
    return node.source;
  };
  const readValue = (node: ParsedNode | null): Json => {
    if (!node) return "";
    if (isScalar(node)) {
      if (node.tag === FLOAT_TAG && !node.anchor && NUMBER.test(node.source)) return parseJson(node.source);
      const value = readText(node);
      if (node.type !== "PLAIN" || node.tag) return value;
      if (!value && HASH_VALUE.test(text.slice(node.range[0]))) throw errorOf(node, COMMENT);
      if (KEYWORD.test(value)) return value === "~" ? null : parseJson(value.toLowerCase());
      return LITERAL.test(value) ? parseJson(value) : value;
    }
    if (isAlias(node) || node.anchor || node.tag) throw errorOf(node, UNSUPPORTED);
    if (isSeq(node)) return node.items.map(readValue);
    const entries = new Map<string, Json>();
    for (const { key, value } of node.items) {
      if (!isScalar(key)) throw errorOf(key, "a key is not a string. Quote a value that begins with {");
      if (key.source === "<<" && key.type === "PLAIN") throw errorOf(key, UNSUPPORTED);
      const name = readText(key);
      if (entries.has(name)) throw errorOf(key, DUPLICATE_KEY);
      entries.set(name, readValue(value));
    }
    return Object.fromEntries(entries);
  };
  return readValue(contents) as JsonObject;
}

/** Return YAML in which every string value is quoted and every number keeps its spelling. */
export const formatYaml = (data: JsonObject): string => `${formatValue(data, "\n").slice(1)}\n`;

const quote = (text: string): string =>
  JSON.stringify(text).replace(NEEDS_ESCAPE, (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** Return what follows a colon or a dash. `lineStart` is a newline and the indentation of nested entries. */
function formatValue(value: Json, lineStart: string): string {
  if (typeof value === "string") return ` ${quote(value)}`;
  const entry = (label: string, item: Json) => lineStart + label + formatValue(item, `${lineStart}  `);
  if (Array.isArray(value)) return value.map((item) => entry("-", item)).join("") || " []";
  if (isJsonObject(value)) {
    const entries = Object.entries(value).map(([key, item]) => {
      const name = /^(?!(y|n|yes|no|on|off|true|false|null)$)[a-z][\w.-]*$/i.test(key) ? key : quote(key);
      return entry(name.length > IMPLICIT_KEY_MAX ? `? ${name}${lineStart}:` : `${name}:`, item);
    });
    return entries.join("") || " {}";
  }
  const literal = stringifyJson(value);
  return LITERAL.test(literal) ? ` ${literal}` : ` !!float ${literal}`;
}
