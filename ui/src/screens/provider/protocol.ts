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
export function readLoginOptions(client_id?: string, redirect_uri?: string): Promise<LoginOptions> {
  return request("GET", `${PROVIDER}/login-options`, { query: { client_id, redirect_uri }, token: "" });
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
