/** Reads what an edit starts from, and writes its result without overwriting somebody else's change. */
import { isDenied, needsChallenge, type Options } from "../../api/client";
import { ifAbsent, ifUnchanged, isCheckable, Outdated } from "../../api/shown";
import type { JsonObject } from "../../lib/json";
import { isEqual, mergePatchOf } from "./draft";
import {
  apiPath,
  type Item,
  isCasConflict,
  patchContents,
  readLatest,
  readMetadata,
  writeBinary,
  writeContents,
} from "./kv";

/** What an edit started from. `blind` means that the token cannot read the data, and perhaps not the version. */
export interface Base {
  data: JsonObject;
  version: number | undefined;
  blind?: boolean;
  /** The read that must return the same when the edit is saved. */
  shown?: object;
  /** The secret does not exist, or its current version is deleted. */
  missing?: boolean;
}

/** A request with a signal never prompts. */
const WITHOUT_PROMPT = new AbortController().signal;

export type Method = "replace" | "patch" | "binary";

export async function readBase(secret: Item): Promise<Base> {
  try {
    const latest = await readLatest(secret);
    if (!latest.shown) return { ...latest, missing: true };
    if (!secret.mount.versioned || isCheckable(latest.shown)) return latest;
    // Reading the data again would prompt again. If the metadata is not readable either, `cas` has to do.
    return { ...latest, shown: await readMetadata(secret, WITHOUT_PROMPT).catch(() => undefined) };
  } catch (error) {
    if (!isDenied(error) || needsChallenge(error)) throw error;
    const metadata = secret.mount.versioned ? await readMetadata(secret).catch(() => undefined) : undefined;
    return { data: {}, version: metadata?.current_version, blind: true, shown: metadata };
  }
}

async function writeVersion(
  secret: Item,
  base: Base,
  data: JsonObject,
  method: Method,
  options: Options,
): Promise<void> {
  const patch = async () => patchContents(secret, mergePatchOf(base.data, data), base.version, options);
  if (method === "patch") return patch();
  if (method === "binary") return writeBinary(secret, data, base.version, options);
  try {
    await writeContents(secret, data, base.version, options);
  } catch (error) {
    // The capabilities may be unknown. With known data, a patch has the same result.
    if (!isDenied(error) || needsChallenge(error) || base.blind || !base.version) throw error;
    await patch().catch((failure) => Promise.reject(isDenied(failure) ? error : failure));
  }
}

/** Write `data` unless the secret differs from `base`. Return the newer contents in that case. */
export async function writeUnlessChanged(
  secret: Item,
  base: Base,
  data: JsonObject,
  method: Method,
): Promise<Base | undefined> {
  const { versioned } = secret.mount;
  const write = (options: Options) =>
    versioned ? writeVersion(secret, base, data, method, options) : writeContents(secret, data, undefined, options);
  try {
    if (base.shown) await ifUnchanged(base.shown, write);
    else await (versioned || base.blind ? write({}) : ifAbsent(apiPath(secret, "data"), write));
    return undefined;
  } catch (error) {
    if (!(error instanceof Outdated || isCasConflict(error))) throw error;
  }
  const latest = await readBase(secret);
  // Equal data means that an earlier attempt succeeded, although its response was lost.
  const alreadySaved = Object.keys(data).length > 0 && isEqual(latest.data, data);
  return alreadySaved ? undefined : latest;
}
