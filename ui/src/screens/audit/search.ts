/** The audit search API, and the filters that the URL holds. */
import { api } from "../../api/client";
import { encodeCsv } from "../../lib/csv";
import type { JsonObject } from "../../lib/json";
import { type Coverage, hasGaps } from "./Coverage";

export const OUTCOMES = ["success", "denied", "error", "unknown"] as const;
export type Outcome = (typeof OUTCOMES)[number];
export const OUTCOME_TONES = { success: "success", denied: "warning", error: "danger", unknown: "info" } as const;

export interface Entry {
  id: string;
  time: string;
  type: string;
  node: string;
  request_id: string;
  namespace: string;
  operation: string;
  path: string;
  outcome: Outcome;
  error: string;
  display_name: string;
  readable_name?: string;
  removed?: boolean;
  entity_id: string;
  /** An HMAC of the accessor, which cannot be used to look up or revoke the token. */
  accessor: string;
  policies: string[];
  remote_address: string;
  entry?: JsonObject | null;
}

export type Bucket = { time: string } & Record<Outcome, number>;

export interface Histogram {
  /** In seconds. */
  interval: number;
  buckets: Bucket[];
}

export interface SearchPage extends Coverage {
  /** Says which paths were searched. Empty for all. */
  path: string;
  notes: string[];
  /** Whose entries were searched, if a filter named a person. */
  person?: { id: string; readable_name: string } | null;
  entries: Entry[];
  next_cursor: string;
  total: number | null;
  histogram: Histogram | null;
}

/** The filters, by the name that is both their query parameter and their API parameter. */
export const FILTERS = {
  path: "Path",
  outcome: "Outcome",
  operation: "Operation",
  person: "Person",
  display_name: "Client name",
  remote_address: "Address",
  entity_id: "Entity ID",
  accessor: "Token",
  request_id: "Request ID",
  node: "Node",
  recursive: "Child namespaces",
} as const;

export type Filters = Partial<Record<keyof typeof FILTERS | "start" | "end", string>>;

export const EXPORT_MAX = 100_000;

export function readFilters(query: URLSearchParams): Filters {
  const names = [...Object.keys(FILTERS), "start", "end"];
  return { start: "24h", ...Object.fromEntries([...query].filter(([name, value]) => value && names.includes(name))) };
}

export function search(parameters: object, signal?: AbortSignal): Promise<SearchPage> {
  return api.write<SearchPage>("sys/audit-search", parameters, { signal });
}

/** Return the parameters of the page after `previous`. Its period is fixed, because "24h" moves with the clock. */
export function nextPage(filters: Filters, { start, end, next_cursor }: SearchPage): object {
  return { ...filters, start, end, cursor: next_cursor };
}

const COLUMNS = [
  "time",
  "namespace",
  "operation",
  "path",
  "outcome",
  "error",
  "display_name",
  "entity_id",
  "accessor",
  "policies",
  "remote_address",
  "node",
  "request_id",
  "readable_name",
] as const;

/** Fetch the matching entries as CSV. `complete` is false if the log has gaps or there are over EXPORT_MAX entries. */
export async function exportEntries(filters: Filters): Promise<{ csv: string; count: number; complete: boolean }> {
  const rows: string[][] = [];
  let page: SearchPage | undefined;
  let covered = true;
  // A page can be short, so the number of requests has its own limit.
  for (let requests = 0; requests < 500 && rows.length < EXPORT_MAX && page?.next_cursor !== ""; requests++) {
    page = await search({ ...(page ? nextPage(filters, page) : filters), limit: 1000 });
    covered &&= !hasGaps(page);
    rows.push(...page.entries.map((entry) => COLUMNS.map((column) => [entry[column]].flat().join(" "))));
  }
  return { csv: encodeCsv([[...COLUMNS], ...rows]), count: rows.length, complete: covered && !page?.next_cursor };
}
