/** The access review of a folder: fetches its pages and joins them, as `client/access_review.py` does. */
import { api } from "../../api/client";
import { encodeCsv } from "../../lib/csv";
import type { Coverage, Gap } from "./Coverage";

export type Usage = "read" | "unused" | "unknown";

export interface Reader {
  name: string;
  entity_id: string;
  count: number;
  last: string;
  removed?: boolean;
}

export interface Holder {
  kind: string;
  namespace: string;
  name: string;
}

export interface Grant extends Holder {
  id: string;
  policies: string[];
  secrets: number;
  last_read: string | null;
  usage: Usage;
}

export interface ReviewedSecret {
  path: string;
  created: string;
  last_change: string;
  new: boolean;
  stale: boolean;
  usage: Usage;
  last_read: string | null;
  read_by: Reader[];
  can_read: (Holder & { access: string })[];
}

export interface Review {
  path: string;
  start: string;
  end: string;
  complete: boolean;
  gaps: Gap[];
  notes: string[];
  secrets: ReviewedSecret[];
  grants: Grant[];
}

interface ReviewPage extends Coverage {
  path: string;
  total: number | null;
  notes: string[];
  all_grants_examined: boolean;
  /** `can_read` is a position in `grant_sets`, whose items are positions in `grants`. */
  secrets: (Omit<ReviewedSecret, "can_read"> & { can_read: number })[];
  grant_sets: Record<string, number[]>[];
  grants: Omit<Grant, "usage">[];
  next_page: object | null;
}

const KINDS = ["entity", "token", "role", "group", "policy"];

const byKindAndName = (a: Holder, b: Holder) =>
  KINDS.indexOf(a.kind) - KINDS.indexOf(b.kind) || (a.namespace + a.name).localeCompare(b.namespace + b.name);

export async function fetchReview(
  asked: { path: string; start: string },
  signal: AbortSignal,
  onProgress: (done: number, total: number | null) => void,
): Promise<Review> {
  const send = (more: object) =>
    api.write<ReviewPage>("sys/access-analysis/folder", { ...asked, ...more, timeout: "25s" }, { signal });
  const first = await send({});
  const pages = [first];
  for (let page = first; page.next_page; pages.push(page)) {
    onProgress(pages.flatMap(({ secrets }) => secrets).length, first.total);
    page = await send(page.next_page);
  }
  const complete = pages.every((page) => page.complete && page.all_grants_examined);
  return {
    path: first.path,
    start: first.start,
    end: first.end,
    complete,
    gaps: [...new Map(pages.flatMap(({ gaps }) => gaps).map((gap) => [JSON.stringify(gap), gap])).values()],
    notes: [...new Set(pages.flatMap(({ notes }) => notes))],
    secrets: pages.flatMap(expandSecrets),
    grants: joinGrants(pages, complete ? "unused" : "unknown"),
  };
}

function expandSecrets({ secrets, grants, grant_sets }: ReviewPage): ReviewedSecret[] {
  const holders = grants.map(({ kind, name, namespace }) => ({ kind, name, namespace }));
  const sets = grant_sets.map((set) =>
    Object.entries(set)
      .flatMap(([access, positions]) => positions.flatMap((at) => holders[at] ?? []).map((one) => ({ ...one, access })))
      .sort(byKindAndName),
  );
  return secrets.map((secret) => ({ ...secret, can_read: sets[secret.can_read] ?? [] }));
}

function joinGrants(pages: ReviewPage[], unread: Usage): Grant[] {
  const joined = new Map<string, Grant>();
  for (const grant of pages.flatMap(({ grants }) => grants)) {
    const known = joined.get(grant.id);
    const last_read = [known?.last_read ?? "", grant.last_read ?? ""].sort()[1] || null;
    joined.set(grant.id, {
      ...grant,
      secrets: grant.secrets + (known?.secrets ?? 0),
      policies: [...new Set([...grant.policies, ...(known?.policies ?? [])])].sort(),
      last_read,
      usage: last_read ? "read" : unread,
    });
  }
  return [...joined.values()].filter(({ secrets }) => secrets > 0).sort(byKindAndName);
}

export const nameReader = ({ name, count, removed }: Reader) => `${name} (${count}${removed ? ", removed" : ""})`;

export function nameHolder({ kind, namespace, name, access }: ReviewedSecret["can_read"][number]): string {
  return `${kind === "entity" ? "" : `${kind} `}${namespace}${name}${access === "conditional" ? " (conditional)" : ""}`;
}

const COLUMNS = [
  "kind",
  "name",
  "usage",
  "stale",
  "created",
  "last_change",
  "last_read",
  "can_read",
  "read_by",
  "secrets",
  "policies",
  "period_start",
  "period_end",
  "complete",
] as const;

type Row = Partial<Record<(typeof COLUMNS)[number], string | number>>;

/** Return a row for each secret and then for each grant, with the columns of `holdfast report -format=csv`. */
export function reviewAsCsv({ secrets, grants, start, end, complete }: Review): string {
  const time = (value: string | null) => (value ? `${value.slice(0, 19)}Z` : "");
  const period: Row = { period_start: time(start), period_end: time(end), complete: complete ? "yes" : "no" };
  const rows: Row[] = [
    ...secrets.map((secret) => ({
      kind: "secret",
      name: secret.path,
      usage: secret.usage,
      stale: secret.stale ? "yes" : "no",
      created: time(secret.created),
      last_change: time(secret.last_change),
      last_read: time(secret.last_read),
      can_read: secret.can_read.map(nameHolder).join("; "),
      read_by: secret.read_by.map(nameReader).join("; "),
    })),
    ...grants.map((grant) => ({
      kind: grant.kind,
      name: grant.namespace + grant.name,
      usage: grant.usage,
      last_read: time(grant.last_read),
      secrets: grant.secrets,
      policies: grant.policies.join(" "),
    })),
  ];
  return encodeCsv([[...COLUMNS], ...rows.map((row) => COLUMNS.map((column) => row[column] ?? period[column] ?? ""))]);
}
