import { useCallback, useEffect, useMemo, useRef, useState } from "preact/hooks";
import { session } from "../app/session";
import { api } from "./client";

export interface QueryState<T> {
  /** The last result for the current inputs. It remains while a reload is in progress, and after a reload fails. */
  data: T | undefined;
  error: unknown;
  loading: boolean;
  reload: () => void;
}

/** Call `load` when `inputs` change, and every `refreshMs` while the tab is visible. Outdated calls are aborted. */
export function useQuery<T>(
  load: (signal: AbortSignal) => Promise<T>,
  inputs: unknown[],
  { refreshMs = 0 } = {},
): QueryState<T> {
  const key = useMemo(() => ({}), inputs);
  const [state, setState] = useState<{ key?: object; round?: number; data?: T; error?: unknown }>({});
  const [round, setRound] = useState(0);
  const latestLoad = useRef(load);
  latestLoad.current = load;

  useEffect(() => {
    const controller = new AbortController();
    let timer: number | undefined;
    const run = async () => {
      try {
        const data = await latestLoad.current(controller.signal);
        if (!controller.signal.aborted) setState({ key, round, data });
      } catch (error) {
        if (!controller.signal.aborted) {
          setState((old) => ({ key, round, error, data: old.key === key ? old.data : undefined }));
        }
      }
      schedule();
    };
    const schedule = () => {
      if (!refreshMs || controller.signal.aborted) return;
      timer = setTimeout(() => (document.hidden ? schedule() : run()), refreshMs);
    };
    void run();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [key, round, refreshMs]);

  const reload = useCallback(() => setRound((count) => count + 1), []);
  const current = state.key === key ? state : {};
  return { data: current.data, error: current.error, loading: current.round !== round, reload };
}

export type Capability = "create" | "read" | "update" | "patch" | "delete" | "list" | "sudo";

/**
 * Return a function that tells whether the token has any of some capabilities on one of `paths`.
 * The function returns true while the answer is unknown, because the server makes the decision in any case.
 */
export function useCapabilities(
  paths: string[],
  namespace?: string,
): (path: string, ...anyOf: Capability[]) => boolean {
  const { data } = useQuery(
    async (signal) =>
      !session.value || session.value.limitedUses || paths.length === 0
        ? undefined
        : api.write<Record<string, string[]>>("sys/capabilities-self", { paths }, { signal, namespace }),
    [paths.join("\n")],
  );
  return (path, ...anyOf) => {
    const granted = data?.[path];
    return !granted || granted.includes("root") || anyOf.some((capability) => granted.includes(capability));
  };
}
