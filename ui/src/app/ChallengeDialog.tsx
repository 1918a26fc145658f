/** Asks for what a policy requires before a request continues: an MFA code, or a reason and then an approval. */
import { useEffect, useState } from "preact/hooks";
import { type Challenge, challenge } from "../api/challenge";
import { api } from "../api/client";
import type { RequestStatus } from "../api/held";
import { useQuery } from "../api/query";
import { Button, CodeBlock, Dialog, Form, RequestProgress, TextField } from "../components";
import { useStore } from "../lib/store";
import { Link } from "./router";

const REASON_CHARS_MAX = 500;
const REFRESH_MS = 5000;

export function ChallengeDialog() {
  const current = useStore(challenge);
  useEffect(() => () => challenge.value?.cancel(), []);
  if (!current) return null;
  return (
    <Dialog
      key={current}
      title={current.kind === "mfa" ? "Enter your MFA code" : "Approval required"}
      onClose={current.cancel}
    >
      {current.kind === "mfa" && <CodeForm challenge={current} />}
      {current.kind === "reason" && <ReasonForm challenge={current} />}
      {current.kind === "approval" && <WaitingForm challenge={current} />}
    </Dialog>
  );
}

interface Props<Kind> {
  challenge: Challenge & { kind: Kind };
}

function CodeForm({ challenge }: Props<"mfa">) {
  const [code, setCode] = useState("");
  return (
    <Form onSubmit={() => challenge.respond(code.trim())} submitLabel="Continue" onCancel={challenge.cancel}>
      <p>
        A policy requires a code for <code>{challenge.path}</code>.
      </p>
      <TextField
        label={`Code for ${challenge.method}`}
        value={code}
        onChange={setCode}
        autocomplete="one-time-code"
        mono
        required
        autoFocus
      />
    </Form>
  );
}

function ReasonForm({ challenge }: Props<"reason">) {
  const [reason, setReason] = useState("");
  const submit = () => {
    const line = reason.replace(/[\p{C}\p{Z}]+/gu, " ").trim(); // the server accepts only printable characters
    if (line.length > REASON_CHARS_MAX) throw new Error(`Shorten the reason to ${REASON_CHARS_MAX} characters.`);
    return challenge.respond(line);
  };
  return (
    <Form onSubmit={submit} submitLabel="Request approval" onCancel={challenge.cancel}>
      <p>
        Other people must approve your request for <code>{challenge.path}</code>. They see your name, your reason and
        the names of the keys that you submit.
      </p>
      <TextField label="Reason" value={reason} onChange={setReason} autoFocus />
    </Form>
  );
}

function WaitingForm({ challenge }: Props<"approval">) {
  const { accessor, namespace } = challenge;
  const status = useQuery(
    (signal) => api.write<RequestStatus>("sys/control-group/own/status", { accessor }, { signal, namespace }),
    [accessor],
    { refreshMs: REFRESH_MS },
  );
  const withdraw = async () => {
    await api.write("sys/control-group/own/withdraw", { accessor }, { namespace });
    challenge.cancel();
  };
  return (
    <Form
      onSubmit={() => challenge.respond("").finally(status.reload)}
      submitLabel="Continue"
      actions={<Button onClick={withdraw}>Withdraw</Button>}
    >
      <p>
        Your request for <code>{challenge.path}</code> has not run yet. The approvers find it under Approvals, or by
        this ID. Continue when they have approved.
      </p>
      <CodeBlock text={accessor} label="request ID" />
      {status.data && <RequestProgress request={status.data} />}
      <p class="muted">
        If you close this dialog, the request stays. Repeat the action later, or complete it under{" "}
        <Link to="/approvals">Approvals</Link>.
      </p>
    </Form>
  );
}
