import { useRef, useState } from "preact/hooks";
import { type QueryState, useQuery } from "./query";

export interface PagedState<Page> extends QueryState<Page[]> {
  /** Loads and appends the next page. Undefined after the last page. */
  loadMore?: () => Promise<void>;
}

/** Load the first page when `inputs` change, and further pages on request. `load` receives the previous page. */
export function usePages<Page>(
  load: (previous: Page | undefined, signal?: AbortSignal) => Promise<Page>,
  hasMore: (page: Page) => boolean,
  inputs: unknown[],
): PagedState<Page> {
  const first = useQuery((signal) => load(undefined, signal), inputs);
  const [further, setFurther] = useState<{ first?: Page; pages: Page[] }>({ pages: [] });
  const latestFirst = useRef(first.data);
  latestFirst.current = first.data;
  if (first.data === undefined) return { ...first, data: undefined };
  const pages = further.first === first.data ? further.pages : [];
  const last = pages.at(-1) ?? first.data;
  const loadMore = async () => {
    const page = await load(last);
    if (latestFirst.current === first.data) setFurther({ first: first.data, pages: [...pages, page] });
  };
  return { ...first, data: [first.data, ...pages], loadMore: hasMore(last) ? loadMore : undefined };
}
