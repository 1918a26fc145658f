/** What this tab remembers of requests that need approval, so that one action makes one request. */
import { currentLocation } from "../app/router";
import { session } from "../app/session";
import { type JsonObject, stringifyJson } from "../lib/json";
import type { Options, WrapInfo } from "./client";

export interface Factor {
  name: string;
  groups: string[];
  required: number;
  approvals: number;
}

export interface Approver {
  entity_id: string;
  entity_name: string;
  readable_name?: string;
  removed?: boolean;
}

/** Only the requester, the approvers and root get the optional fields. */
export interface RequestStatus {
  state: "waiting" | "approved" | "denied" | "outdated";
  request_path: string;
  request_operation: string;
  request_entity: { id: string; name: string; readable_name?: string; removed?: boolean };
  request_node: string;
  authorizations: Approver[];
  creation_time: string;
  expire_time: string;
  factors: Factor[];
  reason?: string;
  keys?: string[] | null;
  parameters?: string[];
  versions?: string[] | null;
  denial?: (Approver & { reason: string }) | null;
  actions?: ("approve" | "deny" | "complete" | "withdraw")[];
}

/** The wrapping tokens of waiting requests, by `keyOf`. Repeating an action continues its request. */
export const waitingRequests = new Map<string, WrapInfo>();

/** The approved responses that the current page loads, by `keyOf`. An action may use one only if it is `isFresh`. */
export const approvedLoads = new Map<string, { body: JsonObject; headers: Headers; isFresh: boolean }>();

/** Identifies a request with its parameters. No two uploads are the same. */
export function keyOf(method: string, path: string, { namespace, query, headers, body }: Options): string {
  const content = body instanceof Blob ? Math.random() : stringifyJson(body ?? null);
  return JSON.stringify([namespace, method, path, query, headers, content]);
}

let token = session.value?.token;
session.subscribe(() => {
  if (token === session.value?.token) return;
  token = session.value?.token;
  waitingRequests.clear();
  approvedLoads.clear();
});

let page = currentLocation.value.path;
currentLocation.subscribe(() => {
  if (page !== currentLocation.value.path) approvedLoads.clear();
  page = currentLocation.value.path;
});
