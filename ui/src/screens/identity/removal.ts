/** The responses of `sys/person-removal`. */
import { formatCount } from "../../lib/format";
import type { Gap } from "../audit/Coverage";

export const REMOVAL = "sys/person-removal";

export interface Credential {
  path: string;
  accessor: string;
  expire_time: string | null;
}

export interface Lease {
  lease_id: string;
  expire_time: string;
  failed_attempts: number;
  error: string;
}

export interface Access {
  namespace: string;
  path: string;
  count: number;
  last: string;
  serial_numbers?: string[];
}

/** Access that no revocation ends. */
export interface Unrecalled {
  path: string;
  what: string;
  remedy: string;
  expire_time: string | null;
}

/** An entity, an account or a creation that keeps its access until an operator decides. */
export interface Remainder {
  kind: string;
  id: string;
  path: string;
  name: string;
  cluster: string;
}

export interface Preview {
  similar_accounts: string[];
  similar_entities: { id: string; name: string; readable_name: string; namespace: string }[];
  tokens: Credential[];
  leases: Lease[];
  subscriptions: string[];
  created: (Credential & { kind: string })[];
  totals: Record<"tokens" | "leases" | "subscriptions" | "created", number>;
  unknown_owner: Record<string, number>;
  scan: { finished: boolean; scanned: number; unreadable: number };
  /** Null if no audit log was searched. */
  secrets_read: Access[] | null;
  certificates: Access[] | null;
  orphan_batch_tokens: { path: string; revocable: boolean }[] | null;
  not_recalled: Unrecalled[] | null;
  audit: { start: string; end: string; complete: boolean; truncated: boolean; gaps: Gap[] };
  other_clusters: string[];
}

export interface Status {
  person: { removed: boolean };
  state: "scanning" | "revoking" | "waiting_for_leases" | "waiting_for_clusters" | "incomplete" | "complete";
  start_time: string;
  scanned: number;
  unreadable: number;
  revoked: Record<"tokens" | "leases" | "created", number>;
  deleted_subscriptions: string[];
  pending_leases: Lease[];
  unconfirmed_clusters: string[];
  remaining: Remainder[];
  kept: string[];
  not_recalled: Unrecalled[];
}

export const kindLabel = (kind: string): string => kind.replaceAll("_", " ").replace(/ id$/, " ID");

export function describeState(status: Status): string {
  switch (status.state) {
    case "scanning":
      return `Searching for their tokens and leases: ${formatCount(status.scanned, "record")} so far`;
    case "revoking":
      return "Revoking their tokens and leases";
    case "waiting_for_leases":
      return "Waiting for their leases to be revoked. Failures are retried";
    case "waiting_for_clusters":
      return "Waiting for other clusters";
    case "incomplete":
      if (!status.unreadable) return "Their tokens and leases are revoked, but some access may still be theirs";
      return `${formatCount(status.unreadable, "record")} could not be read. Repair them, and remove the person again`;
    case "complete":
      return "The removal is complete";
  }
}

/** Return what a preview cannot tell, so that nobody takes an empty list for proof. */
export function listDoubts(preview: Preview): string[] {
  const { scan, totals, audit, other_clusters } = preview;
  const unknown = Object.entries(preview.unknown_owner).map(([kind, count]) => formatCount(count, kindLabel(kind)));
  const batchTokens = preview.orphan_batch_tokens?.filter(({ revocable }) => !revocable).length ?? 0;
  const isShortened = totals.created > preview.created.length || totals.tokens > preview.tokens.length;
  return [
    ...preview.similar_entities.map(
      ({ id, name, readable_name, namespace }) =>
        `${readable_name || name} (${namespace}${id}) has a similar name, and keeps its access. Remove it too if it is theirs.`,
    ),
    ...preview.similar_accounts.map((path) => `The account ${path} has a similar name. Delete it if it is theirs.`),
    !scan.finished && "The search ran out of time, so the lists are incomplete. A removal reads every record.",
    scan.unreadable > 0 && `The owner of ${formatCount(scan.unreadable, "unreadable record")} is unknown.`,
    (isShortened || totals.leases > preview.leases.length) && "A list is too long to show in full.",
    unknown.length > 0 && `These are imported, or too old to record whose they are: ${unknown.join(", ")}.`,
    !preview.orphan_batch_tokens &&
      "Without an audit log, their SSH certificates and identity and cloud tokens are unknown.",
    batchTokens > 0 &&
      `They created ${formatCount(batchTokens, "orphan batch token")}, which only expiry or a new root key ends.`,
    audit.truncated && "They sent too many requests to list. Search the audit log for a shorter period.",
    other_clusters.length > 0 && `What they created and read at ${other_clusters.join(", ")} is listed only there.`,
  ].filter((doubt) => doubt !== false);
}
