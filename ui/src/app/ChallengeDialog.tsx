import { useEffect, useState } from "preact/hooks";
import { type Challenge, challenge } from "../api/challenge";
import { CodeBlock, Details, Dialog, Form, MaskedValue, TextField } from "../components";
import { useStore } from "../lib/store";

export function ChallengeDialog() {
  const current = useStore(challenge);
  useEffect(() => () => challenge.value?.cancel(), []);
  return current && <ChallengeForm key={current} challenge={current} />;
}

function ChallengeForm({ challenge }: { challenge: Challenge }) {
  const [code, setCode] = useState("");
  return (
    <Dialog title={challenge.kind === "mfa" ? "Enter your MFA code" : "Approval required"} onClose={challenge.cancel}>
      <Form onSubmit={() => challenge.respond(code.trim())} submitLabel="Continue" onCancel={challenge.cancel}>
        {challenge.kind === "mfa" ? (
          <>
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
          </>
        ) : (
          <>
            <p>
              Other people must approve your request for <code>{challenge.path}</code>. Send them this accessor, and
              continue when they have approved.
            </p>
            <CodeBlock text={challenge.wrapInfo.accessor} label="accessor" />
            <p class="muted">To finish later, keep the wrapping token and unwrap it under Share.</p>
            <Details
              items={[
                ["Wrapping token", <MaskedValue key="token" value={challenge.wrapInfo.token} label="wrapping token" />],
              ]}
            />
          </>
        )}
      </Form>
    </Dialog>
  );
}
