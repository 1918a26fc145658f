import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { hasStatus, messageOf, request } from "../../api/client";
import { discardDraft, keptDraft } from "../../app/keptDraft";
import { logoutReason, sessionOfAuth, sessionOfToken } from "../../app/lifecycle";
import { currentLocation, currentNamespace, href, setQuery } from "../../app/router";
import { ServiceBanner } from "../../app/ServiceBanner";
import type { Session } from "../../app/session";
import { Alert, Button, Form, Loading, Select, TextField } from "../../components";
import { useStore } from "../../lib/store";
import { EntryPage } from "./EntryPage";
import { type LoginResponse, Mfa, type MfaRequirement } from "./Mfa";
import { beginOidcLogin, finishOidcLogin, isOidcCallback } from "./oidc";

const DEFAULT_MOUNTS = {
  Token: "token",
  Password: "userpass",
  LDAP: "ldap",
  OIDC: "oidc",
  RADIUS: "radius",
  GitHub: "github",
  JWT: "jwt",
  Kerberos: "kerberos",
  Certificate: "cert",
} as const;
type Method = keyof typeof DEFAULT_MOUNTS;
const METHODS = Object.keys(DEFAULT_MOUNTS) as Method[];

/** The localStorage key of the last method and its mount, as "TYPE:MOUNT". The `with` parameter has the same form. */
const LAST_METHOD_KEY = "holdfast.login";

/** The application for which an OIDC provider asks the user to log in. Its namespace is fixed. */
export interface Application {
  name: string;
  /** How many seconds ago the user may have authenticated. 0 demands a new login, which a token is not. */
  maxAge?: number;
}

interface LoginProps {
  onLogin: (session: Session) => unknown;
  application?: Application;
  /** Notices above the form. */
  children?: ComponentChildren;
}

function initialMethod(methods: Method[], fallback: Method): [Method, string] {
  const text = currentLocation.value.query.get("with") ?? localStorage.getItem(LAST_METHOD_KEY) ?? "";
  const [type, mount = ""] = text.replace(/\/$/, "").split(":");
  return [methods.find((method) => DEFAULT_MOUNTS[method] === type) ?? fallback, mount];
}

function explainMissingTicket(error: unknown): never {
  if (!hasStatus(error, 401)) throw error;
  throw new Error(
    "The browser sent no Kerberos ticket. Get a ticket, and allow Negotiate for this site in the browser.",
  );
}

export function Login({ onLogin, application, children }: LoginProps) {
  const [requirement, setRequirement] = useState<MfaRequirement>();
  const [returning, setReturning] = useState(isOidcCallback);
  const [oidcError, setOidcError] = useState("");
  const accept = ({ auth }: LoginResponse) =>
    auth.mfa_requirement ? setRequirement(auth.mfa_requirement) : onLogin(sessionOfAuth(auth));
  useLayoutEffect(() => {
    if (!returning) return;
    finishOidcLogin()
      .then(accept)
      .catch((error) => setOidcError(messageOf(error)))
      .finally(() => setReturning(false));
  }, []);
  const reason = useStore(logoutReason);
  const draft = useStore(keptDraft);

  if (requirement)
    return <Mfa requirement={requirement} onResponse={accept} onCancel={() => setRequirement(undefined)} />;
  return (
    <EntryPage title="Log in" description={application && `to continue to ${application.name}`}>
      {children}
      <ServiceBanner />
      {reason && <Alert>{reason}</Alert>}
      {draft && (
        <Alert tone="warning" title={`This tab holds an unsaved ${draft.noun}`}>
          Log in as the same user to restore it. A new token without an entity counts as another user. An OIDC login
          opens another tab; return here afterwards.
          <div class="row">
            <Button small onClick={discardDraft}>
              Discard the {draft.noun}
            </Button>
          </div>
        </Alert>
      )}
      {oidcError && <Alert tone="danger">{oidcError}</Alert>}
      {returning ? (
        <Loading label="Logging in" />
      ) : (
        <LoginForm application={application} onLogin={onLogin} onResponse={accept} />
      )}
    </EntryPage>
  );
}

function LoginForm({
  application,
  onLogin,
  onResponse,
}: LoginProps & { onResponse: (response: LoginResponse) => unknown }) {
  const methods = METHODS.filter((method) => method !== "Token" || application?.maxAge !== 0);
  const [[method, customMount], setMethod] = useState(() => initialMethod(methods, application ? "Password" : "Token"));
  const [namespace, setNamespace] = useState(currentNamespace);
  const [name, setName] = useState((method === "OIDC" && currentLocation.value.query.get("role")) || "");
  const [secret, setSecret] = useState("");
  const [autoFocus, setAutoFocus] = useState(true);
  const [optionsOpen] = useState(Boolean(namespace || customMount));
  const mount = customMount.trim().replace(/^\/+|\/+$/g, "") || DEFAULT_MOUNTS[method];

  const logIn = async (path: string, body: object) =>
    onResponse(await request<LoginResponse>("POST", `auth/${mount}/${path}`, { body, token: "" }));
  const mountField = method !== "Token" && (
    <TextField
      label="Mount path"
      name="mount"
      value={customMount}
      onChange={(path) => setMethod([method, path])}
      placeholder={DEFAULT_MOUNTS[method]}
    />
  );
  const submit = async () => {
    if (!application) setQuery({ namespace: namespace.trim(), with: undefined });
    localStorage.setItem(LAST_METHOD_KEY, `${DEFAULT_MOUNTS[method]}:${customMount.trim()}`);
    if (method === "Token") return onLogin(await sessionOfToken(secret.trim()));
    if (method === "OIDC" && keptDraft.value) {
      return void window.open(href("/", { with: `oidc:${mount}`, role: name.trim() }), "_blank", "noopener");
    }
    if (method === "OIDC") return beginOidcLogin(mount, name.trim(), application?.maxAge);
    if (method === "GitHub") return logIn("login", { token: secret.trim() });
    if (method === "JWT") return logIn("login", { role: name.trim(), jwt: secret.trim() });
    if (method === "Kerberos") return logIn("login", { authorization: "Negotiate" }).catch(explainMissingTicket);
    if (method === "Certificate") return logIn("login", { name: name.trim() });
    return logIn(`login/${name.trim()}`, { password: secret });
  };
  const select = (type: string) => {
    setAutoFocus(false); // arrow keys change the selection, so the list must keep the focus
    setMethod([methods.find((next) => DEFAULT_MOUNTS[next] === type) ?? method, ""]);
    setName("");
    setSecret("");
  };
  return (
    <>
      <Select
        label="Login method"
        name="method"
        value={DEFAULT_MOUNTS[method]}
        options={methods.map((label) => ({ label, value: DEFAULT_MOUNTS[label] }))}
        onChange={select}
      />
      <Form key={method} onSubmit={submit} submitLabel={method === "OIDC" ? "Continue to your provider" : "Log in"}>
        {method === "Token" || method === "GitHub" ? (
          <TextField label="Token" type="password" value={secret} onChange={setSecret} required autoFocus={autoFocus} />
        ) : method === "Kerberos" ? (
          <p class="field-hint">Your browser sends your Kerberos ticket.</p>
        ) : method === "Certificate" ? (
          <TextField
            label="Role"
            value={name}
            onChange={setName}
            hint="Leave empty to try every role with the certificate that your browser presents."
            autoFocus={autoFocus}
          />
        ) : method === "OIDC" || method === "JWT" ? (
          <>
            <TextField
              label="Role"
              value={name}
              onChange={setName}
              hint="Leave empty for the default role."
              autoFocus={autoFocus}
            />
            {method === "JWT" && (
              <TextField label="Token" type="password" value={secret} onChange={setSecret} required />
            )}
          </>
        ) : (
          <>
            <TextField
              label="Username"
              name="name"
              value={name}
              onChange={setName}
              autocomplete="username"
              required
              autoFocus={autoFocus}
            />
            <TextField
              label="Password"
              name="password"
              type="password"
              value={secret}
              onChange={setSecret}
              autocomplete="current-password"
              required
            />
          </>
        )}
        {application ? (
          mountField
        ) : (
          <details open={optionsOpen}>
            <summary>{method === "Token" ? "Namespace" : "Namespace and mount"}</summary>
            <div class="stack">
              <TextField label="Namespace" value={namespace} onChange={setNamespace} placeholder="root" />
              {mountField}
            </div>
          </details>
        )}
      </Form>
    </>
  );
}
