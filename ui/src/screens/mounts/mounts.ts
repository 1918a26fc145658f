import { api } from "../../api/client";
import { type QueryState, useQuery } from "../../api/query";

export type MountKind = "secret" | "auth";

export interface Mount {
  /** Without a trailing slash, and without "auth/". */
  name: string;
  type: string;
  /** The plug-in, if the mount was enabled with another name for it. */
  engine?: string;
  description: string;
  accessor: string;
  local: boolean;
  options: Record<string, string> | null;
}

export const KINDS = {
  secret: { title: "Secrets engines", noun: "secrets engine", screen: "/engines", sys: "sys/mounts", prefix: "" },
  auth: { title: "Auth methods", noun: "auth method", screen: "/auth-methods", sys: "sys/auth", prefix: "auth/" },
} as const;

/** Types that every namespace has, and that cannot be disabled. */
export const isBuiltIn = ({ type }: Mount): boolean => /^(ns_)?(system|identity|cubbyhole|token)$/.test(type);

/** Load the mounts that the token's policies reach. Unlike `sys/mounts`, this needs only the default policy. */
export function useMounts(kind: MountKind): QueryState<Mount[]> {
  return useQuery(
    async (signal) => {
      const mounts = await api.read<Record<MountKind, Record<string, Mount>>>("sys/internal/ui/mounts", { signal });
      return Object.entries(mounts[kind]).map(([path, mount]) => ({
        ...mount,
        type: mount.engine ?? mount.type,
        name: path.replace(/\/$/, ""),
      }));
    },
    [kind],
  );
}
