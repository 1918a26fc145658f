/** The API of notification subscriptions. */
import { setQuery } from "../../app/router";

export const SUBSCRIPTIONS = "sys/notifications/subscriptions";
export const DESTINATIONS = "sys/notifications/config";

export const FORMATS = { standard: "Signed JSON (Standard Webhooks)", slack: "Chat message (Slack, Mattermost)" };

/** The URL, the Authorization header and the signing secret cannot be read. A time is empty if there is none. */
export interface Subscription {
  name: string;
  host: string;
  has_authorization: boolean;
  format: keyof typeof FORMATS;
  types: string[];
  paths: string[];
  ca_cert: string;
  paused: boolean;
  owner: string;
  owner_name: string;
  created_time: string;
  updated_time: string;
  state: "active" | "failing" | "paused";
  waiting: number;
  last_delivery_time: string;
  failing_since: string;
  last_error: string;
  /** Why the owner would get nothing that a filter selects. */
  warnings: string[];
}

/** Return a subscription's API path. Throws for a name that would address another endpoint. */
export function pathOf(name: string): string {
  if (!name || name.includes("/"))
    throw new Error("A name has up to 64 letters, digits, dots, underscores and hyphens.");
  return `${SUBSCRIPTIONS}/${name}`;
}

/** Show a subscription or, for "", the list. */
export const open = (item: string, action = ""): void => setQuery({ item, action }, { replace: false });
