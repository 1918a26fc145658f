/**
 * The login that OIDC providers with `keep_session` share between applications.
 *
 * No tab stays on the login page, so tabs cannot pass this session to each other. Its token is split instead:
 * localStorage has it masked with random bytes, and a session cookie has the mask. Neither part reveals the token,
 * and closing the browser discards the cookie.
 */
import { api, hasStatus, isDenied } from "../api/client";
import { IDLE_MS, type Session } from "./session";

const KEY = "holdfast.provider";
const LOGOUT_KEY = "holdfast.provider.logout";
const COOKIE_ATTRIBUTES = `Path=/ui; SameSite=Lax${location.protocol === "https:" ? "; Secure" : ""}`;
/** Clusters on different ports of one host share their cookies. */
const COOKIE_PREFIX = `${KEY}.${location.port}=`;
const REVOKE_TIMEOUT_MS = 10_000;

interface ProviderSession extends Session {
  activeAt: number;
}

function applyMask(text: string, mask: string): string {
  return String.fromCharCode(...Array.from(text, (char, index) => char.charCodeAt(0) ^ mask.charCodeAt(index)));
}

function setMask(mask: string): void {
  // biome-ignore lint/suspicious/noDocumentCookie: some supported browsers lack the Cookie Store API
  document.cookie = `${COOKIE_PREFIX}${btoa(mask)}; ${COOKIE_ATTRIBUTES}${mask ? "" : "; Max-Age=0"}`;
}

function load(): ProviderSession | undefined {
  const cookie = document.cookie.split("; ").find((entry) => entry.startsWith(COOKIE_PREFIX));
  if (!cookie) return undefined;
  try {
    const stored: ProviderSession = JSON.parse(localStorage.getItem(KEY) ?? "");
    const token = applyMask(atob(stored.token), atob(cookie.slice(COOKIE_PREFIX.length)));
    return /^[ -~]+$/.test(token) ? { ...stored, token } : undefined;
  } catch {
    return undefined; // one part was cleared or damaged
  }
}

/** Revoke a session's token, unless the user entered it. Return false if the cluster was unavailable. */
export async function revokeIssuedToken({ token, namespace, issued }: Session): Promise<boolean> {
  try {
    if (issued) await api.write("auth/token/revoke-self", {}, { token, namespace, timeoutMs: REVOKE_TIMEOUT_MS });
    return true;
  } catch (error) {
    return isDenied(error) || hasStatus(error, 400); // it has already ended, or it is a batch token
  }
}

/** Keep a new login, in place of the previous one. */
export async function keepProviderSession(session: Session): Promise<void> {
  const previous = load();
  const mask = String.fromCharCode(...crypto.getRandomValues(new Uint8Array(session.token.length)));
  const stored: ProviderSession = { ...session, token: btoa(applyMask(session.token, mask)), activeAt: Date.now() };
  setMask(mask);
  localStorage.setItem(KEY, JSON.stringify(stored));
  if (previous && previous.token !== session.token) await revokeIssuedToken(previous);
}

/** Postpone the idle logout. */
export function recordProviderActivity(): void {
  const stored = localStorage.getItem(KEY);
  if (stored) localStorage.setItem(KEY, JSON.stringify({ ...JSON.parse(stored), activeAt: Date.now() }));
}

/** Return the session if it belongs to a namespace. End it if it was idle for too long. */
export async function findProviderSession(namespace: string): Promise<Session | undefined> {
  const session = load();
  if (session && Date.now() - session.activeAt >= IDLE_MS) {
    await endProviderSession();
    return undefined;
  }
  return session?.namespace === namespace ? session : undefined;
}

/** Return a value that changes with each logout, so that a login that awaits consent can end too. */
export const readLastProviderLogout = (): string | null => localStorage.getItem(LOGOUT_KEY);

/** Remove the session from the browser, and return the result of `revokeIssuedToken`. */
export async function endProviderSession(): Promise<boolean> {
  const session = load();
  localStorage.removeItem(KEY);
  localStorage.setItem(LOGOUT_KEY, String(Date.now()));
  setMask("");
  return !session || revokeIssuedToken(session);
}
