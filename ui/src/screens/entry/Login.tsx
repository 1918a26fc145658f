import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { api, hasStatus, messageOf, request } from "../../api/client";
import { useQuery } from "../../api/query";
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

/** A method, and its mount path unless that is the default. */
type Choice = [Method, string];

/** Return the method that the link names, or else the one that this browser used last. */
function requestedMethod(methods: Method[]): Choice | undefined {
  const text = currentLocation.value.query.get("with") ?? localStorage.getItem(LAST_METHOD_KEY) ?? "";
  const [type, mount = ""] = text.replace(/\/$/, "").split(":");
  const method = methods.find((candidate) => DEFAULT_MOUNTS[candidate] === type);
  return method && [method, mount];
}

/** Return the methods that an operator has made visible, with single sign-on first. */
async function readVisibleMethods(signal: AbortSignal): Promise<Choice[]> {
  const { methods } = await api.read<{ methods: { path: string; type: string }[] }>("sys/internal/ui/login-methods", {
    token: "",
    signal,
  });
  const choices = methods.flatMap(({ path, type }): Choice[] => {
    const method = METHODS.find((candidate) => DEFAULT_MOUNTS[candidate] === type);
    const mount = path.replace(/\/$/, "");
    return method ? [[method, mount === type ? "" : mount]] : [];
  });
  return choices.toSorted(([a], [b]) => Number(b === "OIDC") - Number(a === "OIDC"));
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
  const accept = async ({ auth }: LoginResponse) =>
    auth.mfa_requirement ? setRequirement(auth.mfa_requirement) : onLogin(await sessionOfAuth(auth));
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
  const visible = useQuery(readVisibleMethods, []).data ?? [];
  const methods = [...new Set([...visible.map(([method]) => method), ...METHODS])].filter(
    (method) => method !== "Token" || application?.maxAge !== 0,
  );
  const [chosen, setMethod] = useState(() => requestedMethod(methods));
  const [method, customMount] = chosen ?? visible[0] ?? [application ? "Password" : "Token", ""];
  const [namespace, setNamespace] = useState(currentNamespace);
  const [name, setName] = useState((method === "OIDC" && currentLocation.value.query.get("role")) || "");
  const [secret, setSecret] = useState("");
  const [autoFocus, setAutoFocus] = useState(true);
  const [optionsOpen] = useState(Boolean(namespace || customMount));
  useLayoutEffect(() => {
    if (name || secret) setMethod([method, customMount]); // a late list of methods must not replace a form in use
  }, [name, secret]);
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
    const next = methods.find((candidate) => DEFAULT_MOUNTS[candidate] === type) ?? method;
    setMethod(visible.find(([candidate]) => candidate === next) ?? [next, ""]);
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
