import { api } from "../../../api/client";
import { formatCount, formatTime } from "../../../lib/format";
import { apiPath, type Item, readMetadata, readSummaries, type Summary } from "../kv";
import { below, type Job, type Outcome } from "./job";

const VERSIONS_PER_REQUEST = 1000;

type State = Pick<Summary, "current" | "deleted_time">;

/** List a folder, and plan each secret from its state. The state is undefined if the token may not know it. */
async function planByState(
  job: Job,
  folder: Item,
  plan: (name: string, state: State | undefined) => Outcome,
): Promise<Outcome[]> {
  const planned = new Map<string, Outcome>();
  const { names, failures } = await job.list(folder, async (parent, keys) => {
    if (!folder.mount.versioned) return;
    for (const summary of await readSummaries(below(folder, parent), keys, job.signal)) {
      planned.set(parent + summary.name, plan(parent + summary.name, summary));
    }
  });
  return failures.concat(names.map((name) => planned.get(name) ?? plan(name, undefined)));
}

function changeOf(secret: Item, action: "undelete" | "destroy", versions: number[], status: string) {
  return async ({ signal }: Job) => {
    for (let start = 0; start < versions.length; start += VERSIONS_PER_REQUEST) {
      const body = { versions: versions.slice(start, start + VERSIONS_PER_REQUEST) };
      await api.write(apiPath(secret, action), body, { signal });
    }
    return status;
  };
}

/** Plan to delete each current version or, on a mount without versions, each secret. */
export function planDelete(job: Job, folder: Item): Promise<Outcome[]> {
  return planByState(job, folder, (name, state) => {
    if (state && !state.current?.has_value) return { name, status: "skipped", note: "It has no value to delete." };
    const change = async ({ signal }: Job) => {
      await api.delete(apiPath(below(folder, name), "data"), { signal });
      return "deleted";
    };
    return { name, status: "delete", change };
  });
}

/** Plan to undelete each current version that was deleted at `since` or later. */
export function planUndelete(job: Job, folder: Item, since: Date): Promise<Outcome[]> {
  return planByState(job, folder, (name, state) => {
    if (!state) return { name, status: "denied", failed: true, note: "You cannot read when it was deleted." };
    const { current, deleted_time } = state;
    const skip = (note: string) => ({ name, status: "skipped", note });
    if (deleted_time) return skip("The whole secret is deleted. Recover it on its own page.");
    if (!current || current.has_value) return skip("It is not deleted.");
    if (current.destroyed) return skip(`Version ${current.version} is destroyed.`);
    const deleted = new Date(current.deletion_time);
    const note = `Version ${current.version} was deleted ${formatTime(deleted)}.`;
    if (deleted < since) return skip(note);
    const change = changeOf(below(folder, name), "undelete", [current.version], "undeleted");
    return { name, status: "undelete", note, change };
  });
}

/** Plan to destroy the versions that exist now. One that is written after the preview stays. */
export async function planDestroy(job: Job, folder: Item): Promise<Outcome[]> {
  const { names, failures } = await job.list(folder);
  const plan = async ({ name }: { name: string }): Promise<Outcome> => {
    const secret = below(folder, name);
    const metadata = await readMetadata(secret, job.signal);
    const versions = metadata.versions.filter(({ destroyed }) => !destroyed).map(({ version }) => version);
    if (!versions.length) return { name, status: "skipped", note: "It has no version to destroy." };
    const change = changeOf(secret, "destroy", versions, "destroyed");
    return { name, status: "destroy", note: `${formatCount(versions.length, "version")}.`, change };
  };
  const items = names.map((name) => ({ name }));
  return failures.concat(await job.plan(items, plan));
}
