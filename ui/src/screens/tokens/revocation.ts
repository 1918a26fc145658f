/** Revokes a token or a lease, and reports what happened. */
import { toast } from "../../components";
import { announceSaved, save } from "../generated/ObjectForm";

const NOTHING_REVOKED = "nothing was revoked";

/** The server also succeeds if it finds nothing, and then says so in a warning. */
export async function revokeAndAnnounce(path: string, body: Record<string, string>, message: string): Promise<void> {
  const saved = await save(path, body);
  const nothing = saved.warnings?.find((warning) => warning.startsWith(NOTHING_REVOKED));
  if (nothing) toast(nothing.charAt(0).toUpperCase() + nothing.slice(1), "danger");
  else announceSaved(message, saved);
}
