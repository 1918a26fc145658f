import { useLayoutEffect, useState } from "preact/hooks";
import { messageOf, request } from "../../api/client";
import { discardDraft, keptDraft } from "../../app/keptDraft";
import { logInWithAuth, logInWithToken, logoutReason } from "../../app/lifecycle";
import { currentLocation, currentNamespace, href, setQuery } from "../../app/router";
import { ServiceBanner } from "../../app/ServiceBanner";
import { Alert, Button, Form, Loading, Segmented, TextField } from "../../components";
import { useStore } from "../../lib/store";
import { EntryPage } from "./EntryPage";
import { type LoginResponse, Mfa, type MfaRequirement } from "./Mfa";
import { beginOidcLogin, finishOidcLogin, isOidcCallback } from "./oidc";

const DEFAULT_MOUNTS = { Token: "token", Password: "userpass", LDAP: "ldap", OIDC: "oidc" } as const;
type Method = keyof typeof DEFAULT_MOUNTS;
const METHODS = Object.keys(DEFAULT_MOUNTS) as Method[];

/** The localStorage key of the last method and its mount, as "TYPE:MOUNT". The `with` parameter has the same form. */
const LAST_METHOD_KEY = "holdfast.login";

function initialMethod(): [Method, string] {
  const text = currentLocation.value.query.get("with") ?? localStorage.getItem(LAST_METHOD_KEY) ?? "";
  const [type, mount = ""] = text.replace(/\/$/, "").split(":");
  return [METHODS.find((method) => DEFAULT_MOUNTS[method] === type) ?? "Token", mount];
}

export function Login() {
  const [requirement, setRequirement] = useState<MfaRequirement>();
  const [returning, setReturning] = useState(isOidcCallback);
  const [oidcError, setOidcError] = useState("");
  const accept = ({ auth }: LoginResponse) => {
    if (auth.mfa_requirement) setRequirement(auth.mfa_requirement);
    else logInWithAuth(auth);
  };
  useLayoutEffect(() => {
    if (!returning) return;
    finishOidcLogin()
      .then(accept)
      .catch((error) => setOidcError(messageOf(error)))
      .finally(() => setReturning(false));
  }, []);
  const reason = useStore(logoutReason);
  const hasDraft = Boolean(useStore(keptDraft));

  if (requirement) return <Mfa requirement={requirement} onCancel={() => setRequirement(undefined)} />;
  return (
    <EntryPage title="Log in">
      <ServiceBanner />
      {reason && <Alert>{reason}</Alert>}
      {hasDraft && (
        <Alert tone="warning" title="This tab holds an unsaved draft">
          Log in as the same user to continue editing. A new token without an entity counts as another user. An OIDC
          login opens another tab; return here afterwards.
          <div class="row">
            <Button small onClick={discardDraft}>
              Discard the draft
            </Button>
          </div>
        </Alert>
      )}
      {oidcError && <Alert tone="danger">{oidcError}</Alert>}
      {returning ? <Loading label="Logging in" /> : <LoginForm onResponse={accept} />}
    </EntryPage>
  );
}

function LoginForm({ onResponse }: { onResponse: (response: LoginResponse) => void }) {
  const [[method, customMount], setMethod] = useState(initialMethod);
  const [namespace, setNamespace] = useState(currentNamespace);
  const [name, setName] = useState((method === "OIDC" && currentLocation.value.query.get("role")) || "");
  const [secret, setSecret] = useState("");
  const [optionsOpen] = useState(Boolean(namespace || customMount));
  const mount = customMount.trim().replace(/^\/+|\/+$/g, "") || DEFAULT_MOUNTS[method];

  const submit = async () => {
    setQuery({ namespace: namespace.trim(), with: undefined });
    localStorage.setItem(LAST_METHOD_KEY, `${DEFAULT_MOUNTS[method]}:${customMount.trim()}`);
    if (method === "Token") return logInWithToken(secret.trim());
    if (method === "OIDC" && keptDraft.value) {
      return void window.open(href("/", { with: `oidc:${mount}`, role: name.trim() }), "_blank", "noopener");
    }
    if (method === "OIDC") return beginOidcLogin(mount, name.trim());
    const path = `auth/${mount}/login/${name.trim()}`;
    onResponse(await request<LoginResponse>("POST", path, { body: { password: secret }, token: "" }));
  };
  const select = (next: Method) => {
    setMethod([next, ""]);
    setName("");
    setSecret("");
  };
  return (
    <>
      <Segmented label="Login method" value={method} options={METHODS} onChange={select} />
      <Form key={method} onSubmit={submit} submitLabel={method === "OIDC" ? "Continue to your provider" : "Log in"}>
        {method === "Token" ? (
          <TextField label="Token" type="password" value={secret} onChange={setSecret} required autoFocus />
        ) : method === "OIDC" ? (
          <TextField label="Role" value={name} onChange={setName} hint="Leave empty for the default role." autoFocus />
        ) : (
          <>
            <TextField label="Username" value={name} onChange={setName} autocomplete="username" required autoFocus />
            <TextField
              label="Password"
              type="password"
              value={secret}
              onChange={setSecret}
              autocomplete="current-password"
              required
            />
          </>
        )}
        <details open={optionsOpen}>
          <summary>{method === "Token" ? "Namespace" : "Namespace and mount"}</summary>
          <div class="stack">
            <TextField label="Namespace" value={namespace} onChange={setNamespace} placeholder="root" />
            {method !== "Token" && (
              <TextField
                label="Mount path"
                value={customMount}
                onChange={(path) => setMethod([method, path])}
                placeholder={DEFAULT_MOUNTS[method]}
              />
            )}
          </div>
        </details>
      </Form>
    </>
  );
}
