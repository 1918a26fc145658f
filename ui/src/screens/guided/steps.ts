/** Probes and steps that several tasks share. */
import { api, isDenied, isNotFound } from "../../api/client";
import type { JsonObject } from "../../lib/json";
import { KINDS, type MountKind } from "../mounts/mounts";
import { CREATE_OR_UPDATE, type Need, type Probe, type Step } from "./plan";

/** The other reserved paths are in the mount table. */
const RESERVED_PATHS = ["auth/", "audit/"];

export function ignoreNotFound(error: unknown): undefined {
  if (!isNotFound(error)) throw error;
}

/** A probe that reads a path. `adapt` returns undefined for a response that has only defaults. */
export function readProbe(path: string, adapt = (data: JsonObject): JsonObject | undefined => data): Probe {
  return { needs: [[path, "read"]], find: () => api.read(path).then((data) => data && adapt(data), ignoreNotFound) };
}

/** Throw if the server would reject a new mount, which it would do only after the earlier steps have been applied. */
async function requireAvailable(kind: MountKind, path: string, mounted: string[]): Promise<void> {
  const taken = mounted.map((other) => ({ other, noun: KINDS[kind].noun as string }));
  if (kind === "secret") {
    const children = await api
      .read<{ keys?: string[] }>("sys/internal/ui/namespaces")
      .catch((error) => (isDenied(error) ? undefined : ignoreNotFound(error)));
    taken.push(
      ...RESERVED_PATHS.map((other) => ({ other, noun: "reserved path" })),
      ...(children?.keys ?? []).filter(Boolean).map((other) => ({ other, noun: "namespace" })),
    );
  }
  const found = taken.find(({ other }) => `${path}/`.startsWith(other) || other.startsWith(`${path}/`));
  if (found)
    throw new Error(`The path ${path}/ overlaps the ${found.noun} ${found.other}. Choose another name or path.`);
}

/** Reads the table, because reading a missing mount fails with the same status as an invalid request. */
function mountProbe(kind: MountKind, path: string): Probe {
  return {
    needs: [[KINDS[kind].sys, "read"]],
    async find() {
      const table = await api.read<Record<string, JsonObject>>(KINDS[kind].sys);
      const mount = table[`${path}/`];
      if (!mount) await requireAvailable(kind, path, Object.keys(table));
      return mount;
    },
  };
}

export type MountBody = {
  type: string;
  description?: string;
  options?: { version: string };
  config?: { max_lease_ttl: number };
};

export function engineStep(id: string, title: string, path: string, body: MountBody): Step {
  const { config, ...rest } = body;
  return {
    id,
    title,
    path: `sys/mounts/${path}`,
    body,
    capabilities: CREATE_OR_UPDATE,
    probe: mountProbe("secret", path),
    terraform: { type: "vault_mount", arguments: { path, ...rest, max_lease_ttl_seconds: config?.max_lease_ttl } },
  };
}

export function authMethodStep(path: string, type: string): Step {
  return {
    id: "auth",
    title: "Enable the auth method",
    path: `sys/auth/${path}`,
    body: { type },
    capabilities: [...CREATE_OR_UPDATE, "sudo"],
    probe: mountProbe("auth", path),
    terraform: { type: "vault_auth_backend", arguments: { path, type } },
  };
}

/** Return a path for use in a policy. Throws if it would match other paths, because policies have no escapes. */
export function literalPath(path: string): string {
  if (/[*+{}]/.test(path)) {
    throw new Error(`A policy would read *, + and braces in ${path} as a pattern. Choose a path without them.`);
  }
  return path;
}

export function formatPolicy(rules: Need[]): string {
  const quote = (text: string) => JSON.stringify(text);
  return rules
    .map(([path, ...granted]) => `path ${quote(path)} {\n  capabilities = [${granted.map(quote).join(", ")}]\n}\n`)
    .join("\n");
}

export function policyStep(name: string, rules: Need[]): Step {
  const policy = formatPolicy(rules);
  return {
    id: "policy",
    title: "Write the policy",
    path: `sys/policies/acl/${name}`,
    body: { policy },
    capabilities: CREATE_OR_UPDATE,
    terraform: { type: "vault_policy", arguments: { name, policy } },
  };
}
