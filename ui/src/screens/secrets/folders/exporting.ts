import { isNotFound } from "../../../api/client";
import { type FolderFormat, formatEntry, joinEntries } from "../files/folder";
import { type Item, readContents } from "../kv";
import { below, type Job, type Outcome } from "./job";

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
      const { data } = await readContents(below(folder, name), undefined, job.signal);
      entries.set(name, new Blob([formatEntry(name, data, format)]));
      return { name, status: "exported" };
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
