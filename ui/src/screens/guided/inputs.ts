/** The declarations of a task's inputs, and their validation. */
import type { Crumb } from "../../components/Page";

export type Values<Name extends string = string> = Record<Name, string>;

/** A pattern that the text must match, and the message if it does not. */
export type Format = [pattern: RegExp, message: string];

export interface Input<Name extends string = string> {
  name: Name;
  label: string;
  hint?: string;
  /** The value until the user changes it. Defaults to the first option. */
  initial?: string;
  optional?: boolean;
  /** The input does not apply to the current choices. Its value is empty. */
  hidden?: boolean;
  kind?: "secret" | "pem";
  format?: Format;
  options?: { value: string; label: string }[];
  /** Where to go if there are no options. */
  remedy?: Crumb;
}

/** Lowercase, because the API ignores the letter case of some names and not of others. */
export const NAME: Format = [
  /^[a-z0-9]([a-z0-9_-]{0,46}[a-z0-9])?$/,
  "Use up to 48 lowercase letters and digits, with - or _ between them.",
];
export const MOUNT_PATH: Format = [
  /^(?!.*\/tune$)\w[\w.-]*(\/\w[\w.-]*)*$/,
  "Use letters, digits, ., - and _, with / between segments. The path cannot end in /tune.",
];
export const HTTP_URL: Format = [
  /^https?:\/\/[\w.:[\]-]+(\/[\w.~%/-]*)?$/,
  "Enter a URL such as https://host:8443, without credentials or a query.",
];
export const DNS_NAME: Format = [
  /^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$/,
  "Enter one name of lowercase letters, digits, - and dots, without wildcards.",
];
const CERTIFICATES = /^(-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----\s*)+$/;

export const optionsOf = (labels: Record<string, string>) =>
  Object.entries(labels).map(([value, label]) => ({ value, label }));

export const textOf = (input: Input, entered: Partial<Values>): string =>
  entered[input.name] ?? input.initial ?? input.options?.[0]?.value ?? "";

function normalize(input: Input, entered: Partial<Values>): string {
  if (input.hidden) return "";
  const text = textOf(input, entered);
  if (input.kind === "secret") return text;
  return input.kind === "pem" && text.trim() ? `${text.trim()}\n` : text.trim();
}

export function problemOf(input: Input, entered: Partial<Values>): string | undefined {
  const text = normalize(input, entered);
  if (input.hidden) return undefined;
  if (input.optional && /^\s+$/.test(textOf(input, entered))) return "Enter a value, or remove the spaces.";
  if (!text) return input.optional ? undefined : "This is required.";
  if (input.kind === "secret") return undefined;
  if (input.kind === "pem") return CERTIFICATES.test(text) ? undefined : "Paste only certificates, in PEM format.";
  if (input.options) return input.options.some(({ value }) => value === text) ? undefined : "Select an option.";
  if (/[\p{Cc}\p{Cf}\p{Cs}]/u.test(text)) return "Remove the invisible characters.";
  // The CLI cannot pass the first kind of text, and Terraform would change the second.
  if (/^\\[@-]/.test(text)) return "The text cannot begin with \\@ or \\-.";
  if (text !== text.normalize()) return "Type the accented letters again: they are not in Unicode's composed form.";
  return input.format && !input.format[0].test(text) ? input.format[1] : undefined;
}

/** Return the value of each input. Throws if one is invalid. */
export function readValues(inputs: Input[], entered: Partial<Values>): Values {
  const invalid = inputs.filter((input) => problemOf(input, entered));
  if (invalid.length) throw new Error(`Correct these fields: ${invalid.map(({ label }) => label).join(", ")}.`);
  return Object.fromEntries(inputs.map((input) => [input.name, normalize(input, entered)]));
}
