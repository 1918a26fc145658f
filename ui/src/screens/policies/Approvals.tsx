/** Requests that wait for a control group's approval: approvers review them here, and requesters complete them. */
import { Check, Play, RefreshCw, Stamp, Undo2, X } from "lucide";
import { useState } from "preact/hooks";
import { api, type Envelope, isDenied, needsChallenge, request as send } from "../../api/client";
import type { RequestStatus } from "../../api/held";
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
  Dialog,
  Empty,
  Form,
  MaskedValue,
  Page,
  PersonName,
  RequestProgress,
  Table,
  TextField,
  Time,
  toast,
} from "../../components";
import { displayJson, type Json, type JsonObject } from "../../lib/json";
import { withName } from "../../lib/names";
import { Result } from "../generated/Response";

const ROUTES = "sys/control-group";

interface Change {
  key: string;
  change: string;
  old?: Json;
  new?: Json;
}

/** Without a grant for the approvers' route, people still see their own requests. */
function orOwn<T>(asApprover: Promise<T>, asRequester: () => Promise<T>): Promise<T> {
  return asApprover.catch((error) =>
    isDenied(error) && !needsChallenge(error) ? asRequester() : Promise.reject(error),
  );
}

function lookUp(accessor: string, values = false) {
  const read = (route: string) =>
    api.write<RequestStatus & { changes?: Change[] | null }>(`${ROUTES}/${route}`, { accessor, values });
  return orOwn(read("request"), () => read("own/status"));
}

export function Approvals() {
  const pending = useQuery((signal) => {
    const list = (route: string) => api.list<RequestStatus>(`${ROUTES}/${route}`, { signal });
    return orOwn(list("pending"), () => list("own"));
  }, []);
  const [accessor, setAccessor] = useState("");
  const [found, setFound] = useState<{ accessor: string; request: RequestStatus }>();
  const [result, setResult] = useState<Envelope<JsonObject | null>>();
  const find = async (wanted: string) => setFound({ accessor: wanted, request: await lookUp(wanted) });
  const reload = async () => {
    pending.reload();
    if (found) await find(found.accessor).catch(() => setFound(undefined));
  };
  const handlers = { onChanged: reload, onCompleted: setResult };
  const refresh = (
    <Button icon={RefreshCw} busy={pending.loading} onClick={reload}>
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
          const requests = Object.entries(key_info).sort(([, a], [, b]) => a.expire_time.localeCompare(b.expire_time));
          return requests.length ? (
            requests.map(([id, request]) => <RequestCard key={id} accessor={id} request={request} {...handlers} />)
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
            <TextField required mono label="Find a request by its ID" value={accessor} onChange={setAccessor} />
          </Form>
        </div>
      </Card>
      {found && <RequestCard key={found.accessor} {...found} {...handlers} />}
      {result && (
        <Dialog wide title="The request has run" onClose={() => setResult(undefined)}>
          <Result response={result} />
        </Dialog>
      )}
    </Page>
  );
}

interface RequestProps {
  accessor: string;
  request: RequestStatus;
  onChanged: () => Promise<void>;
  onCompleted: (response: Envelope<JsonObject | null>) => void;
}

const requesterOf = ({ request_entity: { name, readable_name } }: RequestStatus) => withName(name, readable_name);

function RequestCard(props: RequestProps) {
  const { accessor, request } = props;
  const approvers = request.authorizations.map((approver) => (
    <p key={approver.entity_id}>
      <PersonName person={approver} identifier={approver.entity_name} />
    </p>
  ));
  return (
    <Card
      title={`${requesterOf(request)} wants to ${request.request_operation} ${request.request_path}`}
      actions={<Actions {...props} />}
    >
      {request.request_entity.removed && (
        <Alert tone="warning">This person has been removed, so the request cannot run.</Alert>
      )}
      <RequestProgress request={request} />
      <Details
        items={[
          ["Reason", request.reason || undefined],
          ["Submitted keys", request.keys?.join(", ") || undefined],
          ["Parameters", request.parameters?.join(", ") || undefined],
          ["Versions", request.versions?.join(", ") || undefined],
          ["Approved by", approvers.length ? approvers : undefined],
          ["Node", request.request_node || undefined],
          ["Requested", <Time key="requested" value={request.creation_time} />],
          ["Expires", <Time key="expires" value={request.expire_time} />],
          ["ID", <code key="id">{accessor}</code>],
        ]}
      />
      {request.keys && request.state !== "outdated" && <Changes accessor={accessor} />}
    </Card>
  );
}

function Actions({ accessor, request, onChanged, onCompleted }: RequestProps) {
  const [reason, setReason] = useState("");
  const offers = (action: string) => request.actions?.some((offered) => offered === action);
  const canRun = !request.request_entity.removed;
  const approve = async () => {
    const result = await api.write<{ approved: boolean }>(`${ROUTES}/authorize`, { accessor });
    toast(result.approved ? "The request is approved" : "Your approval is recorded; the request needs more");
    await onChanged();
  };
  const deny = () => api.write(`${ROUTES}/deny`, { accessor, reason }).then(onChanged);
  const withdraw = () => api.write(`${ROUTES}/own/withdraw`, { accessor }).then(onChanged);
  const complete = async () => {
    onCompleted(await send("POST", `${ROUTES}/own/complete`, { body: { accessor } }));
    await onChanged();
  };
  return (
    <>
      {request.state === "approved" && <Badge tone="success">Approved</Badge>}
      {offers("withdraw") && (
        <ConfirmButton icon={Undo2} action="Withdraw" question="Withdraw this request?" onConfirm={withdraw}>
          <p>It is deleted, with its approvals.</p>
        </ConfirmButton>
      )}
      {offers("complete") && (
        <Button icon={Play} variant="primary" onClick={complete}>
          Complete
        </Button>
      )}
      {offers("deny") && (
        <Allowed path={`${ROUTES}/deny`}>
          <ConfirmButton icon={X} action="Deny" question="Deny this request?" onConfirm={deny}>
            <p>A denied request never runs, even if others approve it.</p>
            <TextField label="Reason" value={reason} onChange={setReason} />
          </ConfirmButton>
        </Allowed>
      )}
      {offers("approve") && canRun && (
        <Allowed path={`${ROUTES}/authorize`}>
          <ConfirmButton
            danger={false}
            icon={Check}
            action="Approve"
            question="Approve this request?"
            onConfirm={approve}
          >
            <p>
              <strong>{requesterOf(request)}</strong> may then {request.request_operation}{" "}
              <code>{request.request_path}</code> once.
            </p>
          </ConfirmButton>
        </Allowed>
      )}
    </>
  );
}

/** Loading the changes reads the secret, which is audited, so it takes a click. */
function Changes({ accessor }: { accessor: string }) {
  const [changes, setChanges] = useState<Change[] | null>();
  if (changes === undefined) {
    const load = async () => setChanges((await lookUp(accessor, true)).changes ?? null);
    return (
      <div class="row">
        <Button onClick={load}>Show changes</Button>
      </div>
    );
  }
  if (changes === null) return <Alert>You may not read this secret, so you cannot see which keys would change.</Alert>;
  const masked = (side: "old" | "new") => (row: Change) =>
    row[side] !== undefined && <MaskedValue value={displayJson(row[side])} label={`${side} value of ${row.key}`} />;
  return (
    <Table
      label={`Changes of request ${accessor}`}
      rows={changes}
      rowKey={({ key }) => key}
      empty={<Alert>No key would change.</Alert>}
      columns={[
        { header: "Key", cell: ({ key }) => <code>{key}</code> },
        { header: "Change", cell: ({ change }) => change },
        { header: "Old value", cell: masked("old") },
        { header: "New value", cell: masked("new") },
      ]}
    />
  );
}
