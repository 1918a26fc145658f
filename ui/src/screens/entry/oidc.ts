/** The OIDC login. The tab visits the provider and returns to the same callback address as with Vault's UI. */
import { api, request } from "../../api/client";
import { currentLocation, encodePath, href, navigate } from "../../app/router";
import type { LoginResponse } from "./Mfa";

const KEY = "holdfast.oidc";

interface PendingLogin {
  mount: string;
  nonce: string;
  returnUrl: string;
}

export async function beginOidcLogin(mount: string, role: string): Promise<void> {
  const nonce = crypto.getRandomValues(new Uint32Array(4)).join("-");
  const redirect_uri = `${location.origin}/ui/vault/auth/${encodePath(mount)}/oidc/callback`;
  const body = { role, redirect_uri, client_nonce: nonce };
  const { auth_url } = await api.write<{ auth_url: string }>(`auth/${mount}/oidc/auth_url`, body, { token: "" });
  if (!/^https?:\/\//.test(auth_url)) {
    throw new Error(`The role does not allow this login. Add ${redirect_uri} to its allowed_redirect_uris.`);
  }
  const pending: PendingLogin = { mount, nonce, returnUrl: location.pathname + location.search };
  sessionStorage.setItem(KEY, JSON.stringify(pending));
  location.assign(auth_url);
}

export const isOidcCallback = (): boolean => /^\/vault\/auth\/.+\/oidc\/callback$/.test(currentLocation.value.path);

/** Exchange the code in the callback address for a login, and remove the code from the address bar. */
export async function finishOidcLogin(): Promise<LoginResponse> {
  const { query } = currentLocation.value;
  const pending: PendingLogin | null = JSON.parse(sessionStorage.getItem(KEY) ?? "null");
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
