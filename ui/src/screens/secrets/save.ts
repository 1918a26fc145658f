/** Reads what an edit starts from, and writes its result without overwriting somebody else's change. */
import { isDenied, needsChallenge } from "../../api/client";
import type { JsonObject } from "../../lib/json";
import { isEqual, mergePatchOf } from "./draft";
import { type Item, isCasConflict, patchContents, readLatest, readMetadata, writeBinary, writeContents } from "./kv";

/** What an edit started from. `blind` means that the token cannot read the data, and perhaps not the version. */
export interface Base {
  data: JsonObject;
  version: number | undefined;
  blind?: boolean;
}

export type Method = "replace" | "patch" | "binary";

export async function readBase(secret: Item): Promise<Base> {
  try {
    return await readLatest(secret);
  } catch (error) {
    if (!isDenied(error) || needsChallenge(error)) throw error;
    const metadata = secret.mount.versioned ? await readMetadata(secret).catch(() => undefined) : undefined;
    return { data: {}, version: metadata?.current_version, blind: true };
  }
}

async function writeVersion(secret: Item, base: Base, data: JsonObject, method: Method): Promise<void> {
  const patch = async () => patchContents(secret, mergePatchOf(base.data, data), base.version);
  if (method === "patch") return patch();
  if (method === "binary") return writeBinary(secret, data, base.version);
  try {
    await writeContents(secret, data, base.version);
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
  let latest: Base;
  if (secret.mount.versioned) {
    try {
      await writeVersion(secret, base, data, method);
      return undefined;
    } catch (error) {
      if (!isCasConflict(error)) throw error;
      latest = await readBase(secret);
    }
  } else {
    // Without check-and-set, comparing first catches every change except one between these two requests.
    latest = base.blind ? base : await readBase(secret);
    if (latest.blind ? base.blind : isEqual(latest.data, base.data)) {
      await writeContents(secret, data, undefined);
      return undefined;
    }
  }
  // Equal data means that an earlier attempt succeeded, although its response was lost.
  const alreadySaved = Object.keys(data).length > 0 && isEqual(latest.data, data);
  return alreadySaved ? undefined : latest;
}
