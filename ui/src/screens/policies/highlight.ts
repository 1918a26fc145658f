export interface Token {
  kind: "plain" | "comment" | "string" | "keyword" | "deny";
  text: string;
}

const TOKENS = /(#[^\n]*|\/\/[^\n]*|\/\*[\s\S]*?(?:\*\/|$))|("(?:[^"\\\n]|\\.)*"?)|\b([a-z_]+)\b(?=[ \t]*[="{])/g;

/** Split a policy into lines of colored tokens. This is for display only; the server validates the policy. */
export function highlightLines(policy: string): Token[][] {
  const lines: Token[][] = [[]];
  const add = (kind: Token["kind"], text: string) => {
    for (const [index, part] of text.split("\n").entries()) {
      if (index) lines.push([]);
      if (part) lines.at(-1)?.push({ kind, text: part });
    }
  };
  let position = 0;
  for (const { 0: text, 1: comment, 2: quoted, index } of policy.matchAll(TOKENS)) {
    add("plain", policy.slice(position, index));
    add(comment ? "comment" : text === '"deny"' ? "deny" : quoted ? "string" : "keyword", text);
    position = index + text.length;
  }
  add("plain", policy.slice(position));
  return lines;
}
