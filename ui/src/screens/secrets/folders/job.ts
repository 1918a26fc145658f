/** Runs a request for each secret of a folder, a few at a time, and records what happened to each. */
import { ApiError, api, detailsOf, isDenied, messageOf, needsChallenge } from "../../../api/client";
import { currentNamespace } from "../../../app/router";
import { session } from "../../../app/session";
import { compareNames } from "../files/folder";
import { apiPath, type Item, isFolder } from "../kv";

const CONCURRENCY = 4;
const LIST_LIMIT = 1000;

/** What will happen, or has happened, to a secret or an unlistable folder. `name` is relative to the job's folder. */
export interface Outcome {
  name: string;
  /** A verb if there is a `change`, and otherwise a state such as "unchanged". */
  status: string;
  /** Whether it makes the result incomplete. */
  failed?: boolean;
  note?: string;
  /** The loss that the change causes, or what an export does not keep. */
  warning?: string;
  /** Makes the previewed change, and returns the new status. */
  change?: (job: Job) => Promise<string>;
}

export interface Progress {
  label: string;
  done: number;
  /** Undefined while the folder is being listed. */
  total?: number;
}

export const below = (folder: Item, name: string): Item => ({ ...folder, path: folder.path + name });

/** Return whether an error would repeat for every other secret. */
function endsJob(error: unknown): boolean {
  if (detailsOf(error).reason === "UNAUTHENTICATED") return true;
  return error instanceof ApiError && [0, 502, 503, 504].includes(error.status);
}

export function failureOf(name: string, error: unknown): Outcome {
  if (!isDenied(error)) return { name, status: "failed", failed: true, note: messageOf(error) };
  const { capability, path } = error as ApiError;
  const note = needsChallenge(error)
    ? "It needs an MFA code or an approval. Open it on its own."
    : `The request to ${capability} ${path} was denied.`;
  return { name, status: "denied", failed: true, note };
}

export class Job {
  /** Keeps requests from prompting for each secret. It never aborts, so the result of a sent write is known. */
  readonly signal = new AbortController().signal;
  /** Whether a policy's list filter may have hidden names from the job. */
  metListFilter = false;
  private readonly namespace = currentNamespace();
  private readonly token = session.value?.token;
  private ending?: Error;

  constructor(private readonly onProgress: (progress: Progress) => void) {}

  stop(): void {
    this.ending ??= new Error("Stopped before the end.");
  }

  private check(): void {
    if (this.namespace !== currentNamespace() || this.token !== session.value?.token) this.stop();
    if (this.ending) throw this.ending;
  }

  /**
   * Return the paths of a folder's secrets at any depth, sorted, and the folders that could not be listed.
   * A recursive list would omit those folders silently. `onPage` receives the secrets of each listed page.
   */
  async list(
    folder: Item,
    onPage?: (parent: string, names: string[]) => Promise<void>,
  ): Promise<{ names: string[]; failures: Outcome[] }> {
    const names: string[] = [];
    const failures: Outcome[] = [];
    let parents = [""];
    while (parents.length) {
      const children: string[] = [];
      await this.each(parents, async (parent) => {
        try {
          for await (const keys of this.pages(below(folder, parent))) {
            const secrets = keys.filter((key) => !isFolder(key));
            children.push(...keys.filter(isFolder).map((key) => parent + key));
            await onPage?.(parent, secrets);
            names.push(...secrets.map((key) => parent + key));
            this.onProgress({ label: "Listing", done: names.length });
          }
        } catch (error) {
          if (!parent || endsJob(error)) throw error;
          failures.push(failureOf(parent, error));
        }
      });
      parents = children;
    }
    return { names: names.sort(compareNames), failures };
  }

  private async *pages(folder: Item): AsyncGenerator<string[]> {
    let after: string | undefined = "";
    while (after !== undefined) {
      this.check();
      const query: { limit: number; after: string; more: true } = { limit: LIST_LIMIT, after, more: true };
      const page = await api.list(apiPath(folder, "metadata"), { query, signal: this.signal });
      const { keys } = page;
      this.metListFilter ||= "has_list_filter" in page;
      yield keys;
      after = keys[LIST_LIMIT - 1];
    }
  }

  /** Run `step` for each item, and pass its outcome or its failure to `record`. Throws if the job ends early. */
  async run<T extends { name: string }>(
    label: string,
    items: T[],
    step: (item: T) => Promise<Outcome>,
    record: (outcome: Outcome, index: number) => void,
  ): Promise<void> {
    let done = 0;
    await this.each(items, async (item, index) => {
      try {
        record(await step(item), index);
      } catch (error) {
        record(failureOf(item.name, error), index);
        if (endsJob(error)) throw error;
      }
      this.onProgress({ label, done: ++done, total: items.length });
    });
  }

  /** The same, for a preview: return the outcomes in the order of `items`. */
  async plan<T extends { name: string }>(items: T[], step: (item: T) => Promise<Outcome>): Promise<Outcome[]> {
    const outcomes = new Array<Outcome>(items.length);
    await this.run("Checking", items, step, (outcome, index) => {
      outcomes[index] = outcome;
    });
    return outcomes;
  }

  /** After an error, this starts no further step, and waits for those that are running. */
  private async each<T>(items: T[], step: (item: T, index: number) => Promise<void>): Promise<void> {
    const queue = items.entries();
    const work = async () => {
      try {
        for (const [index, item] of queue) {
          this.check();
          await step(item, index);
        }
      } catch (error) {
        this.ending ??= error as Error;
      }
    };
    await Promise.all(Array.from({ length: CONCURRENCY }, work));
    this.check();
  }
}
