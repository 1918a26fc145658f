/** Requests that wait for a control group's approval. */
import { Check, RefreshCw, Stamp } from "lucide";
import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import {
  Alert,
  Allowed,
  Async,
  Badge,
  Button,
  Card,
  ConfirmButton,
  Details,
  Empty,
  Form,
  Page,
  TextField,
  Time,
  toast,
} from "../../components";

interface PendingRequest {
  approved: boolean;
  request_path: string;
  request_operation: string;
  request_entity: { id: string; removed?: boolean; name: string };
  request_node: string;
  authorizations: { entity_id: string; entity_name: string }[];
  creation_time?: string;
  expire_time?: string;
  factors?: { name: string; groups: string[]; required: number; approvals: number }[];
}

const lookUp = (accessor: string) => api.write<PendingRequest>("sys/control-group/request", { accessor });

export function Approvals() {
  const pending = useQuery((signal) => api.list<PendingRequest>("sys/control-group/pending", { signal }), []);
  const [accessor, setAccessor] = useState("");
  const [found, setFound] = useState<{ accessor: string; request: PendingRequest }>();
  const find = async (wanted: string) => setFound({ accessor: wanted, request: await lookUp(wanted) });
  const refresh = (
    <Button icon={RefreshCw} busy={pending.loading} onClick={pending.reload}>
      Refresh
    </Button>
  );
  return (
    <Page
      title="Approvals"
      description="Requests that you made or may approve, held by a control group."
      actions={refresh}
    >
      <Async query={pending}>
        {({ key_info = {} }) => {
          const requests = Object.entries(key_info).sort(([, a], [, b]) =>
            (a.expire_time ?? "").localeCompare(b.expire_time ?? ""),
          );
          return requests.length ? (
            requests.map(([id, request]) => (
              <RequestCard key={id} accessor={id} request={request} onApproved={pending.reload} />
            ))
          ) : (
            <Card>
              <Empty icon={Stamp} title="No request waits for approval">
                A policy rule with a <code>control_group</code> holds a request until other people approve it.
              </Empty>
            </Card>
          );
        }}
      </Async>
      <Card>
        <div class="inline-form">
          <Form submitLabel="Look up" onSubmit={() => find(accessor.trim())}>
            <TextField required mono label="Find a request by its accessor" value={accessor} onChange={setAccessor} />
          </Form>
        </div>
      </Card>
      {found && <RequestCard {...found} onApproved={() => find(found.accessor)} />}
    </Page>
  );
}

function RequestCard({
  accessor,
  request,
  onApproved,
}: {
  accessor: string;
  request: PendingRequest;
  onApproved: () => unknown;
}) {
  const { approved, request_operation: operation, request_path: path, request_entity: requester } = request;
  const approve = async () => {
    const result = await api.write<{ approved: boolean }>("sys/control-group/authorize", { accessor });
    toast(result.approved ? "The request is approved" : "Your approval is recorded; the request needs more");
    await onApproved();
  };
  const action = approved ? (
    <Badge tone="success">Approved</Badge>
  ) : (
    <Allowed path="sys/control-group/authorize">
      <ConfirmButton danger={false} icon={Check} action="Approve" question="Approve this request?" onConfirm={approve}>
        <p>
          <strong>{requester.name}</strong> may then {operation} <code>{path}</code> once. You cannot withdraw an
          approval.
        </p>
      </ConfirmButton>
    </Allowed>
  );
  const factors = request.factors?.map(({ name, groups, required, approvals }) => (
    <p key={name}>
      <Badge tone={approvals >= required ? "success" : "warning"}>
        {approvals} of {required}
      </Badge>{" "}
      from {groups.join(" or ")}
    </p>
  ));
  return (
    <Card title={`${requester.name} wants to ${operation} ${path}`} actions={action}>
      {requester.removed && <Alert tone="warning">This person has been removed, so the request cannot run.</Alert>}
      <Details
        items={[
          ["Approvals", factors],
          ["Approved by", request.authorizations.map(({ entity_name }) => entity_name).join(", ")],
          ["Node", request.request_node || undefined],
          ["Requested", request.creation_time && <Time value={request.creation_time} />],
          ["Expires", request.expire_time && <Time value={request.expire_time} />],
          ["Accessor", <code key="accessor">{accessor}</code>],
        ]}
      />
    </Card>
  );
}
