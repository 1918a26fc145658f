/** Starts, renews and ends the session, and shares it with the other tabs of this origin. */
import { challenge } from "../api/challenge";
import { ApiError, api, detailsOf, isDenied, lastFailure, request } from "../api/client";
import { clearToasts } from "../components";
import { withName } from "../lib/names";
import { Store } from "../lib/store";
import { discardDraft, keepDraft, keptDraft, resumeDraft } from "./keptDraft";
import { endProviderSession } from "./providerSession";
import { currentNamespace, hasUnsavedChanges } from "./router";
import { IDLE_MINUTES, IDLE_MS, type Session, session } from "./session";

const IDLE_WARNING_MS = 60_000;
const EXPIRY_WARNING_MS = 60_000;
const RENEW_RETRY_MS = 30_000;
const ACTIVITY_KEY = "holdfast.activity";
const OWNER_KEY = "holdfast.owner";
/** In localStorage, because a tab that is discarded, closed or on another site receives no messages. */
const LOGOUT_KEY = "holdfast.logout";

/** The `auth` of a login or renewal response. */
export interface Auth {
  client_token: string;
  accessor?: string;
  entity_id?: string;
  lease_duration: number;
  renewable: boolean;
  num_uses?: number;
  metadata?: Record<string, string> | null;
}

export interface TokenInfo {
  accessor: string;
  entity_id?: string;
  display_name: string;
  policies: string[];
  identity_policies?: string[] | null;
  expire_time: string | null;
  ttl: number;
  num_uses: number;
}

type TabMessage =
  | { kind: "ask" }
  | { kind: "offer"; session: Session; activeAt: number }
  | { kind: "end"; token: string; reason: string };

/** Why the last session ended, for the login screen. */
export const logoutReason = new Store("");
export const idleWarning = new Store(false);
export const expiryWarning = new Store(false);

const tabs = new BroadcastChannel("holdfast.session");
const tell = (message: TabMessage) => tabs.postMessage(message);
let activeAt = Number(sessionStorage.getItem(ACTIVITY_KEY) ?? Date.now());
const readLastLogout = () => localStorage.getItem(LOGOUT_KEY) ?? undefined;
const randomId = () => crypto.getRandomValues(new Uint32Array(2)).join("-");

/** Whose session ended in this tab. A later logout frees the tab for anyone. */
type Owner = Pick<Session, "user" | "lastLogout">;
const ownerOf = ({ user, loginId, lastLogout }: Session): Owner => ({ user: user ?? loginId, lastLogout });

function setActiveAt(time: number): void {
  activeAt = time;
  sessionStorage.setItem(ACTIVITY_KEY, String(time));
  idleWarning.set(false);
}

function offerSession(): void {
  if (session.value) tell({ kind: "offer", session: session.value, activeAt });
}

export function startSession(started: Session): void {
  setActiveAt(Date.now());
  logoutReason.set("");
  resumeDraft(started.user);
  session.set({ ...started, loginId: randomId(), lastLogout: readLastLogout() });
  offerSession();
}

function lifetimeOf(ttlSeconds: number, renewable: boolean): Pick<Session, "expiresAt" | "renewAt"> {
  const at = (fraction: number) => Date.now() + ttlSeconds * 1000 * fraction;
  return { expiresAt: ttlSeconds ? at(1) : undefined, renewAt: ttlSeconds && renewable ? at(0.5) : undefined };
}

const isInvalidToken = (error: unknown) => isDenied(error) && detailsOf(error).reason === "UNAUTHENTICATED";

/** Return the readable name of a token's entity, which the default policy lets it read. This consumes no limited use. */
async function readOwnName(token: string, { entity_id, num_uses }: Auth | TokenInfo): Promise<string | undefined> {
  if (!entity_id || num_uses) return undefined;
  const reading = api.read<{ readable_name?: string }>(`identity/entity/id/${entity_id}`, { token });
  return (await reading.catch(() => undefined))?.readable_name;
}

/** Return the session of a token that the user already has. Throws ApiError. */
export async function sessionOfToken(token: string): Promise<Session> {
  let info: TokenInfo | undefined;
  try {
    info = await api.read<TokenInfo>("auth/token/lookup-self", { token });
  } catch (error) {
    if (isInvalidToken(error)) throw new ApiError(403, "This token is not valid here, or it has expired.");
    if (!isDenied(error)) throw error; // a valid token without the default policy cannot look itself up
  }
  return {
    token,
    displayName: withName(info?.display_name || "token", info && (await readOwnName(token, info))),
    user: info?.entity_id || info?.accessor,
    namespace: currentNamespace(),
    issued: false,
    limitedUses: Boolean(info?.num_uses),
    ...lifetimeOf(info?.ttl ?? 0, false),
  };
}

/** Return the session of a login. */
export async function sessionOfAuth(auth: Auth): Promise<Session> {
  const name = auth.metadata?.username ?? (await readOwnName(auth.client_token, auth));
  return {
    token: auth.client_token,
    displayName: name || (auth.metadata?.email ?? auth.metadata?.role ?? "Account"),
    user: auth.entity_id || auth.accessor,
    namespace: currentNamespace(),
    issued: true,
    limitedUses: Boolean(auth.num_uses),
    ...lifetimeOf(auth.lease_duration, auth.renewable && !auth.num_uses),
  };
}

function forget(reason: string): void {
  logoutReason.set(reason);
  idleWarning.set(false);
  expiryWarning.set(false);
  keepDraft(session.value?.user);
  if (session.value) sessionStorage.setItem(OWNER_KEY, JSON.stringify(ownerOf(session.value)));
  challenge.value?.cancel(); // it has no dialog while the node is sealed
  clearToasts();
  session.set(null);
}

/** End the session in every tab. Revoking is never implicit, because it also revokes child tokens and leases. */
export async function logOut(reason = "", { revoke = false } = {}): Promise<void> {
  if (!session.value) return;
  const { token, namespace } = session.value;
  forget(reason);
  if (!reason) {
    // The user asked to log out, and confirmed that.
    discardDraft();
    localStorage.setItem(LOGOUT_KEY, randomId());
    void endProviderSession();
  }
  tell({ kind: "end", token, reason });
  if (!revoke) return;
  try {
    await api.write("auth/token/revoke-self", {}, { token, namespace });
  } catch (error) {
    if (!isInvalidToken(error) && !session.value) {
      logoutReason.set(`${reason} Your token could not be revoked, and remains valid until it expires.`.trim());
    }
  }
}

async function renew(current: Session): Promise<void> {
  const { token, namespace } = current;
  session.set({ ...current, renewAt: Date.now() + RENEW_RETRY_MS });
  let lifetime: Pick<Session, "expiresAt" | "renewAt">;
  try {
    const { auth } = await request<{ auth: Auth }>("POST", "auth/token/renew-self", { token, namespace, body: {} });
    lifetime = lifetimeOf(auth.lease_duration || 1, auth.renewable);
  } catch (error) {
    if (!isDenied(error)) return; // tried again after RENEW_RETRY_MS
    lifetime = { renewAt: undefined };
  }
  if (session.value?.token !== token) return;
  session.set({ ...session.value, ...lifetime });
  offerSession();
}

/** Return why a session is over, if it is. It uses the wall clock, because timers stop while the computer sleeps. */
function findEndReason({ lastLogout, expiresAt }: Session, lastActiveAt: number): string | undefined {
  const now = Date.now();
  if (lastLogout !== readLastLogout()) return "You logged out in another tab.";
  if (now - lastActiveAt >= IDLE_MS) return `You were logged out after ${IDLE_MINUTES} minutes without activity.`;
  if (expiresAt && now >= expiresAt) return "Your token has expired.";
  return undefined;
}

function checkDeadlines(): void {
  const current = session.value;
  if (!current) return;
  const now = Date.now();
  const reason = findEndReason(current, activeAt);
  if (reason) {
    // This tab may have missed activity or a renewal, so each of the others decides for itself.
    forget(reason);
    tell({ kind: "ask" });
  } else {
    if (now - activeAt >= IDLE_MS - IDLE_WARNING_MS && !idleWarning.value) idleWarning.set(true);
    expiryWarning.set(now >= (current.expiresAt ?? Infinity) - EXPIRY_WARNING_MS);
    if (current.renewAt && now >= current.renewAt) void renew(current);
  }
}

function recordActivity(): void {
  if (!session.value || Date.now() - activeAt < 1000) return;
  checkDeadlines();
  if (!session.value) return;
  setActiveAt(Date.now());
  offerSession();
}

/** Log out if the token was revoked. A request in another namespace also reports an invalid token, so ask again. */
async function checkToken(): Promise<void> {
  if (!session.value || !isInvalidToken(lastFailure.value)) return;
  const { token, namespace } = session.value;
  const error = await api.read("auth/token/lookup-self", { token, namespace }).catch((failure: unknown) => failure);
  if (isInvalidToken(error) && session.value?.token === token) {
    await logOut("Your token has expired or was revoked.");
  }
}

/** Whether this tab, which is logged out, can take another tab's login without losing anything or changing its user. */
function acceptsLogin(offered: Session): boolean {
  if (hasUnsavedChanges()) return false; // such as an unwrapped secret, which is shown only once
  const owner: Owner | null = JSON.parse(sessionStorage.getItem(OWNER_KEY) ?? "null");
  if (owner && owner.lastLogout === offered.lastLogout && owner.user !== ownerOf(offered).user) return false;
  return !keptDraft.value || offered.user === keptDraft.value.user;
}

export function watchSession(): void {
  if (!session.value) tell({ kind: "ask" });
  checkDeadlines();
  setInterval(checkDeadlines, 1000);
  for (const type of ["storage", "pageshow"]) addEventListener(type, checkDeadlines);
  for (const type of ["pointerdown", "keydown", "wheel", "input"]) {
    addEventListener(type, recordActivity, { capture: true, passive: true });
  }
  lastFailure.subscribe(checkToken);

  tabs.onmessage = ({ data: message }: MessageEvent<TabMessage>) => {
    const token = session.value?.token;
    if (message.kind === "ask") {
      checkDeadlines();
      offerSession();
    } else if (message.kind === "end") {
      if (message.token === token) forget(message.reason);
    } else if (token ? message.session.token === token : acceptsLogin(message.session)) {
      if (findEndReason(message.session, message.activeAt)) return;
      if (!token) resumeDraft(message.session.user);
      setActiveAt(token ? Math.max(activeAt, message.activeAt) : message.activeAt);
      session.set(message.session);
    }
  };
}
