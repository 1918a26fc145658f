/** Loads the state of the cluster. The part that needs no token also works on a sealed or partitioned node. */
import { useState } from "preact/hooks";
import { api, isDenied, request } from "../../api/client";
import { type QueryState, useQuery } from "../../api/query";
import { useSession } from "../../app/session";

export interface NodeStatus {
  node_id: string;
  cluster_name: string;
  version: string;
  initialized: boolean;
  sealed: boolean;
  t: number;
  n: number;
  progress: number;
  role: string;
  leader_id: string;
  quorum_contact_age_ms: number;
  seal_in_ms: number | null;
  last_seal_reason: string;
  last_seal_time: string | null;
  next_step: string;
  ready: boolean;
  reason: string;
  replication_dr_mode: string;
  replication_performance_mode: string;
  peers: { node_id: string; voter: boolean; connected: boolean }[];
  seal_providers: { name: string; type: string; health: string; last_success: string | null }[];
}

interface HaNode {
  hostname: string;
  api_address: string;
  sealed?: boolean | null;
  version?: string;
}

interface RaftConfiguration {
  term: number;
  commit_index: number;
  config: {
    servers: {
      node_id: string;
      connected: boolean;
      match_index: number;
      last_contact_ms: number;
      impairments?: string[];
    }[];
  };
}

interface AutopilotState {
  failure_tolerance: number;
  servers: Record<string, { clock_skew_ms?: number | null; reason?: string }>;
}

interface ServiceStatus {
  reason: string;
  next_step: string;
  failure_tolerance: number | null;
  vault_mode: boolean;
}

/** What the leader reports. A part is missing if the token may not read it. */
export interface LeaderView {
  nodes?: HaNode[];
  raft?: RaftConfiguration;
  autopilot?: AutopilotState;
  service?: ServiceStatus;
}

export interface Member {
  id: string;
  voter: boolean;
  leader: boolean;
  /** Whether this member serves the page. */
  local: boolean;
  connected: boolean;
  /** Undefined where the state is unknown. */
  sealed?: boolean;
  /** Why the member is not ready. */
  reason?: string;
  address?: string;
  version?: string;
  lag?: number;
  lastContactMs?: number;
  /** How far the member's clock is ahead of the leader's. */
  clockSkewMs?: number;
  /** Why the member should not lead, the worst first. */
  impairments?: string[];
}

/** As on the server, quorum contact counts as lost after this long. */
const CONTACT_LOST_MS = 1000;
const NODE_REFRESH_MS = 1000;
export const LEADER_REFRESH_MS = 5000;

/** Cluster paths exist only in the root namespace. */
export const IN_ROOT = { namespace: "" };
export const WITHOUT_TOKEN = { ...IN_ROOT, token: "" };

export function hasQuorum({ leader_id, quorum_contact_age_ms }: NodeStatus): boolean {
  return leader_id !== "" && quorum_contact_age_ms <= CONTACT_LOST_MS;
}

export function useNodeStatus(): QueryState<NodeStatus> {
  return useQuery(
    (signal) => request<NodeStatus>("GET", "sys/seal-status", { ...WITHOUT_TOKEN, signal, timeoutMs: 5000 }),
    [],
    { refreshMs: NODE_REFRESH_MS },
  );
}

/** Poll the leader's view while it can be read. The server rejects a token with a use limit on these paths. */
export function useLeaderView(node: NodeStatus): { view?: LeaderView; denied: boolean; reload: () => void } {
  const session = useSession();
  const available = !!session && !session.limitedUses && !node.sealed && hasQuorum(node);
  const [deniedPaths] = useState(() => new Set<string>());
  const { data, error, reload } = useQuery(
    async (signal) => {
      if (!available) return undefined;
      const read = async <T>(path: string) => {
        if (deniedPaths.has(path)) return undefined; // each attempt would add a denial to the audit log
        try {
          return await api.read<T>(path, { ...IN_ROOT, signal });
        } catch (failure) {
          if (!isDenied(failure)) throw failure;
          deniedPaths.add(path);
        }
      };
      const [ha, raft, autopilot, service] = await Promise.all([
        read<{ nodes: HaNode[] }>("sys/ha-status"),
        read<RaftConfiguration>("sys/storage/raft/configuration"),
        read<AutopilotState>("sys/storage/raft/autopilot/state"),
        node.ready ? read<ServiceStatus>("sys/service-status") : undefined,
      ]);
      return { nodes: ha?.nodes, raft, autopilot, service };
    },
    [available, node.leader_id, node.ready],
    { refreshMs: LEADER_REFRESH_MS },
  );
  // The node's own view is always current, so an outdated view of the leader is dropped.
  return { view: error ? undefined : data, denied: deniedPaths.size > 0, reload };
}

/** Combine both views. Connections are the leader's if it reports them, and otherwise this node's. */
export function membersOf(node: NodeStatus, view: LeaderView = {}): Member[] {
  return node.peers
    .map(({ node_id: id, voter, connected }) => {
      const ha = view.nodes?.find(({ hostname }) => hostname === id);
      const progress = view.raft?.config.servers.find(({ node_id }) => node_id === id);
      const local = id === node.node_id;
      return {
        id,
        voter,
        local,
        leader: id === node.leader_id && hasQuorum(node),
        connected: progress?.connected ?? connected,
        sealed: local ? node.sealed : (ha?.sealed ?? undefined),
        reason: local ? (node.ready ? "" : node.reason) : view.autopilot?.servers[id]?.reason,
        address: ha?.api_address,
        version: ha?.version,
        lag: progress && view.raft && Math.max(0, view.raft.commit_index - progress.match_index),
        lastContactMs: progress?.last_contact_ms,
        clockSkewMs: view.autopilot?.servers[id]?.clock_skew_ms ?? undefined,
        impairments: progress?.impairments,
      };
    })
    .sort((a, b) => a.id.localeCompare(b.id, "en", { numeric: true }));
}

/** Describe what this node does for clients. */
export function serviceOf(node: NodeStatus, view?: LeaderView) {
  if (node.sealed) return { label: "Sealed", tone: "warning" } as const;
  if (!node.ready) return { label: "Not ready", tone: "danger" } as const;
  if (node.reason === "dr_secondary") return { label: "DR secondary", tone: "neutral" } as const;
  if (node.reason || view?.service?.reason) return { label: "Rejects writes", tone: "warning" } as const;
  return { label: "Ready", tone: "success" } as const;
}

export function replicationRoleOf(node: NodeStatus): string {
  const modes = Object.entries({ DR: node.replication_dr_mode, Performance: node.replication_performance_mode });
  return modes.flatMap(([kind, mode]) => (mode === "disabled" ? [] : `${kind} ${mode}`)).join(", ") || "None";
}

export function stateOf({ connected, sealed, reason }: Member) {
  if (!connected) return { label: "Unreachable", tone: "danger" } as const;
  if (sealed) return { label: "Sealed", tone: "warning" } as const;
  if (reason) return { label: "Not ready", tone: "danger" } as const;
  return { label: sealed === false ? "Unsealed" : "Connected", tone: sealed === false ? "success" : "info" } as const;
}

export const roleOf = ({ leader, voter }: Member): string => (leader ? "Leader" : voter ? "Voter" : "Non-voter");
