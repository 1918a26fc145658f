/** Compares the secrets below two folders by key. The result holds no values. */
import { detailsOf, isDenied, isNotFound, messageOf } from "../../api/client";
import { isJsonObject, type JsonObject } from "../../lib/json";
import { compare } from "./draft";
import { fullPath, type Item, isFolder, listFolder, readContents, readKeyTree } from "./kv";

const PARALLEL_SECRETS = 3;

export interface Mismatch {
  /** Relative to both folders. */
  name: string;
  /** A key, after those of the objects that contain it. Undefined if one folder lacks the whole secret. */
  keys?: string[];
  /** "added" is only in the second folder, and "removed" only in the first. */
  kind: "added" | "changed" | "removed";
  /** The folder that lacks the secret denies reading it, so a list filter may only be hiding it. */
  mayBeHidden?: boolean;
}

export interface Comparison {
  mismatches: Mismatch[];
  /** The number of secrets without a mismatch. */
  matching: number;
  /** The secrets and subfolders to which access was denied. */
  denied: string[];
  /** Secrets that nobody can read, such as one whose version is disabled, each with the reason. */
  unreadable: string[];
  /** Those of the two folders that list nothing. */
  empty: Item[];
}

const below = (folder: Item, name: string): Item => ({ ...folder, path: folder.path + name });

async function listAll(folder: Item, signal: AbortSignal): Promise<Set<string>> {
  let names: string[] = [];
  for (;;) {
    signal.throwIfAborted();
    const { keys, more } = await listFolder(folder, names.at(-1));
    names = names.concat(keys);
    if (!more) return new Set(names);
  }
}

/** Return a secret's data, with null for each value unless `values` is set. Undefined means deleted. */
async function readSecret(secret: Item, values: boolean, signal: AbortSignal): Promise<JsonObject | undefined> {
  try {
    if (values) return (await readContents(secret, undefined, signal)).data ?? undefined;
    return (await readKeyTree(secret, signal)) ?? undefined;
  } catch (error) {
    if (isNotFound(error)) return undefined;
    throw error;
  }
}

function compareKeys(first: JsonObject, second: JsonObject, above: string[] = []): Omit<Mismatch, "name">[] {
  return compare(first, second).flatMap(({ key, kind, before, after }) => {
    const keys = [...above, key];
    return isJsonObject(before) && isJsonObject(after) ? compareKeys(before, after, keys) : [{ keys, kind }];
  });
}

/** Walks folder by folder, because a recursive list would omit a denied subfolder, which would then look missing. */
export async function compareFolders(folders: [Item, Item], values: boolean, signal: AbortSignal): Promise<Comparison> {
  if (!values && folders.some(({ mount }) => !mount.versioned)) {
    throw new Error('Only KV version 2 can list keys without reading values. Select "Compare values too".');
  }
  const result: Comparison = { mismatches: [], matching: 0, denied: [], unreadable: [], empty: [] };

  /** Load `name` on the selected sides. Return undefined if a side cannot be read. */
  const loadBoth = async <T>(name: string, selected: boolean[], load: (item: Item, side: number) => Promise<T>) => {
    let skipped = false;
    const loading = folders.map(async (folder, side) => {
      try {
        return selected[side] ? await load(below(folder, name), side) : undefined;
      } catch (error) {
        if (!name || !(isDenied(error) || detailsOf(error).reason === "FAILED_PRECONDITION")) throw error;
        if (isDenied(error)) result.denied.push(fullPath(folder) + name);
        else result.unreadable.push(`${fullPath(folder)}${name}: ${messageOf(error)}`);
        skipped = true;
        return undefined;
      }
    });
    const sides = await Promise.all(loading);
    return skipped ? undefined : sides;
  };
  const compareSecret = async (name: string, listed: boolean[]) => {
    let mayBeHidden = false;
    // A list filter can omit a secret that exists, so the side that does not list it is read too.
    const read = (item: Item, side: number) =>
      readSecret(item, values, signal).catch((error) => {
        if (listed[side] || !isDenied(error)) throw error;
        mayBeHidden = true;
        return undefined;
      });
    const [first, second] = (await loadBoth(name, [true, true], read)) ?? [];
    if (first && second) {
      const differences = compareKeys(first, second);
      for (const { keys, kind } of differences) result.mismatches.push({ name, keys, kind });
      if (!differences.length) result.matching++;
    } else if (first || second) {
      result.mismatches.push({ name, kind: first ? "removed" : "added", mayBeHidden });
    }
  };
  const walk = async (prefix: string, listed: boolean[]) => {
    const sides = (await loadBoth(prefix, listed, (item) => listAll(item, signal))) ?? [];
    if (!prefix) result.empty = folders.filter((_, side) => !sides[side]?.size);
    const names = [...new Set(sides.flatMap((side) => [...(side ?? [])]))];
    const sidesWith = (name: string) => sides.map((side) => Boolean(side?.has(name)));
    const queue = names.filter((name) => !isFolder(name)).values();
    const work = async () => {
      for (const name of queue) await compareSecret(prefix + name, sidesWith(name));
    };
    await Promise.all(Array.from({ length: PARALLEL_SECRETS }, work));
    for (const name of names.filter(isFolder)) await walk(prefix + name, sidesWith(name));
  };
  await walk("", [true, true]);
  result.mismatches.sort((a, b) => a.name.localeCompare(b.name) || String(a.keys).localeCompare(String(b.keys)));
  result.denied.sort();
  return result;
}
