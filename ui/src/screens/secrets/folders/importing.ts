import { ApiError, isDenied, isNotFound, type Options } from "../../../api/client";
import { ifAbsent, ifUnchanged, Outdated } from "../../../api/shown";
import type { JsonObject } from "../../../lib/json";
import { compare, isEqual } from "../draft";
import { apiPath, type Item, isCasConflict, readContents, readMetadata, writeContents } from "../kv";
import { describeDropped, type MountConfig, readMountConfig } from "../pruning";
import { below, type Job, type Outcome } from "./job";

const CONFLICT = "It has changed since the preview, and was not overwritten.";

interface Stored {
  data?: JsonObject;
  version: number;
  shown?: object;
}

/** Read a secret. One that is missing or deleted has no data. */
async function readStored(job: Job, secret: Item): Promise<Stored> {
  try {
    return await readContents(secret, undefined, job.signal);
  } catch (error) {
    if (!isNotFound(error)) throw error;
    const deleted = (error as ApiError).body?.data as { metadata?: { version?: number } } | undefined;
    return { version: deleted?.metadata?.version ?? 0 };
  }
}

async function warnOfDropped(job: Job, secret: Item, config: MountConfig | undefined): Promise<string | undefined> {
  if (config?.azure_vault) return undefined;
  try {
    return describeDropped(await readMetadata(secret, job.signal), config);
  } catch (error) {
    if (!isDenied(error)) throw error;
    return "Old versions may be dropped: you cannot read the secret's metadata.";
  }
}

function describeKeys(older: JsonObject, newer: JsonObject): string {
  const differences = compare(older, newer);
  const verbs = { added: "Adds", changed: "Changes", removed: "Removes" };
  return Object.entries(verbs)
    .flatMap(([kind, verb]) => {
      const keys = differences.filter((difference) => difference.kind === kind).map(({ key }) => JSON.stringify(key));
      return keys.length ? `${verb} ${keys.join(", ")}.` : [];
    })
    .join(" ");
}

/** Return a write that fails if the secret no longer has the previewed version and data. */
function writerOf(secret: Item, data: JsonObject, expected: Stored, status: string) {
  const { versioned } = secret.mount;
  return async (job: Job): Promise<string> => {
    const write = (options: Options) =>
      writeContents(secret, data, versioned ? expected.version : undefined, { ...options, signal: job.signal });
    try {
      if (expected.shown) await ifUnchanged(expected.shown, write);
      else await (versioned && !expected.version ? write({}) : ifStillMissing(job, secret, write));
      return status;
    } catch (error) {
      if (!(error instanceof Outdated || isCasConflict(error))) throw error;
    }
    if (isEqual((await readStored(job, secret)).data, data)) return "unchanged";
    throw new ApiError(409, CONFLICT);
  };
}

/** A deleted version's secret exists for `ifAbsent`, and `cas` misses an undeletion. */
async function ifStillMissing(job: Job, secret: Item, write: (options: Options) => Promise<void>): Promise<void> {
  const path = apiPath(secret, "data");
  if (!secret.mount.versioned) return ifAbsent(path, write);
  if ((await readStored(job, secret)).data) throw new Outdated("exists", path);
  return write({});
}

/** Compare a document's secrets with the stored ones. `overwrite` applies to a mount without versions. */
export async function planImport(
  job: Job,
  folder: Item,
  secrets: [name: string, data: JsonObject][],
  overwrite: boolean,
): Promise<Outcome[]> {
  const { versioned } = folder.mount;
  const config = versioned ? await readMountConfig(folder.mount, job.signal) : undefined;
  return job.plan(
    secrets.map(([name, data]) => ({ name, data })),
    async ({ name, data }) => {
      const secret = below(folder, name);
      const stored = await readStored(job, secret);
      if (isEqual(stored.data, data)) return { name, status: "unchanged" };
      const note = describeKeys(stored.data ?? {}, data);
      if (stored.data && !versioned && !overwrite) {
        return { name, status: "skipped", failed: true, note: "It has other values, and overwriting is not selected." };
      }
      const lost = !versioned && stored.data ? "The old values are lost." : undefined;
      return {
        name,
        status: stored.data ? "update" : "create",
        note,
        warning: stored.version ? await warnOfDropped(job, secret, config) : lost,
        change: writerOf(secret, data, stored, stored.data ? "updated" : "created"),
      };
    },
  );
}
