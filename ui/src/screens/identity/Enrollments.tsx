/** A person's MFA enrollments. Resetting one lets them enroll again, for example after they lost their device. */
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { Outdated } from "../../api/shown";
import { useSession } from "../../app/session";
import { Badge, Card, ConfirmButton, Table, toast } from "../../components";

const METHODS = "identity/mfa/method/totp";
const LABELS = { enrolled: "enrolled", unconfirmed: "not confirmed", none: "not enrolled" };

interface Method {
  id: string;
  name: string;
  enable_self_enrollment?: boolean;
  enrollment?: keyof typeof LABELS;
}

/** It is empty if there is no MFA method, or the token may not see enrollments. */
export function Enrollments({ id, name }: { id: string; name: string }) {
  const limitedUses = useSession()?.limitedUses;
  const list = (signal?: AbortSignal) => api.list<Method>(METHODS, { query: { entity_id: id }, signal });
  const query = useQuery(async (signal) => (limitedUses ? undefined : list(signal)), [id]);
  const methods = Object.values(query.data?.key_info ?? {}).filter(({ enrollment }) => enrollment);
  if (!methods.length) return null;
  const reset = async (method: Method) => {
    // Only a list has the state, and a precondition cannot repeat a list.
    if ((await list()).key_info?.[method.id]?.enrollment !== method.enrollment) {
      throw new Outdated("changed", `The enrollment of ${name}`);
    }
    await api.write(`${METHODS}/admin-destroy`, { method_id: method.id, entity_id: id });
    toast(`Reset the enrollment of ${name}`);
    query.reload();
  };
  const resetButton = (method: Method) => (
    <ConfirmButton
      small
      action="Reset"
      label={`Reset ${method.name || method.id}`}
      question={`Reset the enrollment of ${name}?`}
      onConfirm={() => reset(method)}
    >
      <p>
        The codes of their authenticator app stop working.{" "}
        {method.enable_self_enrollment
          ? "The next login to this account can enroll, so confirm their identity first."
          : "This method has no self-enrollment, so an operator must generate a new key for them."}
      </p>
    </ConfirmButton>
  );
  return (
    <Card flush title="MFA">
      <Table
        label="MFA enrollments"
        rows={methods}
        rowKey={(method) => method.id}
        columns={[
          { header: "Method", cell: (method) => method.name || method.id },
          {
            header: "State",
            cell: ({ enrollment = "none" }) => (
              <Badge tone={enrollment === "enrolled" ? "success" : "warning"}>{LABELS[enrollment]}</Badge>
            ),
          },
          { header: "Actions", actions: true, cell: (method) => method.enrollment !== "none" && resetButton(method) },
        ]}
      />
    </Card>
  );
}
