import { useEffect, useState } from "preact/hooks";
import { api } from "../../api/client";
import { useStore } from "../../lib/store";
import { matchesFilter } from "../../lib/text";
import {
  apiPath,
  changes,
  fullPath,
  type Item,
  type Mount,
  nameOf,
  parentOf,
  readSummaries,
  type Summary,
  withoutRoute,
} from "./kv";

const DEBOUNCE_MS = 200;

export interface Match {
  /** Includes the mount. */
  path: string;
  custom_metadata: Record<string, string> | null;
}

interface Search {
  matches: Match[];
  failures: { root: string; error: unknown }[];
  running: boolean;
  /** Whether the search stopped at its limit. */
  more: boolean;
}

/** Return the part of a word that a name below `root` must contain if the secret's path contains the word. */
function partBelow(root: Item, word: string): string {
  const above = (word.includes("/") ? fullPath(root) : root.path).toLowerCase();
  if (above.includes(word)) return "";
  let overlap = word.length;
  while (!above.endsWith(word.slice(0, overlap))) overlap--;
  return word.slice(overlap);
}

/** Remove the mount and the route from an API path. The rest also matches a secret in a folder named like the route. */
function withoutApiPrefix({ mount }: Item, word: string): string {
  if (!word.startsWith(mount.path.toLowerCase())) return word;
  return withoutRoute({ mount, path: word.slice(mount.path.length) })?.path || word;
}

/** Read one page of matches, with paths relative to `root`. Without `search`, every secret matches. */
async function readPage(
  root: Item,
  search: string,
  query: { limit: number; after: string },
  signal: AbortSignal,
): Promise<{ matches: Match[]; next: string }> {
  const path = apiPath(root, "metadata");
  if (search) return api.read(path, { query: { ...query, list: true, search }, signal });
  const { keys } = await api.list(path, { query: { ...query, recursive: true }, signal });
  return { matches: keys.map((key) => ({ path: key, custom_metadata: null })), next: keys[query.limit - 1] ?? "" };
}

/** Read the state of some matches in one mount, by path. It takes a request for each of their folders. */
export async function summarize(mount: Mount, matches: Match[], signal: AbortSignal): Promise<Map<string, Summary>> {
  const summaries = new Map<string, Summary>();
  for (const parent of new Set(matches.map(({ path }) => parentOf(path)))) {
    const names = matches.filter(({ path }) => parentOf(path) === parent).map(({ path }) => nameOf(path));
    const found = await readSummaries({ mount, path: parent.slice(mount.path.length) }, names, signal);
    for (const summary of found) summaries.set(parent + summary.name, summary);
  }
  return summaries;
}

function containsAll({ path, custom_metadata }: Match, words: string[]): boolean {
  const texts = [path, ...Object.entries(custom_metadata ?? {}).map((entry) => entry.join("="))];
  return words.every((word) => matchesFilter(word, ...texts));
}

/**
 * Search folders by name and custom metadata as the user types. Results appear page by page, up to `limit`.
 * With the scope "mount", a root's own path counts too, so a match does not depend on where the token may list.
 */
export function useSearch(roots: Item[], text: string, limit: number, scope: "mount" | "folder" = "mount"): Search {
  const key = JSON.stringify([roots.map(fullPath), text, useStore(changes)]);
  const [state, setState] = useState<Search & { key: string }>();

  useEffect(() => {
    if (!text) return;
    const controller = new AbortController();
    const { signal } = controller;
    const search: Search = { matches: [], failures: [], running: true, more: false };
    const publish = () => signal.aborted || setState({ ...search, matches: [...search.matches], key });

    const searchRoot = async (root: Item) => {
      const words = text
        .toLowerCase()
        .split(/\s+/)
        .map((word) => withoutApiPrefix(root, word));
      const parts = scope === "mount" ? words.map((word) => partBelow(root, word)) : words;
      const shortened = words.filter((word, index) => word !== parts[index]);
      let after = "";
      do {
        search.more = search.matches.length >= limit;
        if (search.more) return;
        const page = await readPage(root, parts.join(" ").trim(), { limit: Math.min(limit, 200), after }, signal);
        const matches = page.matches
          .map((match) => ({ ...match, path: fullPath(root) + match.path }))
          .filter((match) => containsAll(match, shortened));
        search.matches.push(...matches.sort((a, b) => (a.path < b.path ? -1 : 1)));
        publish();
        after = page.next;
      } while (after);
    };
    const timer = setTimeout(async () => {
      for (const root of roots) {
        await searchRoot(root).catch((error) => search.failures.push({ root: fullPath(root), error }));
        if (signal.aborted) return;
      }
      search.running = false;
      publish();
    }, DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [key, limit]);

  return state?.key === key ? state : { matches: [], failures: [], running: Boolean(text), more: false };
}
