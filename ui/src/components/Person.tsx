/** How every screen names a person. */
import { withName } from "../lib/names";
import { Badge } from "./Display";

/** What the server says about a person in a list or a report. */
export interface Named {
  readable_name?: string;
  removed?: boolean;
}

/** A person's readable name, then `identifier`, which is their entity's name or ID, or their token's display name. */
export function PersonName({ person, identifier = "" }: { person: Named | undefined; identifier?: string }) {
  return (
    <>
      <span class="wrap">{withName(identifier, person?.readable_name)}</span>
      <RemovedBadge person={person} />
    </>
  );
}

export function RemovedBadge({ person }: { person: Named | undefined }) {
  return person?.removed ? (
    <>
      {" "}
      <Badge tone="danger">removed</Badge>
    </>
  ) : null;
}
