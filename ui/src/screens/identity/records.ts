import { api } from "../../api/client";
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

export const PAGE_SIZE = 2000;

export async function listPage(kind: IdentityKind, after?: string, signal?: AbortSignal): Promise<Summary[]> {
  const { keys, key_info = {} } = await api.list<Summary>(`identity/${kind}/id`, {
    query: { limit: PAGE_SIZE, after },
    signal,
  });
  return keys.map((id) => ({ name: id, ...key_info[id], id }));
}

export async function findId(kind: IdentityKind, name: string): Promise<string> {
  return (await api.read<Summary>(`identity/${kind}/name/${name}`)).id;
}
