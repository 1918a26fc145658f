import { api, isDenied, isNotFound } from "../../api/client";
import { useQuery } from "../../api/query";
import { session } from "../../app/session";
import type { JsonObject } from "../../lib/json";
import { withName } from "../../lib/names";

export type IdentityKind = "entity" | "group";

export const KINDS = {
  entity: {
    title: "Entities",
    screen: "/identity/entities",
    purpose: "An entity is one person or application, with an alias for each way that it logs in.",
    fields: ["policies", "metadata", "disabled"],
  },
  group: {
    title: "Groups",
    screen: "/identity/groups",
    purpose: "A group gives its policies to its member entities and groups.",
    fields: ["policies", "metadata"],
  },
} as const;

export type Alias = { id: string; name: string; mount_path: string; mount_type: string };

export type Summary = {
  id: string;
  name: string;
  readable_name?: string;
  removed?: boolean;
  aliases?: Alias[];
  alias?: Alias;
};

/** An entity or a group. */
export type Principal = JsonObject &
  Summary & {
    policies: string[];
    metadata: Record<string, string> | null;
    creation_time: string;
    last_update_time: string;
    disabled?: boolean;
    type?: "internal" | "external";
  } & Partial<Record<"group_ids" | "parent_group_ids" | "member_entity_ids" | "member_group_ids", string[] | null>>;

export const labelOf = ({ name, readable_name }: Summary) => withName(name, readable_name);

export const aliasesOf = ({ aliases, alias }: Summary) => aliases ?? (alias?.id ? [alias] : []);

export const PAGE_SIZE = 2000;
const DIRECTORY_MAX = 10 * PAGE_SIZE;

export async function listPage(kind: IdentityKind, after?: string, signal?: AbortSignal): Promise<Summary[]> {
  const { keys, key_info = {} } = await api.list<Summary>(`identity/${kind}/id`, {
    query: { limit: PAGE_SIZE, after },
    signal,
  });
  return keys.map((id) => ({ name: id, ...key_info[id], id }));
}

/** Return the entities or groups of the namespace, up to a limit that a browser can search. */
export async function listDirectory(kind: IdentityKind, signal?: AbortSignal): Promise<Summary[]> {
  const all: Summary[] = [];
  let page: Summary[];
  do {
    page = await listPage(kind, all.at(-1)?.id, signal);
    all.push(...page);
  } while (page.length >= PAGE_SIZE && all.length < DIRECTORY_MAX);
  return all;
}

/** Load `listDirectory` once it is `needed`. It is empty if the token may not list, or each request costs it a use. */
export function useDirectory(kind: IdentityKind, needed: boolean, version?: unknown): Summary[] {
  const load = async (signal: AbortSignal) =>
    needed && !session.value?.limitedUses ? listDirectory(kind, signal) : [];
  return useQuery(load, [kind, needed, version]).data ?? [];
}

/** The names that an operator or an auth method assigned. People can often choose their readable name themselves. */
const assignedNamesOf = (one: Summary) => [one.id, one.name, labelOf(one), ...aliasesOf(one).map(({ name }) => name)];

export const namesOf = (one: Summary) => [...assignedNamesOf(one), one.readable_name ?? ""];

const includesName = (names: string[], typed: string) =>
  names.some((name) => name && name.toLowerCase() === typed.toLowerCase());

export const isCalled = (one: Summary, typed: string) => includesName(namesOf(one), typed);

/** Return the one entity or group that a typed name means. Throws unless that is certain, because access depends on it. */
export async function findPrincipal(kind: IdentityKind, typed: string): Promise<Summary> {
  const all = await listDirectory(kind).catch((error) => {
    if (isDenied(error)) return [];
    throw error;
  });
  const byId = all.find(({ id }) => id === typed); // anyone may claim another's ID as their name
  const [match, ...others] = byId ? [byId] : all.filter((one) => isCalled(one, typed));
  if (others.length || (match && !includesName(assignedNamesOf(match), typed))) {
    throw new Error(`Select the ${kind} that you mean.`);
  }
  if (match) return match;
  return api.read<Summary>(`identity/${kind}/name/${typed}`).catch((error) => {
    if (!isNotFound(error)) throw error;
    const advice = kind === "entity" ? " A person gets one at their first login, or through Onboard a team." : "";
    throw new Error(`No ${kind} has this name.${advice}`);
  });
}
