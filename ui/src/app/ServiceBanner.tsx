import { Alert } from "../components";
import { useStore } from "../lib/store";
import { seal } from "./seal";

/** The server's advice marks commands with backticks. */
export function Advice({ text }: { text: string }) {
  return <>{text.split("`").map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}</>;
}

/** Says why an unsealed node accepts no login. */
export function ServiceBanner() {
  const { status } = useStore(seal);
  const isDrSecondary = status?.reason === "dr_secondary";
  if (!status || status.sealed || (status.ready && !isDrSecondary)) return null;
  return (
    <Alert tone="warning" title={isDrSecondary ? "This cluster is a DR secondary" : "This node is not ready"}>
      {isDrSecondary ? (
        "It serves no clients until it is promoted. Log in at the primary."
      ) : (
        <Advice text={status.next_step} />
      )}
    </Alert>
  );
}
