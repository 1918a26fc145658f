/** Split text at commas and line breaks into trimmed, non-empty items. */
export function splitList(text: string): string[] {
  return text
    .split(/[,\n]/)
    .map((item) => item.trim())
    .filter(Boolean);
}

/** Return whether any of the texts contains the filter, ignoring case. */
export function matchesFilter(filter: string, ...texts: string[]): boolean {
  const wanted = filter.trim().toLowerCase();
  return texts.some((text) => text.toLowerCase().includes(wanted));
}

const ACRONYMS =
  /\b(?!cas\b)(acme|api|arn|aws|ca|cidr|cn|crl|csr|dn|dns|eab|gcp|hmac|http|iam|id|ip|jwks|jwt|ldap|ldif|mfa|ocsp|oid|oidc|otp|ou|pem|san|ssh|sts|tls|ttl|uri|url)(s?)\b/g;

/** Return the label of a name that has no declared one, such as a response field: "ca_chain" becomes "CA chain". */
export function humanize(name: string): string {
  const words = name.replace(/[_/-]+/g, " ").replace(ACRONYMS, (_, word, plural) => word.toUpperCase() + plural);
  return words.charAt(0).toUpperCase() + words.slice(1);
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
