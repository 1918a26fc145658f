import { ApiError, api, type Options } from "../../../api/client";
import { ifUnchanged, Outdated, observe } from "../../../api/shown";
import { formatCount, formatTime } from "../../../lib/format";
import { apiPath, type Item, type Metadata, nameOf, parentOf, readSummaries, type Summary } from "../kv";
import { below, type Job, type Outcome } from "./job";
import { SoftDeletion } from "./softDeletion";

const VERSIONS_PER_REQUEST = 1000;

const CHANGED = "It has changed since the preview, and was left as it is.";

type State = Pick<Summary, "id" | "current" | "deleted_time">;

/** Throw unless a secret still has its previewed state. */
async function requireState({ signal }: Job, secret: Item, previewed: State): Promise<void> {
  const [latest] = await readSummaries({ ...secret, path: parentOf(secret.path) }, [nameOf(secret.path)], signal);
  const describe = ({ id, current }: State) => [id, current?.version, current?.deletion_time].join();
  if (!latest || describe(latest) !== describe(previewed)) throw new ApiError(409, CHANGED);
}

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

/** Plan to delete each current version or, on a mount without versions, each secret. */
export async function planDelete(job: Job, folder: Item): Promise<Outcome[]> {
  const deletion = new SoftDeletion();
  const outcomes = await planByState(job, folder, (name, state) => {
    if (state && !state.current?.has_value) return { name, status: "skipped", note: "It has no value to delete." };
    if (!state && folder.mount.versioned) {
      return { name, status: "denied", failed: true, note: "You cannot read its metadata." };
    }
    const secret = below(folder, name);
    const change = async (job: Job) => {
      if (state?.current) {
        await requireState(job, secret, state);
        await deletion.delete(job, secret, state.current.version);
      } else await api.delete(apiPath(secret, "data"), { signal: job.signal });
      return "deleted";
    };
    return { name, status: "delete", change };
  });
  if (!folder.mount.versioned) return outcomes;
  const secrets = outcomes.filter(({ change }) => change).map(({ name }) => below(folder, name));
  await deletion.readCapabilities(job, secrets);
  return outcomes.map((outcome) => {
    const secret = below(folder, outcome.name);
    if (!outcome.change || !deletion.isProtected(secret)) return outcome;
    const note = `Your policies withhold delete on ${apiPath(secret, "data")}.`;
    return { name: outcome.name, status: "denied", failed: true, note };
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
    const secret = below(folder, name);
    const change = async (job: Job) => {
      await requireState(job, secret, state);
      await api.write(apiPath(secret, "undelete"), { versions: [current.version] }, { signal: job.signal });
      return "undeleted";
    };
    return { name, status: "undelete", note, change };
  });
}

/** Plan to destroy the versions that exist now. One that is written after the preview stays. */
export async function planDestroy(job: Job, folder: Item): Promise<Outcome[]> {
  const { names, failures } = await job.list(folder);
  const plan = async ({ name }: { name: string }): Promise<Outcome> => {
    const secret = below(folder, name);
    const read = { fields: ["id"], query: { details: true }, signal: job.signal };
    const metadata = await observe<Metadata>(apiPath(secret, "metadata"), read);
    const versions = metadata.versions.filter(({ destroyed }) => !destroyed).map(({ version }) => version);
    if (!versions.length) return { name, status: "skipped", note: "It has no version to destroy." };
    const change = async ({ signal }: Job) => {
      for (let start = 0; start < versions.length; start += VERSIONS_PER_REQUEST) {
        const body = { versions: versions.slice(start, start + VERSIONS_PER_REQUEST) };
        const destroy = (options: Options) => api.write(apiPath(secret, "destroy"), body, { ...options, signal });
        await ifUnchanged(metadata, destroy).catch((error) => {
          throw error instanceof Outdated ? new ApiError(409, CHANGED) : error;
        });
      }
      return "destroyed";
    };
    return { name, status: "destroy", note: `${formatCount(versions.length, "version")}.`, change };
  };
  const items = names.map((name) => ({ name }));
  return failures.concat(await job.plan(items, plan));
}
