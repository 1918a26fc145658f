import { useState } from "preact/hooks";
import { api, request } from "../../api/client";
import { useQuery } from "../../api/query";
import type { Auth } from "../../app/lifecycle";
import { useUnsavedWarning } from "../../app/router";
import { Async, Details, Form, MaskedValue, Select, TextField } from "../../components";
import { EntryPage } from "./EntryPage";

interface MfaMethod {
  id: string;
  name: string;
  self_enrollment_enabled?: boolean;
}

export interface MfaRequirement {
  mfa_request_id: string;
  /** Each constraint is satisfied by any one of its methods. */
  mfa_constraints: Record<string, { any: MfaMethod[] }>;
}

export interface LoginResponse {
  auth: Auth & { mfa_requirement?: MfaRequirement | null };
}

const nameOf = (method: MfaMethod) => method.name || "your authenticator app";

interface MfaProps {
  requirement: MfaRequirement;
  onResponse: (response: LoginResponse) => unknown;
  onCancel: () => void;
}

/** The second step of a login. */
export function Mfa({ requirement, onResponse, onCancel }: MfaProps) {
  const { mfa_request_id } = requirement;
  const constraints = Object.values(requirement.mfa_constraints).map((constraint) => constraint.any);
  const [selected, setSelected] = useState(constraints.map((methods) => methods[0]?.id ?? ""));
  const [codes, setCodes] = useState<Record<string, string>>({});
  const methods = [...new Set(selected)].flatMap((id) => constraints.flat().find((method) => method.id === id) ?? []);

  const verify = async () => {
    const mfa_payload = Object.fromEntries(methods.map(({ id }) => [id, [(codes[id] ?? "").replaceAll(" ", "")]]));
    const body = { mfa_request_id, mfa_payload };
    await onResponse(await request<LoginResponse>("POST", "sys/mfa/validate", { body, token: "" }));
  };
  return (
    <EntryPage title="Verify your login" description="Enter the current code from your authenticator app.">
      <Form onSubmit={verify} submitLabel="Verify" onCancel={onCancel}>
        {constraints.map(
          (choices, index) =>
            choices.length > 1 && (
              <Select
                key={index}
                label="MFA method"
                value={selected[index] ?? ""}
                options={choices.map(({ id, name }) => ({ value: id, label: name || id }))}
                onChange={(id) => setSelected(selected.with(index, id))}
              />
            ),
        )}
        {methods.map((method, index) => (
          <div class="stack" key={method.id}>
            {method.self_enrollment_enabled && <Enrollment requestId={mfa_request_id} methodId={method.id} />}
            <TextField
              label={methods.length > 1 ? `Code for ${nameOf(method)}` : "Code"}
              value={codes[method.id] ?? ""}
              onChange={(code) => setCodes({ ...codes, [method.id]: code })}
              autocomplete="one-time-code"
              mono
              required
              autoFocus={index === 0}
            />
          </div>
        ))}
      </Form>
    </EntryPage>
  );
}

function Enrollment({ requestId, methodId }: { requestId: string; methodId: string }) {
  const body = { mfa_request_id: requestId, mfa_method_id: methodId };
  const query = useQuery(
    (signal) =>
      api.write<{ url: string; barcode?: string }>("identity/mfa/method/totp/self-enroll", body, { token: "", signal }),
    [requestId, methodId],
  );
  useUnsavedWarning(Boolean(query.data));
  return (
    <Async query={query}>
      {({ url, barcode }) => (
        <>
          <p>
            Add this account to your authenticator app, and enter its code. The key is shown only once, and replaces any
            that an unfinished login showed you.
          </p>
          {barcode && <img class="qr-code" src={`data:image/png;base64,${barcode}`} alt="QR code for enrollment" />}
          <div class="key-list">
            <Details
              items={[
                [
                  "Setup key",
                  <MaskedValue key="key" value={new URL(url).searchParams.get("secret") ?? url} label="setup key" />,
                ],
              ]}
            />
          </div>
        </>
      )}
    </Async>
  );
}
