/** Marks a removed person wherever their entity is listed. */
import { Badge } from "../../components";

export function RemovedBadge({ entity }: { entity: { removed?: boolean } | undefined }) {
  return entity?.removed ? (
    <>
      {" "}
      <Badge tone="danger">removed</Badge>
    </>
  ) : null;
}
