/** Keeps a draft or a result from the end of a session until the same user logs in again, in memory only. */
import { useLayoutEffect, useState } from "preact/hooks";
import { toast } from "../components";
import { Store } from "../lib/store";
import { currentNamespace, navigate } from "./router";

interface Draft {
  /** Identifies the editor, including its namespace. */
  key: string;
  noun: "draft" | "result";
  url: string;
  state: unknown;
}

let openDraft: Draft | undefined;

export const keptDraft = new Store<(Draft & { user: string }) | undefined>(undefined);
export const discardDraft = (): void => keptDraft.set(undefined);

/** Call before a session ends. A draft whose user is unknown is not kept. */
export function keepDraft(user: string | undefined): void {
  if (openDraft && user) keptDraft.set({ ...openDraft, user });
}

/** Call before a session starts: opens the editor of the user's draft, or discards another user's draft. */
export function resumeDraft(user: string | undefined): void {
  if (!keptDraft.value) return;
  if (keptDraft.value.user === user) {
    navigate(keptDraft.value.url, { replace: true });
  } else {
    toast(`The unsaved ${keptDraft.value.noun} was discarded, because this login has another identity.`, "danger");
    discardDraft();
  }
}

const keyOf = (name: string): string => JSON.stringify([currentNamespace(), name]);

/** Return the state that the editor `name` had when the last session ended. */
export function useRestoredDraft<T>(name: string): T | undefined {
  const [state] = useState(() => (keptDraft.value?.key === keyOf(name) ? (keptDraft.value.state as T) : undefined));
  useLayoutEffect(() => {
    if (state) discardDraft();
  }, []);
  return state;
}

/** Keep `state` if the session ends. It is undefined while nothing is unsaved. */
export function useDraftBackup(name: string, state: unknown, noun: Draft["noun"] = "draft"): void {
  useLayoutEffect(() => {
    if (state) openDraft = { key: keyOf(name), noun, url: location.pathname + location.search, state };
    return () => {
      openDraft = undefined;
    };
  });
}

addEventListener("beforeunload", (event) => {
  if (keptDraft.value) event.preventDefault();
});
