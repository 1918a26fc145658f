import { ApiError, api, isDenied, isNotFound } from "../../../api/client";
import type { JsonObject } from "../../../lib/json";
import { compare, isEqual } from "../draft";
import { type Item, isCasConflict, type Metadata, readContents, readMetadata, writeContents } from "../kv";
import { below, type Job, type Outcome } from "./job";

const MAX_VERSIONS_DEFAULT = 10;
const CONFLICT = "It has changed since the preview, and was not overwritten.";

interface MountConfig {
  max_versions: number;
  azure_vault?: boolean;
}

/** Read a secret. One that is missing or deleted has no data. */
async function readStored(job: Job, secret: Item): Promise<{ data?: JsonObject; version: number }> {
  try {
    return await readContents(secret, undefined, job.signal);
  } catch (error) {
    if (!isNotFound(error)) throw error;
    const deleted = (error as ApiError).body?.data as { metadata?: { version?: number } } | undefined;
    return { version: deleted?.metadata?.version ?? 0 };
  }
}

const unlessDenied = (error: unknown): undefined => {
  if (!isDenied(error)) throw error;
};

/** Return the versions whose data the next write removes. In Vault mode, the mount's limit can keep some of them. */
function droppedVersions({ versions, current_version }: Metadata, kept: number): number[] {
  const newest = versions.at(-1)?.version ?? 0;
  const isLabeled = (stages: string[]) => stages.some((stage) => stage !== "AWSCURRENT" && stage !== "AWSPREVIOUS");
  return versions
    .filter(({ version, destroyed, stages }) => version <= newest + 1 - kept && !destroyed && !isLabeled(stages))
    .map(({ version }) => version)
    .filter((version) => version !== current_version || version === newest);
}

async function describeDropped(job: Job, secret: Item, config: MountConfig | undefined): Promise<string | undefined> {
  if (config?.azure_vault) return undefined;
  const metadata = await readMetadata(secret, job.signal).catch(unlessDenied);
  if (!metadata) return "Old versions may be dropped: you cannot read the secret's metadata.";
  const kept = metadata.max_versions || (config && (config.max_versions || MAX_VERSIONS_DEFAULT));
  if (!kept) return `Old versions may be dropped: you cannot read ${secret.mount.path}config.`;
  const dropped = droppedVersions(metadata, kept);
  return dropped.length ? `Drops version${dropped.length > 1 ? "s" : ""} ${dropped.join(", ")}.` : undefined;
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
function writerOf(secret: Item, data: JsonObject, expected: { data?: JsonObject; version: number }, status: string) {
  const { versioned } = secret.mount;
  return async (job: Job): Promise<string> => {
    // Check-and-set misses a deletion and a recreated secret, and a mount without versions has none.
    const before = versioned && !expected.version ? expected : await readStored(job, secret);
    if (isEqual(before.data, data)) return "unchanged";
    if (!isEqual(before.data, expected.data)) throw new ApiError(409, CONFLICT);
    try {
      await writeContents(secret, data, versioned ? expected.version : undefined, job.signal);
      return status;
    } catch (error) {
      if (!isCasConflict(error)) throw error;
    }
    if (isEqual((await readStored(job, secret)).data, data)) return "unchanged";
    throw new ApiError(409, CONFLICT);
  };
}

/** Compare a document's secrets with the stored ones. `overwrite` applies to a mount without versions. */
export async function planImport(
  job: Job,
  folder: Item,
  secrets: [name: string, data: JsonObject][],
  overwrite: boolean,
): Promise<Outcome[]> {
  const { versioned, path } = folder.mount;
  const config = versioned
    ? await api.read<MountConfig>(`${path}config`, { signal: job.signal }).catch(unlessDenied)
    : undefined;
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
        warning: stored.version ? await describeDropped(job, secret, config) : lost,
        change: writerOf(secret, data, stored, stored.data ? "updated" : "created"),
      };
    },
  );
}
