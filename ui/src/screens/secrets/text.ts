/** Text that a browser's controls would change or hide. No I/O. */

/** Return text as a <textarea> holds it. */
export const withLf = (text: string): string => text.replace(/\r\n?/g, "\n");

/** Return "LF", "CRLF", "CR" or "mixed", or undefined for a single line. */
export function lineEndingsOf(text: string): string | undefined {
  const [first, second] = new Set(text.match(/\r\n?|\n/g));
  return second ? "mixed" : first?.replace("\r", "CR").replace("\n", "LF");
}

/** Apply an edit of `withLf(original)` to `original`. Lines keep their endings, and new lines get the first line's. */
export function applyEdit(original: string, edited: string): string {
  if (!original.includes("\r")) return edited;
  const shown = withLf(original);
  const shorter = Math.min(shown.length, edited.length);
  let [head, tail] = [0, 0];
  while (head < shorter && shown[head] === edited[head]) head++;
  while (head + tail < shorter && shown.at(-1 - tail) === edited.at(-1 - tail)) tail++;
  const units = original.match(/\r\n|./gs) ?? [];
  const inserted = edited.slice(head, edited.length - tail).replaceAll("\n", /\r\n?|\n/.exec(original)?.[0] ?? "\n");
  const parts = [units.slice(0, head).join(""), inserted, units.slice(units.length - tail).join("")];
  // A CR and an LF that become neighbors must remain two line breaks.
  return parts.reduce((left, right) => left + (left.endsWith("\r") && right.startsWith("\n") ? "\n" : "") + right);
}

/** Return what a reader would overlook in a text, such as "ends with a line break", or "". */
export function describeInvisible(text: string): string {
  return [
    /^\s/.test(text) && "begins with white space",
    /\s$/.test(text) && `ends with ${/[\r\n]$/.test(text) ? "a line break" : "white space"}`,
    /(?![ \t\r\n])[\p{Cc}\p{Cf}\p{Z}]/u.test(text) && "contains an invisible character",
  ]
    .filter(Boolean)
    .join(" and ");
}
