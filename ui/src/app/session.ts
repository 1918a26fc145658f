/** The login of this browser tab. It is in sessionStorage, so it survives a reload and ends with the tab. */
import { Store, useStore } from "../lib/store";

const KEY = "holdfast.session";

export const IDLE_MINUTES = 15;
export const IDLE_MS = IDLE_MINUTES * 60_000;

export interface Session {
  token: string;
  displayName: string;
  /** Identifies the user across logins: the entity ID or, without an entity, the token's accessor. */
  user?: string;
  /** A random ID, which tells logins apart if their user is unknown. */
  loginId?: string;
  /** The namespace of the login. */
  namespace: string;
  /** Whether the UI obtained the token by logging in. A token that the user pasted is never renewed or revoked. */
  issued: boolean;
  /** Whether each request consumes one of the token's uses. Screens then omit optional requests. */
  limitedUses?: boolean;
  /** When the token expires and when to renew it, in milliseconds since the epoch. */
  expiresAt?: number;
  renewAt?: number;
  /** Identifies the browser's last logout before this login. Any later logout ends the session. */
  lastLogout?: string;
}

export const session = new Store<Session | null>(JSON.parse(sessionStorage.getItem(KEY) ?? "null"));
export const useSession = (): Session | null => useStore(session);

session.subscribe(() => {
  if (session.value) sessionStorage.setItem(KEY, JSON.stringify(session.value));
  else sessionStorage.removeItem(KEY);
});
