/**
 * Lets a page act only on what it showed. It reads an object with `observe`, and passes the result to `ifUnchanged`
 * with each write. The server then repeats the read together with the write.
 */
import { useState } from "preact/hooks";
import { type JsonObject, stringifyJson } from "../lib/json";
import { api, detailsOf, isDenied, isNotFound, needsChallenge, OBSERVE, type Options } from "./client";

const PRECONDITION = "X-Holdfast-Precondition";

type Difference = "changed" | "deleted" | "exists";

/** A write was not applied, because its object is not as the page showed it. */
export class Outdated extends Error {
  constructor(
    readonly difference: Difference,
    path: string,
  ) {
    super(
      difference === "exists"
        ? `${path} already exists. Choose another name, or open it to edit it.`
        : `${path} was ${difference} after this page showed it, so nothing was done. Reload the page.`,
    );
  }
}

interface ObserveOptions extends Pick<Options, "query" | "signal"> {
  /** The fields that count, if others change by themselves or do not matter. The default is all. */
  fields?: string[];
}

interface Observation extends ObserveOptions {
  path: string;
  /** Null if the server cannot repeat the read. */
  precondition: string | null;
  /** The read needed approval. The server then repeats it only for a write that needs the same. */
  wasHeld?: boolean;
}

const observations = new WeakMap<object, Observation>();

/** Read an object that the page may change or delete. Like Vault, some paths return null instead of status 404. */
export async function observe<T = JsonObject>(
  path: string,
  { fields, query, signal }: ObserveOptions = {},
): Promise<T> {
  const observation: Observation = { path, fields, query, precondition: null };
  const data = await api.read<T>(path, {
    query,
    signal,
    headers: { [OBSERVE]: fields?.join(",") || "*" },
    onResponse: (_, headers, wasHeld) => {
      observation.wasHeld = wasHeld;
      observation.precondition = headers.get(PRECONDITION);
    },
  });
  if (data) observations.set(data, observation);
  return data;
}

/** Like `observe`, but returns null if the object does not exist. */
export async function observeOrNull<T = JsonObject>(path: string, options?: ObserveOptions): Promise<T | null> {
  try {
    return (await observe<T>(path, options)) ?? null;
  } catch (error) {
    if (isNotFound(error)) return null;
    throw error;
  }
}

function observationOf(shown: object): Observation {
  const observation = observations.get(shown);
  if (!observation) throw new Error("The page did not read this object with `observe`.");
  return observation;
}

/** Return the current state of a result of `observe`, or null if the object was deleted. */
function observeAgain<T extends object>(shown: T): Promise<T | null> {
  const { path, fields, query } = observationOf(shown);
  return observeOrNull<T>(path, { fields, query });
}

/** Return whether the server can repeat the read with any write. Otherwise `ifUnchanged` may prompt the user again. */
export function isCheckable(shown: object): boolean {
  const { precondition, wasHeld } = observationOf(shown);
  return precondition !== null && !wasHeld;
}

/** Return the names of the fields that count and differ between a result of `observe` and a later one. */
function differingFields(shown: object, current: object): string[] {
  const [before, after] = [shown, current].map((data) => new Map(Object.entries(data)));
  const { fields } = observationOf(shown);
  const names = fields?.length ? fields : Object.keys({ ...shown, ...current });
  return names.filter((name) => stringifyJson(before?.get(name) ?? null) !== stringifyJson(after?.get(name) ?? null));
}

type Write<T> = (options: Options) => Promise<T>;

/** `check` replaces the server's check where that is impossible. It misses only a change between the two requests. */
async function writeIf<T>(
  path: string,
  precondition: string | null,
  write: Write<T>,
  check: () => Promise<void>,
): Promise<T> {
  try {
    if (precondition) return await write({ headers: { [PRECONDITION]: precondition } });
  } catch (error) {
    const failure = detailsOf(error).precondition;
    if (failure !== "unchecked") throw failure ? new Outdated(failure as Difference, path) : error;
  }
  await check();
  return write({});
}

/** Read a result of `observe` again, and throw Outdated if it is no longer current. */
export async function requireUnchanged(shown: object): Promise<void> {
  const current = await observeAgain(shown);
  if (current && differingFields(shown, current).length === 0) return;
  throw new Outdated(current ? "changed" : "deleted", observationOf(shown).path);
}

/** Send a write with the given options. Throws Outdated unless `shown`, a result of `observe`, is still current. */
export function ifUnchanged<T>(shown: object, write: Write<T>): Promise<T> {
  const { path, precondition } = observationOf(shown);
  return writeIf(path, precondition, write, () => requireUnchanged(shown));
}

/** Send a write to `path`. Throws Outdated if an object exists there, because one request creates and overwrites. */
export function ifAbsent<T>(path: string, write: Write<T>): Promise<T> {
  return writeIf(path, "absent", write, async () => {
    const existing = await observeOrNull(path).catch((error) => {
      if (isDenied(error) && !needsChallenge(error)) return null; // a policy may allow the write alone
      throw error;
    });
    if (existing) throw new Outdated("exists", path);
  });
}

/** Delete the object that a page showed. */
export const deleteShown = (path: string, shown: object) => ifUnchanged(shown, (options) => api.delete(path, options));

/**
 * For a form that edits `initial`. Returns the object to show, and `ifUnchanged` for it. After somebody else's change,
 * the write fails and the form gets the current object, so that the user can review it and save again.
 */
export function useShown<T extends object | undefined>(initial: T): [T, <R>(write: Write<R>) => Promise<R>] {
  const [shown, setShown] = useState(initial);
  const ifStillShown = async <R>(write: Write<R>): Promise<R> => {
    const before = shown as T & object;
    try {
      return await ifUnchanged(before, write);
    } catch (error) {
      if (!(error instanceof Outdated)) throw error;
      const { path } = observationOf(before);
      const current = await observeAgain(before);
      if (!current) throw new Error(`${path} was deleted while you were editing it. Nothing was saved.`);
      setShown(current);
      const names = differingFields(before, current).join(", ") || "it";
      throw new Error(
        `Somebody changed ${names} while you were editing ${path}. Nothing was saved. Where you both changed a field, the form shows your value, and saving again overwrites theirs.`,
      );
    }
  };
  return [shown, ifStillShown];
}
