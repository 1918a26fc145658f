/** The OIDC login. The tab visits the provider and returns to the same callback address as with Vault's UI. */
import { api, request } from "../../api/client";
import { currentLocation, encodePath, href, navigate, parseProviderPage } from "../../app/router";
import type { LoginResponse } from "./Mfa";

const KEY = "holdfast.oidc";

interface PendingLogin {
  mount: string;
  nonce: string;
  returnUrl: string;
  /** The callback's query, if it was passed on to an OIDC provider's login page. */
  callbackQuery?: string;
}

const readPending = (): PendingLogin | null => JSON.parse(sessionStorage.getItem(KEY) ?? "null");

/** Ask the upstream provider for a recent login. Otherwise its own session would satisfy any `max_age`. */
function withMaxAge(authUrl: string, maxAge: number): string {
  const url = new URL(authUrl);
  url.searchParams.set("max_age", String(Math.min(maxAge, Number(url.searchParams.get("max_age") ?? maxAge))));
  if (maxAge === 0) url.searchParams.set("prompt", "login");
  return url.href;
}

export async function beginOidcLogin(mount: string, role: string, maxAge?: number): Promise<void> {
  const nonce = crypto.getRandomValues(new Uint32Array(4)).join("-");
  const redirect_uri = `${location.origin}/ui/vault/auth/${encodePath(mount)}/oidc/callback`;
  const body = { role, redirect_uri, client_nonce: nonce };
  const { auth_url } = await api.write<{ auth_url: string }>(`auth/${mount}/oidc/auth_url`, body, { token: "" });
  if (!/^https?:\/\//.test(auth_url)) {
    throw new Error(`The role does not allow this login. Add ${redirect_uri} to its allowed_redirect_uris.`);
  }
  const pending: PendingLogin = { mount, nonce, returnUrl: location.pathname + location.search };
  sessionStorage.setItem(KEY, JSON.stringify(pending));
  location.assign(maxAge === undefined ? auth_url : withMaxAge(auth_url, maxAge));
}

const isCallbackAddress = (): boolean => /^\/vault\/auth\/.+\/oidc\/callback$/.test(currentLocation.value.path);

export const isOidcCallback = (): boolean => isCallbackAddress() || readPending()?.callbackQuery !== undefined;

/** If an OIDC provider's login page started the login of this callback, go back to it. Return whether it did. */
export function returnToProviderPage(): boolean {
  const pending = readPending();
  if (!isCallbackAddress() || !pending || !parseProviderPage(pending.returnUrl)) return false;
  sessionStorage.setItem(KEY, JSON.stringify({ ...pending, callbackQuery: location.search }));
  location.replace(pending.returnUrl);
  return true;
}

/** Exchange the code in the callback address for a login, and remove the code from the address bar. */
export async function finishOidcLogin(): Promise<LoginResponse> {
  const pending = readPending();
  const query = new URLSearchParams(pending?.callbackQuery ?? location.search);
  sessionStorage.removeItem(KEY);
  navigate(pending?.returnUrl ?? href("/"), { replace: true });
  if (!pending) throw new Error("This login was not started in this tab. Log in again.");
  if (query.has("error")) {
    throw new Error(`The provider rejected the login: ${query.get("error_description") ?? query.get("error")}`);
  }
  return request<LoginResponse>("POST", `auth/${pending.mount}/oidc/callback`, {
    body: { state: query.get("state") ?? "", code: query.get("code") ?? "", client_nonce: pending.nonce },
    token: "",
  });
}
