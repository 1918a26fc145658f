/**
 * Chooses the request that soft-deletes each secret of a folder. The command's soft_deletion.py does the same.
 *
 * Only delete/ can name the previewed version, but it bypasses the rules on data/. A secret is protected, and must not
 * be sent there, if the token has `delete` on the data/ path of a folder above it, but not on its own.
 */
import { ApiError, api, isDenied, needsChallenge } from "../../../api/client";
import { apiPath, type Item } from "../kv";
import type { Job } from "./job";

const PATHS_PER_REQUEST = 1000;

const isRefused = (error: unknown): boolean =>
  needsChallenge(error) || (error instanceof ApiError && [400, 403, 404].includes(error.status));

/** Return the data/ path of each folder above a secret, from the nearest to the mount's root. */
function parentsOf({ mount, path }: Item): string[] {
  const segments = [`${mount.path}data`, ...path.split("/").slice(0, -1)];
  return segments.map((_, index) => `${segments.slice(0, index + 1).join("/")}/`).reverse();
}

export class SoftDeletion {
  /** Whether the token has `delete` on a data/ path, where that is known. A folder's path ends in a slash. */
  private readonly mayDelete = new Map<string, boolean>();

  async readCapabilities({ signal }: Job, secrets: Item[]): Promise<void> {
    const all = [...new Set(secrets.flatMap((secret) => [apiPath(secret, "data"), ...parentsOf(secret)]))];
    try {
      for (let start = 0; start < all.length; start += PATHS_PER_REQUEST) {
        const paths = all.slice(start, start + PATHS_PER_REQUEST);
        const response = await api.write<Record<string, string[]>>("sys/capabilities-self", { paths }, { signal });
        for (const path of paths) {
          const granted = response[path];
          if (granted) this.mayDelete.set(path, granted.includes("delete") || granted.includes("root"));
        }
      }
    } catch (error) {
      if (!isRefused(error)) throw error; // the token may lack the default policy
    }
  }

  /** Return whether a secret is known to be protected. */
  isProtected(secret: Item): boolean {
    const own = this.mayDelete.get(apiPath(secret, "data"));
    return own === false && parentsOf(secret).some((parent) => this.mayDelete.get(parent));
  }

  /** Delete the previewed version or, if the secret may be protected, let the server decide on data/. */
  async delete(job: Job, secret: Item, version: number): Promise<void> {
    const { signal } = job;
    if (!(await this.mayBeProtected(job, secret))) {
      try {
        await api.write(apiPath(secret, "delete"), { versions: [version] }, { signal });
        return;
      } catch (error) {
        // A policy may grant only the deletion of the current version.
        if (!isDenied(error) || needsChallenge(error)) throw error;
      }
    }
    await api.delete(apiPath(secret, "data"), { signal });
  }

  private async mayBeProtected(job: Job, secret: Item): Promise<boolean> {
    if (this.mayDelete.get(apiPath(secret, "data"))) return false;
    for (const parent of parentsOf(secret)) {
      if (!this.mayDelete.has(parent)) this.mayDelete.set(parent, await tryDeletion(job, parent));
      if (this.mayDelete.get(parent)) return true;
    }
    return false;
  }
}

/** Return whether the token may delete below a folder, by deleting a name that does not exist. That changes nothing. */
async function tryDeletion({ signal }: Job, parent: string): Promise<boolean> {
  const suffix = crypto.getRandomValues(new Uint32Array(4)).join("-");
  try {
    await api.delete(`${parent}permission-check-${suffix}`, { signal });
    return true;
  } catch (error) {
    if (!isRefused(error)) throw error;
    return !isDenied(error) || needsChallenge(error);
  }
}
