/** How urgently a certificate needs attention. */
import { Badge } from "../../components";

export interface Summary {
  common_name: string;
  dns_names: string[];
  issuer: string;
  is_ca: boolean;
  not_before: string;
  not_after: string;
  revocation_time?: number;
}

const DAY_MS = 86_400_000;

export const STATUSES = {
  week: ["Under 7 days", "danger"],
  month: ["Under 30 days", "warning"],
  valid: ["Valid", "success"],
  replaced: ["Replaced", "neutral"],
  expired: ["Expired", "neutral"],
  revoked: ["Revoked", "neutral"],
} as const;
export type Status = keyof typeof STATUSES;

export function statusOf({ not_after, revocation_time }: Summary): Status {
  const days = (Date.parse(not_after) - Date.now()) / DAY_MS;
  return revocation_time ? "revoked" : days <= 0 ? "expired" : days < 7 ? "week" : days < 30 ? "month" : "valid";
}

const namesOf = ({ is_ca, common_name, dns_names }: Summary) =>
  JSON.stringify([is_ca, common_name, dns_names.toSorted()]);

/** An expiring certificate is replaced if a usable one has the same names, is not older, and expires later. */
export function withStatuses<T extends Summary>(certificates: T[]): (T & { status: Status })[] {
  const lastToExpire = new Map(
    certificates
      .filter((one) => one.common_name || one.dns_names.length)
      .filter((one) => !one.revocation_time && Date.parse(one.not_before) <= Date.now())
      .sort((a, b) => Date.parse(a.not_after) - Date.parse(b.not_after))
      .map((one) => [namesOf(one), one]),
  );
  return certificates.map((one) => {
    const status = statusOf(one);
    const last = lastToExpire.get(namesOf(one));
    const hasSuccessor = last && last.not_after > one.not_after && last.not_before >= one.not_before;
    return { ...one, status: hasSuccessor && (status === "week" || status === "month") ? "replaced" : status };
  });
}

export function StatusBadge({ status }: { status: Status }) {
  const [label, tone] = STATUSES[status];
  return <Badge tone={tone}>{label}</Badge>;
}
