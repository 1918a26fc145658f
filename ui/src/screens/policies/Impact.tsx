/** Which recent requests a draft policy would newly deny or allow. */
import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import {
  Alert,
  Async,
  Badge,
  Button,
  Card,
  Empty,
  type Named,
  PersonName,
  Segmented,
  Stat,
  Table,
  Time,
} from "../../components";
import { formatCount } from "../../lib/format";
import { capitalize } from "../../lib/text";
import { type Coverage, CoverageGaps } from "../audit/Coverage";

interface Change extends Named {
  change: keyof typeof CHANGES;
  namespace: string;
  path: string;
  operation: string;
  display_name: string;
  entity_id: string;
  count: number;
  last: string;
  detail: string;
  line: number;
}

interface Analysis extends Coverage, Record<"requests" | "unchanged" | keyof typeof CHANGES, number> {
  changes: Change[];
  truncated: boolean;
  /** The requests that the time limit left out. */
  not_evaluated: number;
}

const CHANGES = {
  newly_denied: ["Newly denied", "danger"],
  unknown: ["Unknown", "warning"],
  newly_allowed: ["Newly allowed", "info"],
} as const;

const PERIODS = ["1h", "24h", "7d", "30d"] as const;

const clientOf = (change: Change) => <PersonName person={change} identifier={change.display_name} />;

/** An empty `policy` stands for deleting the policy. `compact` shows only the totals. */
export function Impact(props: {
  name: string;
  policy: string;
  compact?: boolean;
  onSelectLine?: (line: number) => void;
}) {
  const { name, policy, compact, onSelectLine } = props;
  const [start, setStart] = useState<(typeof PERIODS)[number]>("24h");
  const analysis = useQuery(
    (signal) => api.write<Analysis>("sys/access-analysis/policy", { name, policy, start }, { signal }),
    [name, policy, start],
  );
  if (compact) {
    return (
      <Async query={analysis}>
        {(result) => (
          <>
            <Alert tone={result.newly_denied || result.unknown ? "warning" : "info"}>
              Of {formatCount(result.requests, "request")} with this policy in the last 24 hours, {result.newly_denied}{" "}
              would be newly denied, {result.newly_allowed} newly allowed, and {result.unknown} cannot be decided.
            </Alert>
            <Skipped count={result.not_evaluated} />
            <CoverageGaps coverage={result} />
          </>
        )}
      </Async>
    );
  }
  return (
    <Card
      title="Effect on recent requests"
      description="The audit log's requests by tokens with this policy, evaluated with your draft. Nothing is saved."
      actions={<Segmented label="Period" value={start} options={PERIODS} onChange={setStart} />}
    >
      <Async query={analysis}>
        {(result) => (
          <>
            <div class="stats">
              {Object.entries(CHANGES).map(([change, [label, tone]]) => {
                const count = result[change as keyof typeof CHANGES];
                return (
                  <Stat key={change} label={label} tone={count ? tone : "neutral"}>
                    {count}
                  </Stat>
                );
              })}
              <Stat label="Unchanged">{result.unchanged}</Stat>
            </div>
            <CoverageGaps coverage={result} />
            <Table
              label="Changed requests"
              rows={result.changes}
              rowKey={(row) => JSON.stringify(row)}
              empty={
                <Empty
                  title={result.requests ? "The draft changes no recent request" : "No recent request used this policy"}
                />
              }
              columns={[
                {
                  header: "Change",
                  cell: ({ change }) => <Badge tone={CHANGES[change][1]}>{CHANGES[change][0]}</Badge>,
                },
                {
                  header: "Request",
                  cell: (row) => (
                    <>
                      <code>{`${row.operation} ${row.namespace}${row.path}`}</code>
                      <p class="phone-only">{clientOf(row)}</p>
                      <p class="muted">{capitalize(row.detail)}</p>
                    </>
                  ),
                },
                { header: "Client", secondary: true, cell: clientOf },
                { header: "Last", secondary: true, cell: ({ last }) => <Time value={last} /> },
                { header: "Count", numeric: true, secondary: true, cell: ({ count }) => count.toLocaleString("en") },
                {
                  header: "Rule",
                  actions: true,
                  secondary: true,
                  cell: ({ line }) =>
                    line > 0 && (
                      <Button small onClick={() => onSelectLine?.(line)}>
                        Line {line}
                      </Button>
                    ),
                },
              ]}
            />
            <Skipped count={result.not_evaluated} />
            {result.truncated && <p class="muted">Only the most frequent changes are listed.</p>}
          </>
        )}
      </Async>
    </Card>
  );
}

function Skipped({ count }: { count: number }) {
  if (!count) return null;
  return <Alert tone="warning">The analysis reached its limit, and left out {formatCount(count, "request")}.</Alert>;
}
