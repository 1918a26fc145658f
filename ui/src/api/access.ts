/** What the token's policies mention. This only selects what to offer; the server authorizes every request. */
import { currentNamespace } from "../app/router";
import { session } from "../app/session";
import { api } from "./client";

export interface Grant {
  /** Relative to the selected namespace. For a glob, the text before its first wildcard. */
  path: string;
  glob: boolean;
}

interface ResultantAcl {
  root: boolean;
  exact_paths?: Record<string, { capabilities: string[] }>;
  glob_paths?: Record<string, { capabilities: string[] }>;
}

const EVERYTHING: Grant[] = [{ path: "", glob: true }];

/** Return the paths on which the token has a capability. If that is unknown, return a glob for every path. */
export async function readGrants(signal: AbortSignal): Promise<Grant[]> {
  if (!session.value || session.value.limitedUses) return EVERYTHING;
  const acl = await api.read<ResultantAcl>("sys/internal/ui/resultant-acl", { signal }).catch(() => undefined);
  if (!acl || acl.root) return EVERYTHING;
  const namespace = currentNamespace() && `${currentNamespace()}/`;
  const select = (rules: ResultantAcl["exact_paths"], glob: boolean): Grant[] =>
    Object.entries(rules ?? {}).flatMap(([pattern, { capabilities }]) => {
      const path = glob ? pattern.replace(/(^|\/)\+(\/.*)?$/, "$1") : pattern;
      if (capabilities.includes("deny")) return [];
      if (path.startsWith(namespace)) return [{ path: path.slice(namespace.length), glob }];
      return glob && namespace.startsWith(path) ? EVERYTHING : [];
    });
  return [...select(acl.exact_paths, false), ...select(acl.glob_paths, true)];
}

export function grantsAnythingUnder(grants: Grant[], prefix: string): boolean {
  return grants.some(({ path, glob }) => `${path}/`.startsWith(prefix) || (glob && prefix.startsWith(path)));
}
