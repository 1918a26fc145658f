/** The steps of an authorization request (OpenID Connect Core 1.0, 3.1.2). Each function returns the next one. */
import { hasStatus, isDenied } from "../../api/client";
import {
  findProviderSession,
  keepProviderSession,
  readLastProviderLogout,
  recordProviderActivity,
  revokeIssuedToken,
} from "../../app/providerSession";
import { currentNamespace } from "../../app/router";
import { IDLE_MS, type Session } from "../../app/session";
import type { Application } from "../entry/Login";
import { isOidcCallback } from "../entry/oidc";
import {
  describe,
  type LoginOptions,
  oauthErrorOf,
  parameters,
  readHint,
  readLoginOptions,
  redirect,
  requestCode,
} from "./protocol";

export type Step =
  | { kind: "waiting" }
  | { kind: "failed"; problem: string }
  | { kind: "login"; problem?: string }
  | { kind: "confirm"; session: Session; isNew: boolean };

export const WAITING: Step = { kind: "waiting" };

const redirectUri = parameters.redirect_uri ?? "";
const prompts = new Set(parameters.prompt?.split(" ").filter(Boolean));
const maxAge = parameters.max_age || undefined;

export const application: Application = {
  name: (URL.canParse(redirectUri) && new URL(redirectUri).host) || "the application",
  maxAge: prompts.has("login") ? 0 : maxAge === undefined ? undefined : Number(maxAge),
};

/** Unset while the server has not accepted the redirect URI. */
let options: LoginOptions | undefined;

let loggedInAt = 0;
let logoutBeforeLogin: string | null = null;

export const keepsSession = (): boolean => Boolean(options?.keep_session);

function reject(error: string, problem: string): Step {
  if (!options) return { kind: "failed", problem };
  redirect(redirectUri, { error, error_description: problem });
  return WAITING;
}

function askForLogin(): Step {
  return prompts.has("none") ? reject("login_required", "The user must log in.") : { kind: "login" };
}

export async function begin(): Promise<Step> {
  try {
    options = await readLoginOptions(parameters.client_id, redirectUri);
  } catch (error) {
    // A proxy may lack this route. A login still works, because `authorize` checks the same.
    if (![403, 404, 405].some((status) => hasStatus(error, status))) throw error;
  }
  if (prompts.has("none") && prompts.size > 1) {
    return reject("invalid_request", "prompt=none cannot be combined with another value.");
  }
  if (maxAge && !/^\d+$/.test(maxAge)) return reject("invalid_request", "max_age must be a number of seconds.");
  if (!keepsSession() || application.maxAge === 0 || isOidcCallback()) return askForLogin();
  const session = await findProviderSession(currentNamespace());
  if (!session) return askForLogin();
  if (parameters.id_token_hint && readHint().sub !== session.user) return askForLogin();
  if (prompts.has("consent") || prompts.has("select_account")) return { kind: "confirm", session, isNew: false };
  return continueSession(session);
}

/** Authorize with the kept session, unless it has ended while the page was open. */
export async function continueSession({ token, namespace }: Session): Promise<Step> {
  if ((await findProviderSession(namespace))?.token !== token) return askForLogin();
  try {
    const code = await requestCode(token, maxAge);
    if (!prompts.has("none")) recordProviderActivity(); // an application's polling is not the user's activity
    redirect(redirectUri, { code });
    return WAITING;
  } catch (error) {
    if (isDenied(error) || oauthErrorOf(error) === "max_age_violation") return askForLogin();
    if (prompts.has("none")) return reject(oauthErrorOf(error) || "temporarily_unavailable", describe(error));
    return { kind: "login", problem: describe(error) };
  }
}

export async function acceptLogin(session: Session): Promise<Step> {
  loggedInAt = Date.now();
  logoutBeforeLogin = readLastProviderLogout();
  return prompts.has("consent") ? { kind: "confirm", session, isNew: true } : finishLogin(session);
}

/** Authorize with a new session, and then keep or revoke it. */
export async function finishLogin(session: Session): Promise<Step> {
  try {
    if (Date.now() - loggedInAt >= IDLE_MS) throw new Error("This login was unused for too long. Log in again.");
    if (logoutBeforeLogin !== readLastProviderLogout()) throw new Error("You logged out in another tab. Log in again.");
    // A login for this request satisfies any max_age, including 0. A token that the user entered may be old.
    const code = await requestCode(session.token, session.issued ? undefined : maxAge);
    await (keepsSession() ? keepProviderSession(session) : revokeIssuedToken(session));
    redirect(redirectUri, { code });
    return WAITING;
  } catch (error) {
    await revokeIssuedToken(session);
    return { kind: "login", problem: describe(error) };
  }
}

export const decline = (): Step => reject("access_denied", "The user declined the request.");
