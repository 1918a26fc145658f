/** The status of DR and performance replication. It needs no token, so it also works on a DR secondary. */
import { Waypoints } from "lucide";
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { Alert, Async, Badge, Card, Details, Empty, Stat, Table, Time } from "../../components";
import { formatCount, formatDuration } from "../../lib/format";
import { capitalize } from "../../lib/text";
import { ClusterFrame } from "./Overview";
import { LEADER_REFRESH_MS, WITHOUT_TOKEN } from "./status";

interface Lag {
  lag_entries: number | null;
  lag_ms: number | null;
}

/** The addresses of a secondary's nodes that its primary could not call back, by node ID. */
interface Reachability {
  unreachable_nodes?: Record<string, string>;
}

interface Enabled {
  epoch: { number: number };
  stop_writes_after_seconds: number;
  has_unsent: boolean;
}

interface PrimaryStatus extends Enabled {
  mode: "primary";
  fenced: boolean;
  invited: string[];
  secondaries: (Lag &
    Reachability & {
      node_id: string;
      cluster_name: string;
      connection_status: string;
      state: string;
      last_heartbeat: string | null;
    })[];
}

interface SecondaryStatus extends Enabled, Lag, Reachability {
  mode: "secondary";
  activity: string;
  trouble: string;
  primary: { cluster_name: string } | null;
  last_contact: string | null;
  whole: boolean;
  problems: string[];
  last_check: string | null;
}

type Status = { mode: "disabled" } | PrimaryStatus | SecondaryStatus;

function Unreachable({ secondaries }: { secondaries: Reachability[] }) {
  const nodes = secondaries.flatMap(({ unreachable_nodes = {} }) => Object.entries(unreachable_nodes));
  if (!nodes.length) return null;
  return (
    <Alert tone="warning">
      The primary cannot reach {nodes.map(([id, address]) => `${id} at ${address}`).join(", ")}, and could not follow it
      after a failover. Correct the secondary's cluster address, or the firewall.
    </Alert>
  );
}

const MODES = [
  [
    "dr",
    "Disaster recovery",
    "A DR secondary holds a full copy, including tokens and leases, and serves after a promotion.",
  ],
  ["performance", "Performance replication", "A performance secondary serves reads in another region."],
] as const;

const formatLag = (ms: number | null) => (ms === null ? "Unknown" : ms < 1000 ? `${ms} ms` : formatDuration(ms / 1000));

export function Replication() {
  const statuses = useQuery(
    (signal) => api.read<Record<"dr" | "performance", Status>>("sys/replication/status", { ...WITHOUT_TOKEN, signal }),
    [],
    { refreshMs: LEADER_REFRESH_MS },
  );
  return (
    <ClusterFrame tab="Replication">
      <Async query={statuses}>
        {(data) =>
          MODES.map(([mode, title, purpose]) => {
            const status = data[mode];
            const badge = (
              <Badge tone={status.mode === "disabled" ? "neutral" : "info"}>{capitalize(status.mode)}</Badge>
            );
            return (
              <Card key={mode} title={title} actions={badge}>
                {status.mode === "disabled" ? (
                  <Empty icon={Waypoints} title="Not enabled">
                    {purpose} To begin, run <code>holdfast write -f sys/replication/{mode}/primary/enable</code>.
                  </Empty>
                ) : (
                  <>
                    {status.has_unsent && (
                      <Alert tone="warning">
                        This cluster has retained writes that its successor never received. Review them in
                        sys/replication/dr/unsent.
                      </Alert>
                    )}
                    <Unreachable secondaries={status.mode === "primary" ? status.secondaries : [status]} />
                    {status.mode === "primary" ? (
                      <Primary mode={mode} status={status} />
                    ) : (
                      <Secondary status={status} />
                    )}
                  </>
                )}
              </Card>
            );
          })
        }
      </Async>
    </ClusterFrame>
  );
}

function Primary({ mode, status }: { mode: string; status: PrimaryStatus }) {
  const { secondaries, stop_writes_after_seconds: limit } = status;
  const following = secondaries.filter(
    ({ connection_status, state }) => connection_status === "connected" && state === "following",
  );
  const lags = secondaries.map(({ lag_ms, connection_status }) => (connection_status === "connected" ? lag_ms : null));
  const largestLag = lags.length && !lags.includes(null) ? Math.max(...(lags as number[])) : null;
  return (
    <>
      {status.fenced && (
        <Alert tone="danger">This primary rejects writes, because it has lost contact with its secondaries.</Alert>
      )}
      <div class="stats">
        <Stat
          label="Secondaries following"
          tone={following.length < secondaries.length ? "warning" : following.length ? "success" : "neutral"}
          note="Each reports its own readiness"
        >
          {following.length} of {secondaries.length}
        </Stat>
        <Stat label="Largest lag">{secondaries.length ? formatLag(largestLag) : "–"}</Stat>
        <Stat label="Stops writes after" note="Without contact with a secondary">
          {limit ? formatDuration(limit) : "Never"}
        </Stat>
        <Stat label="Epoch">{status.epoch.number}</Stat>
      </div>
      <Table
        label="Secondaries"
        rows={secondaries}
        rowKey={({ node_id }) => node_id}
        empty={
          <Empty title="No secondary follows this primary">
            To add one, create an activation token with{" "}
            <code>holdfast write sys/replication/{mode}/primary/secondary-token id=NAME</code>.
          </Empty>
        }
        columns={[
          { header: "Secondary", cell: ({ node_id }) => <strong>{node_id}</strong> },
          { header: "Cluster", secondary: true, cell: ({ cluster_name }) => cluster_name },
          {
            header: "State",
            cell: ({ connection_status: connection, state }) =>
              connection === "connected" ? (
                <Badge tone={state === "following" ? "success" : "warning"}>{state}</Badge>
              ) : (
                <Badge tone="danger">{connection}</Badge>
              ),
          },
          { header: "Last contact", secondary: true, cell: ({ last_heartbeat }) => <Time value={last_heartbeat} /> },
          { header: "Entries behind", numeric: true, secondary: true, cell: ({ lag_entries }) => lag_entries ?? "–" },
          {
            header: "Lag",
            numeric: true,
            cell: (secondary) => formatLag(lags[secondaries.indexOf(secondary)] ?? null),
          },
        ]}
      />
      {status.invited.length > 0 && (
        <p class="muted">Activation tokens that are not used yet: {status.invited.join(", ")}</p>
      )}
    </>
  );
}

function Secondary({ status }: { status: SecondaryStatus }) {
  return (
    <>
      {status.trouble && (
        <Alert tone="danger" title="The primary is not reachable">
          {capitalize(status.trouble)}
        </Alert>
      )}
      {status.problems.length > 0 && (
        <Alert tone="warning" title="Not ready for a promotion">
          {status.problems.map(capitalize).join("\n")}
        </Alert>
      )}
      <div class="stats">
        <Stat
          label="Readiness"
          tone={status.whole ? "success" : "danger"}
          note={
            status.last_check && (
              <>
                Checked <Time value={status.last_check} />
              </>
            )
          }
        >
          {status.whole ? "Ready to promote" : "Not ready"}
        </Stat>
        <Stat label="Lag" note={`${formatCount(status.lag_entries ?? 0, "entry", "entries")} behind`}>
          {formatLag(status.lag_ms)}
        </Stat>
        <Stat label="Epoch">{status.epoch.number}</Stat>
      </div>
      <Details
        items={[
          ["Primary", status.primary?.cluster_name ?? null],
          ["Activity", capitalize(status.activity)],
          ["Last contact", <Time key="contact" value={status.last_contact} />],
        ]}
      />
    </>
  );
}
