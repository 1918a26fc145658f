import { useEffect, useState } from "preact/hooks";
import { api } from "../../api/client";
import { useStore } from "../../lib/store";
import { apiPath, changes, fullPath, type Item } from "./kv";

const DEBOUNCE_MS = 200;

export interface Match {
  /** Includes the mount. */
  path: string;
  matched: "name" | "metadata";
  custom_metadata: Record<string, string> | null;
}

interface Search {
  matches: Match[];
  failures: { root: string; error: unknown }[];
  running: boolean;
  /** Whether the search stopped at its limit. */
  more: boolean;
}

/** Search folders by name and custom metadata as the user types. Results appear page by page, up to `limit`. */
export function useSearch(roots: Item[], text: string, limit: number): Search {
  const key = JSON.stringify([roots.map(fullPath), text, useStore(changes)]);
  const [state, setState] = useState<Search & { key: string }>();

  useEffect(() => {
    if (!text) return;
    const controller = new AbortController();
    const { signal } = controller;
    const search: Search = { matches: [], failures: [], running: true, more: false };
    const publish = () => signal.aborted || setState({ ...search, matches: [...search.matches], key });

    const searchRoot = async (root: Item) => {
      let after = "";
      do {
        search.more = search.matches.length >= limit;
        if (search.more) return;
        const query = { list: true, search: text, limit: Math.min(limit, 200), after };
        const page = await api.read<{ matches: Match[]; next: string }>(apiPath(root, "metadata"), { query, signal });
        const matches = page.matches.map((match) => ({ ...match, path: fullPath(root) + match.path }));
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
