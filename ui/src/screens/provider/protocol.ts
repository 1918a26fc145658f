/** The application's request in the page's address, and the provider's routes that answer it. */
import { ApiError, messageOf, request } from "../../api/client";
import { parseProviderPage } from "../../app/router";

/** One value for each name, so that the redirect URI that the server checks is the one that gets the response. */
export const parameters: Record<string, string | undefined> = Object.fromEntries(new URLSearchParams(location.search));

const PROVIDER = `identity/oidc/provider/${parseProviderPage(location.pathname)?.provider}`;

export interface LoginOptions {
  keep_session: boolean;
}

/** Throws ApiError unless the client has registered the redirect URI. */
export async function readLoginOptions(client_id?: string, redirect_uri?: string): Promise<LoginOptions> {
  const path = `${PROVIDER}/login-options`;
  const options = await request<LoginOptions>("GET", path, { query: { client_id, redirect_uri }, token: "" });
  // A link determines the path, so a success counts only if this route sent it.
  if (typeof options.keep_session !== "boolean") throw new ApiError(404, `Nothing exists at ${path}.`, path);
  return options;
}

/** Return the claims of `id_token_hint`. They are not verified, so they must not grant anything. */
export function readHint(): { aud?: string; sub?: string } {
  const claims = parameters.id_token_hint?.split(".")[1] ?? "";
  try {
    return { ...JSON.parse(atob(claims.replaceAll("-", "+").replaceAll("_", "/"))) };
  } catch {
    return {};
  }
}

export async function requestCode(token: string, max_age?: string): Promise<string> {
  const { signal } = new AbortController(); // this page has no dialog for approvals
  const body = { ...parameters, max_age };
  return (await request<{ code: string }>("POST", `${PROVIDER}/authorize`, { body, token, signal })).code;
}

/** Return the OAuth error code of a failed request, or "". */
export const oauthErrorOf = (error: unknown): string => String((error instanceof ApiError && error.body?.error) || "");

export const describe = (error: unknown): string =>
  String((error instanceof ApiError && error.body?.error_description) || messageOf(error));

/** Leave for the application. The server must have accepted `uri`. */
export function redirect(uri: string, fields: Record<string, string> = {}): void {
  const url = new URL(uri);
  for (const [name, value] of Object.entries({ ...fields, state: parameters.state })) {
    if (value) url.searchParams.set(name, value);
  }
  location.replace(url.href);
}
