/** The paths of the secrets that were last opened in this tab. They end with the session. */
import { currentNamespace } from "../../app/router";
import { session } from "../../app/session";

const KEY = "holdfast.recent";
const RECENT_MAX = 8;

type Entry = [namespace: string, path: string];

const readEntries = (): Entry[] => JSON.parse(sessionStorage.getItem(KEY) ?? "[]");

let token = session.value?.token;
session.subscribe(() => {
  if (session.value?.token !== token) sessionStorage.removeItem(KEY);
  token = session.value?.token;
});

export function recentPaths(): string[] {
  return readEntries().flatMap(([namespace, path]) => (namespace === currentNamespace() ? path : []));
}

/** Move a path to the front or, if no secret has it, remove it. */
export function noteOpened(path: string, exists: boolean): void {
  const opened: Entry = [currentNamespace(), path];
  const others = readEntries().filter((entry) => entry[0] !== opened[0] || entry[1] !== path);
  sessionStorage.setItem(KEY, JSON.stringify(exists ? [opened, ...others].slice(0, RECENT_MAX) : others));
}
