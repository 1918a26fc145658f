/** Split text into trimmed, non-empty items, by default at commas and line breaks. */
export function splitList(text: string, separator = /[,\n]/): string[] {
  return text
    .split(separator)
    .map((item) => item.trim())
    .filter(Boolean);
}

/**
 * Return the list to send for a control's text. Only an empty control clears a list, which may allow everything.
 * One with nothing but spaces or separators sends a blank entry, which the server judges.
 */
export function readList(text: string, separator?: RegExp): string[] {
  const items = splitList(text, separator);
  return text && !items.length ? [""] : items;
}

/** Like `readList`, for items that may contain commas. */
export const readLines = (text: string): string[] => readList(text, /\n/);

/** Return whether any of the texts contains the filter, ignoring case. */
export function matchesFilter(filter: string, ...texts: string[]): boolean {
  const wanted = filter.trim().toLowerCase();
  return texts.some((text) => text.toLowerCase().includes(wanted));
}

export function encodeBase64(text: string): string {
  return btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));
}

/** Decode base64 to text. Returns undefined if the bytes are not UTF-8. */
export function decodeBase64(encoded: string): string | undefined {
  try {
    const bytes = Uint8Array.from(atob(encoded), (character) => character.charCodeAt(0));
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return undefined;
  }
}

export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
