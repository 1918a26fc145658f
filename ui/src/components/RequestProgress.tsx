/** How far a request that needs approval has come. */
import type { RequestStatus } from "../api/held";
import { Alert, Badge } from "./Display";
import { PersonName } from "./Person";

export function RequestProgress({ request: { state, denial, factors } }: { request: RequestStatus }) {
  if (state === "denied") {
    return (
      <Alert tone="warning" title="The request was denied">
        {denial && <PersonName person={denial} identifier={denial.entity_name} />}
        {denial?.reason && `: ${denial.reason}`}
      </Alert>
    );
  }
  if (state === "outdated") {
    return <Alert tone="warning">The secret has changed since this request was made, so the request cannot run.</Alert>;
  }
  return (
    <div role="status">
      {factors.map(({ name, groups, required, approvals }) => (
        <p key={name}>
          <Badge tone={approvals >= required ? "success" : "warning"}>
            {approvals} of {required}
          </Badge>{" "}
          approvals from {groups.join(" or ")}
        </p>
      ))}
    </div>
  );
}
