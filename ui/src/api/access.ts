/** What the token's policies mention. This only selects what to offer; the server authorizes every request. */
import { currentNamespace } from "../app/router";
import { session } from "../app/session";
import { api } from "./client";
import { type Capability, useCapabilities, useQuery } from "./query";

export interface Grant {
  /** Relative to the selected namespace. For a glob, the text before its first wildcard. */
  path: string;
  glob: boolean;
  /** Undefined if every capability may be granted. */
  capabilities?: string[];
}

/** The capabilities that an action needs: one of each inner list. */
export type Needs = Capability[][];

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
      if (path.startsWith(namespace)) return [{ path: path.slice(namespace.length), glob, capabilities }];
      return glob && namespace.startsWith(path) ? [{ path: "", glob, capabilities }] : [];
    });
  return [...select(acl.exact_paths, false), ...select(acl.glob_paths, true)];
}

export function grantsAnythingUnder(grants: Grant[], prefix: string): boolean {
  return grants.some(({ path, glob }) => `${path}/`.startsWith(prefix) || (glob && prefix.startsWith(path)));
}

/** Return a function that tells whether a rule under a prefix grants what an action needs. It is true while unknown. */
export function useGrantedUnder(): (prefix: string, needs: Needs) => boolean {
  const grants = useQuery(readGrants, []).data ?? EVERYTHING;
  return (prefix, needs) => {
    const suffices = ({ capabilities }: Grant) =>
      !capabilities || needs.every((anyOf) => anyOf.some((one) => capabilities.includes(one)));
    return needs.length === 0 || grantsAnythingUnder(grants.filter(suffices), prefix);
  };
}

/** The same for one path. */
export function useAllows(path: string, namespace?: string): (needs: Needs) => boolean {
  const can = useCapabilities([path], namespace);
  return (needs) => needs.every((anyOf) => can(path, ...anyOf));
}
