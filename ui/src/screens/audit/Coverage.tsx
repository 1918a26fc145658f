import { Alert } from "../../components";
import { formatTime } from "../../lib/format";
import { capitalize } from "../../lib/text";

/** A period in which a node's audit log was not searched. An empty `node` means all nodes. */
export interface Gap {
  node: string;
  start: string;
  end: string;
  reason: string;
  message: string;
}

export interface Coverage {
  start: string;
  end: string;
  nodes: string[];
  complete: boolean;
  gaps: Gap[];
}

const GAPS_SHOWN = 8;

export const hasNoDevice = ({ gaps }: Coverage): boolean => gaps.some(({ reason }) => reason === "no_file_device");

/** Return whether a search missed entries. The time before auditing was enabled has none. */
export const hasGaps = ({ gaps }: Coverage): boolean => gaps.some(({ reason }) => reason !== "not_enabled");

/** Names what a result could not cover, so that nobody takes a missing entry for proof. */
export function CoverageGaps({ coverage: { gaps } }: { coverage: Coverage }) {
  const missing = gaps.filter(({ reason }) => reason !== "not_enabled");
  const beginning = gaps.find(({ reason }) => reason === "not_enabled")?.end;
  const describe = ({ node, start, end, message }: Gap) =>
    `${node || "All nodes"}, ${formatTime(new Date(start))} to ${formatTime(new Date(end))}: ${capitalize(message)}`;
  return (
    <>
      {missing.length > 0 && (
        <Alert tone="warning" title="The result is incomplete">
          {missing.slice(0, GAPS_SHOWN).map(describe).join("\n")}
          {missing.length > GAPS_SHOWN &&
            `\nAnd ${missing.length - GAPS_SHOWN} more gaps. Choose a shorter period to see them.`}
        </Alert>
      )}
      {beginning && <p class="muted">The audit log begins at {formatTime(new Date(beginning))}.</p>}
    </>
  );
}
