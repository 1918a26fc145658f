import { api, isDenied, isNotFound } from "../../../api/client";
import type { JsonObject } from "../../../lib/json";
import { type FolderFormat, formatEntry, joinEntries } from "../files/folder";
import { apiPath, type Item, readContents } from "../kv";
import { below, type Job, type Outcome } from "./job";

const UNWRAPPED = "After an import, AWS and Azure clients would get its only value, not its JSON. Copy it instead.";

/** Return whether a secret is JSON text that looks like the wrapper of a string or a file, as `{"value": "x"}` does. */
async function resemblesWrapper({ signal }: Job, secret: Item, data: JsonObject, version: number): Promise<boolean> {
  const value = data.value ?? data.value_base64;
  if (!secret.mount.versioned || Object.keys(data).length !== 1 || typeof value !== "string") return false;
  try {
    const options = { query: { details: true }, signal };
    const stored = await api.read<{ text?: string; metadata: { version: number } }>(apiPath(secret, "data"), options);
    return stored.metadata.version === version && stored.text !== undefined && stored.text !== value;
  } catch (error) {
    if (isDenied(error) || isNotFound(error)) return false;
    throw error;
  }
}

/** Return a folder's document, unless it would be empty. Each value leaves the page's memory as soon as it is read. */
export async function exportFolder(
  job: Job,
  folder: Item,
  format: FolderFormat,
): Promise<{ file?: Blob; outcomes: Outcome[] }> {
  const { names, failures } = await job.list(folder);
  const entries = new Map<string, Blob>();
  const read = async ({ name }: { name: string }): Promise<Outcome> => {
    try {
      const secret = below(folder, name);
      const { data, version } = await readContents(secret, undefined, job.signal);
      const warning = (await resemblesWrapper(job, secret, data, version)) ? UNWRAPPED : undefined;
      entries.set(name, new Blob([formatEntry(name, data, format)]));
      return { name, status: "exported", warning };
    } catch (error) {
      if (!isNotFound(error)) throw error;
      return { name, status: "skipped", note: "It is deleted, or has no version." };
    }
  };
  const outcomes = await job.plan(
    names.map((name) => ({ name })),
    read,
  );
  const parts = names.flatMap((name) => entries.get(name) ?? []);
  return { file: parts.length ? new Blob(joinEntries(parts, format)) : undefined, outcomes: failures.concat(outcomes) };
}
