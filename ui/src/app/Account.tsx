import { CircleUser, LogOut } from "lucide";
import { useState } from "preact/hooks";
import { api } from "../api/client";
import { useQuery } from "../api/query";
import { Badge, Button, CopyButton, Details, Dialog, Time } from "../components";
import { logOut, type TokenInfo } from "./lifecycle";
import { confirmLeaving } from "./router";
import { IDLE_MINUTES, type Session, useSession } from "./session";

export function AccountButton() {
  const session = useSession();
  const [open, setOpen] = useState(false);
  if (!session) return null;
  return (
    <>
      <Button variant="ghost" icon={CircleUser} label={`Account: ${session.displayName}`} onClick={() => setOpen(true)}>
        <span class="truncate wide-only">{session.displayName}</span>
      </Button>
      {open && <AccountDialog session={session} onClose={() => setOpen(false)} />}
    </>
  );
}

function AccountDialog({ session, onClose }: { session: Session; onClose: () => void }) {
  const { namespace, limitedUses, expiresAt } = session;
  const { data: info } = useQuery(
    async (signal) => (limitedUses ? undefined : api.read<TokenInfo>("auth/token/lookup-self", { namespace, signal })),
    [],
  );
  const policies = [...new Set([...(info?.policies ?? []), ...(info?.identity_policies ?? [])])];
  return (
    <Dialog title={session.displayName} onClose={onClose}>
      <Details
        items={[
          ["Logged in to", namespace || "The root namespace"],
          [
            "Policies",
            info && (
              <div class="row">
                {policies.map((name) => (
                  <Badge key={name}>{name}</Badge>
                ))}
              </div>
            ),
          ],
          ["Token expires", expiresAt ? <Time key="expiry" value={new Date(expiresAt)} /> : info && "Never"],
          ["Idle logout", `After ${IDLE_MINUTES} minutes`],
        ]}
      />
      <p class="muted">
        Logging out removes the token from this browser.
        {session.issued && " Revoking it also revokes its child tokens and the dynamic credentials that it requested."}
      </p>
      <div class="row">
        <Button variant="primary" icon={LogOut} onClick={() => confirmLeaving() && logOut()}>
          Log out
        </Button>
        {session.issued && (
          <Button onClick={() => confirmLeaving() && logOut("", { revoke: true })}>Revoke and log out</Button>
        )}
        <CopyButton value={session.token} label="token">
          Copy token
        </CopyButton>
      </div>
    </Dialog>
  );
}
