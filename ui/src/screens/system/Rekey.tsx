/** Replaces the key shares. The cluster holds the progress, so each key holder can use their own browser, without a login. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { type Options, request } from "../../api/client";
import { useQuery } from "../../api/query";
import { currentNamespace, useUnsavedWarning } from "../../app/router";
import { useSession } from "../../app/session";
import {
  Alert,
  Allowed,
  Async,
  Card,
  Checkbox,
  ConfirmButton,
  Details,
  Form,
  Page,
  TextField,
  toast,
} from "../../components";
import { keyItem } from "../entry/Initialize";
import { Fields } from "../generated/Fields";
import { selectFields, useEndpoints } from "../generated/model";
import { changedValues, type Edits } from "../generated/values";

const REKEY = "sys/rekey";
const REFRESH_MS = 5000;
const START_FIELDS = ["secret_shares", "secret_threshold", "pgp_keys", "age_recipients", "rotate_root_key"];

interface Status {
  started: boolean;
  nonce: string;
  t: number;
  n: number;
  progress: number;
  required: number;
  pgp_fingerprints: string[] | null;
  rotate_root_key: boolean;
  verification_required: boolean;
  verification_nonce: string;
  verification_progress: number;
}

/** The response to a key share. */
interface Step {
  complete?: boolean;
  keys_base64?: string[];
  verification_required?: boolean;
}

async function call<T>(method: string, step: string, options: Options): Promise<T> {
  const body = await request<T & { data?: T; warnings?: string[] }>(method, `${REKEY}/${step}`, {
    ...options,
    namespace: "",
  });
  for (const warning of body.warnings ?? []) toast(warning, "danger");
  return body.data ?? body; // Vault mode has no envelope here
}

export function Rekey() {
  const status = useQuery((signal) => call<Status>("GET", "init", { token: "", signal }), [], {
    refreshMs: REFRESH_MS,
  });
  const [step, setStep] = useState<Step>({});
  const advance = (next: Step = {}) => {
    setStep(next);
    status.reload();
  };
  return (
    <Page
      title="Rekey"
      description="Replace the key shares that unseal the cluster, for example when a key holder leaves."
    >
      {step.keys_base64 ? (
        <NewShares
          shares={step.keys_base64}
          inEffect={!step.verification_required}
          onSaved={() => advance({ complete: !step.verification_required })}
        />
      ) : step.complete ? (
        <Alert tone="success" title="The new key shares are in effect">
          The old shares no longer unseal this cluster. Keep them for as long as you keep snapshots from before this
          rekey.
        </Alert>
      ) : (
        <Async query={status}>
          {(data) =>
            data.started ? (
              <Progress key={data.verification_nonce || data.nonce} status={data} onStep={advance} />
            ) : (
              <Card
                title="No rekey is in progress"
                description="Starting one needs a login to the root namespace, with update and sudo on sys/rekey/init."
              >
                <OperatorOnly>
                  <StartForm onStarted={advance} />
                </OperatorOnly>
              </Card>
            )
          }
        </Async>
      )}
    </Page>
  );
}

function OperatorOnly({ children }: { children: ComponentChildren }) {
  if (!useSession() || currentNamespace()) return null;
  return (
    <Allowed path={`${REKEY}/init`} needs={[["update"], ["sudo"]]}>
      {children}
    </Allowed>
  );
}

function StartForm({ onStarted }: { onStarted: () => void }) {
  const endpoints = useEndpoints(REKEY);
  const [edits, setEdits] = useState<Edits>({ secret_shares: "5", secret_threshold: "3" });
  const fields = selectFields(endpoints.data?.find(({ template }) => template === "init")?.write, START_FIELDS);
  const start = async () => {
    // With verification, closing the tab cannot lose the only shares that unseal the cluster.
    await call("POST", "init", { body: { ...changedValues(fields, edits), require_verification: true } });
    onStarted();
  };
  return (
    <Async query={endpoints}>
      {() => (
        <Form onSubmit={start} submitLabel="Start rekey">
          <Fields fields={fields} edits={edits} onChange={setEdits} />
          <p class="muted">The current shares stay in effect until enough of the new ones have been verified.</p>
        </Form>
      )}
    </Async>
  );
}

function Progress({ status, onStep }: { status: Status; onStep: (step?: Step) => void }) {
  const [share, setShare] = useState("");
  const verifying = !!status.verification_nonce;
  const nonce = status.verification_nonce || status.nonce;
  const [entered, needed] = verifying ? [status.verification_progress, status.t] : [status.progress, status.required];
  const submit = async () => {
    const step = await call<Step>("POST", verifying ? "verify" : "update", {
      token: "",
      body: { nonce, key: share.trim() },
    });
    setShare("");
    onStep(step);
  };
  const cancel = async () => {
    await call("DELETE", "init", { body: { nonce: status.nonce } });
    onStep();
  };
  const actions = (
    <OperatorOnly>
      <ConfirmButton action="Cancel rekey" question="Cancel this rekey?" onConfirm={cancel}>
        <p>The current key shares stay in effect, and any new ones become invalid.</p>
      </ConfirmButton>
    </OperatorOnly>
  );
  return (
    <Card
      title={verifying ? "Verify the new key shares" : "Enter the current key shares"}
      description="Each key holder can open this page without logging in. Compare the nonce with the operator's first."
      actions={actions}
    >
      {!status.verification_required && (
        <Alert tone="warning" title="This rekey was started without verification">
          The new shares take effect as soon as they are shown. If you close the page before saving them, they are lost.
        </Alert>
      )}
      <Details
        items={[
          ["Progress", `${entered} of ${needed} shares entered`],
          ["Nonce", <code key="nonce">{nonce}</code>],
          ["New shares", `${status.n}, with a threshold of ${status.t}`],
          ["Encrypted to", status.pgp_fingerprints?.join(", ") || undefined],
          ["Root key", status.rotate_root_key ? "Replaced" : "Unchanged"],
        ]}
      />
      <Form respondsOnce onSubmit={submit} submitLabel="Submit share">
        <TextField
          required
          type="password"
          label={verifying ? "New key share" : "Current key share"}
          value={share}
          onChange={setShare}
        />
      </Form>
    </Card>
  );
}

function NewShares({ shares, inEffect, onSaved }: { shares: string[]; inEffect: boolean; onSaved: () => void }) {
  const [saved, setSaved] = useState(false);
  useUnsavedWarning(true);
  return (
    <Card title="Save the new key shares">
      <Alert tone="warning" title="These shares are shown only once">
        Give each share to a different person.{" "}
        {inEffect ? "They are already in effect." : "They take effect after they are verified in the next step."}
      </Alert>
      <div class="key-list">
        <Details items={shares.map((share, index) => keyItem(`Share ${index + 1}`, share))} />
      </div>
      <Form onSubmit={onSaved} submitLabel="Continue" disabled={!saved}>
        <Checkbox label="I have saved the shares" value={saved} onChange={setSaved} />
      </Form>
    </Card>
  );
}
