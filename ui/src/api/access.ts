/** What the token's policies mention. This only selects what to offer; the server authorizes every request. */
import { currentNamespace } from "../app/router";
import { session } from "../app/session";
import { api } from "./client";
import { type Capability, useCapabilities, useQuery } from "./query";

export interface Grant {
  /** Relative to the selected namespace. A glob lacks its final `*`, and may have `+` segments. */
  path: string;
  glob: boolean;
  /** The pattern has a `+` segment. The server then reports it as a glob, whether or not it ends in `*`. */
  mayBeExact?: boolean;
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
    Object.entries(rules ?? {}).flatMap(([pattern, { capabilities }]): Grant[] => {
      const path = fillWildcards(pattern, namespace);
      if (capabilities.includes("deny")) return [];
      const mayBeExact = pattern.split("/").includes("+");
      if (path.startsWith(namespace)) return [{ path: path.slice(namespace.length), glob, mayBeExact, capabilities }];
      return glob && namespace.startsWith(path) ? [{ path: "", glob, capabilities }] : [];
    });
  return [...select(acl.exact_paths, false), ...select(acl.glob_paths, true)];
}

/** Replace each `+` segment of a pattern with the segment that a path has in its place, if any. */
function fillWildcards(pattern: string, path: string): string {
  const segments = path.split("/");
  return pattern
    .split("/")
    .map((segment, index) => (segment === "+" && segments[index]) || segment)
    .join("/");
}

/** Return the grants as they apply under a prefix. Each path ends before the first `+` that the prefix leaves open. */
export function resolveGrants(grants: Grant[], prefix: string): Grant[] {
  return grants.map((grant) => ({
    ...grant,
    path: fillWildcards(grant.path, prefix).replace(/(^|\/)\+(\/.*)?$/, "$1"),
  }));
}

export function grantsAnythingUnder(grants: Grant[], prefix: string): boolean {
  return resolveGrants(grants, prefix).some(
    ({ path, glob }) => `${path}/`.startsWith(prefix) || (glob && prefix.startsWith(path)),
  );
}

/** Return the names that the grants spell out for the capture of a path, such as `pki/issue/{role}`. */
export function grantedNames(grants: Grant[], template: string): string[] {
  const [prefix = "", suffix = ""] = template.split(/\{\w+\}/);
  const names = resolveGrants(grants, prefix)
    .filter(({ path, glob, mayBeExact }) => (!glob || mayBeExact) && path.startsWith(prefix) && path.endsWith(suffix))
    .map(({ path }) => path.slice(prefix.length, path.length - suffix.length));
  return [...new Set(names)].filter((name) => name && !name.includes("/")).sort();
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
