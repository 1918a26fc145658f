/** A spreadsheet evaluates a cell that starts with one of these, also after whitespace or in full-width form. */
const FORMULA = /^(?:[\t\r\n]|\s*[=+\-@＝＋－＠])/;

function encodeCell(value: string | number): string {
  if (typeof value === "number") return String(value);
  return `"${(FORMULA.test(value) ? `'${value}` : value).replaceAll('"', '""')}"`;
}

/** Encode rows as CSV (RFC 4180). Text that a spreadsheet would run as a formula gets a leading apostrophe. */
export function encodeCsv(rows: (string | number)[][]): string {
  // The byte order mark makes Excel read the file as UTF-8.
  return `\ufeff${rows.map((row) => `${row.map(encodeCell).join(",")}\r\n`).join("")}`;
}
