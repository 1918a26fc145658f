/** Return a stable identifier after its readable name, unless it already says that name, as "userpass-ann" does. */
export function withName(identifier: string, name: string | undefined): string {
  if (!name || identifier === name || identifier.endsWith(`-${name}`)) return identifier;
  return identifier ? `${name} (${identifier})` : name;
}
