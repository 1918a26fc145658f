import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { Alert, Async, Badge, Card, Empty, Page, Table } from "../../components";

const REFRESH = { refreshMs: 5000 };

const STATES = {
  healthy: { tone: "success", label: "Healthy" },
  failing: { tone: "warning", label: "Failing" },
  open: { tone: "danger", label: "Breaker open" },
} as const;

interface OfMount {
  namespace: string;
  mount: string;
  rejected: number;
}

interface Destination extends OfMount {
  address: string;
  node_id: string;
  state: keyof typeof STATES;
  in_flight: number;
  failures: number;
  last_error: string;
}

interface DestinationReport {
  destinations: Destination[];
  truncated: boolean;
  missing_nodes: string[];
}

interface Consumer extends OfMount {
  limit: string;
  client: string;
  in_use: number;
  waiting: number;
}

interface Limit {
  name: string;
  capacity: number;
  in_use: number;
  waiting: number;
  reached: number;
}

const mountOf = (row: OfMount) => row.namespace + row.mount;

function useReport<T>(path: string) {
  return useQuery((signal) => api.read<T & { node_id: string }>(path, { signal }), [], REFRESH);
}

export function Capacity() {
  const calls = useReport<DestinationReport>("sys/destinations");
  const usage = useReport<{ consumers: Consumer[]; limits: Limit[] }>("sys/capacity");
  const missing = calls.data?.missing_nodes.join(", ");
  const onNode = (report?: { node_id: string }) => report && `On node ${report.node_id}`;
  return (
    <Page
      title="Capacity"
      description="The servers that this namespace depends on, and its heaviest users. Secrets engines call their servers from the leader."
    >
      {calls.data?.truncated && <Alert>Some destinations are omitted. Select a namespace to see them.</Alert>}
      {missing && <Alert>These nodes did not report their destinations: {missing}.</Alert>}
      <Card title="Destinations" description="On all nodes" flush>
        <Async query={calls}>{({ destinations }) => <Destinations rows={destinations} />}</Async>
      </Card>
      <Card title="Heaviest consumers" description={onNode(usage.data)} flush>
        <Async query={usage}>{({ consumers }) => <Consumers rows={consumers} />}</Async>
      </Card>
      {usage.data && usage.data.limits.length > 0 && (
        <Card title="Limits" flush>
          <Limits rows={usage.data.limits} />
        </Card>
      )}
    </Page>
  );
}

function Destinations({ rows }: { rows: Destination[] }) {
  return (
    <Table
      label="Destinations"
      rows={rows}
      rowKey={(row) => `${mountOf(row)} ${row.address} ${row.node_id}`}
      empty={<Empty title="No mount has called another server recently" />}
      columns={[
        { header: "Mount", cell: mountOf },
        { header: "Address", cell: (row) => <code>{row.address}</code> },
        { header: "Node", cell: (row) => row.node_id },
        { header: "State", cell: ({ state }) => <Badge tone={STATES[state].tone}>{STATES[state].label}</Badge> },
        { header: "In flight", cell: (row) => row.in_flight, numeric: true, secondary: true },
        { header: "Failures", cell: (row) => row.failures, numeric: true, secondary: true },
        { header: "Rejected", cell: (row) => row.rejected, numeric: true, secondary: true },
        { header: "Last error", cell: (row) => row.last_error, secondary: true },
      ]}
    />
  );
}

function Consumers({ rows }: { rows: Consumer[] }) {
  return (
    <Table
      label="Heaviest consumers"
      rows={rows}
      rowKey={(row) => rows.indexOf(row)}
      empty={<Empty title="Nothing is in use" />}
      columns={[
        { header: "Limit", cell: (row) => <code>{row.limit}</code> },
        { header: "Mount", cell: mountOf },
        { header: "Client", cell: (row) => row.client, secondary: true },
        { header: "In use", cell: (row) => row.in_use, numeric: true },
        { header: "Waiting", cell: (row) => row.waiting, numeric: true },
        { header: "Rejected", cell: (row) => row.rejected, numeric: true, secondary: true },
      ]}
    />
  );
}

function Limits({ rows }: { rows: Limit[] }) {
  return (
    <Table
      label="Limits"
      rows={rows}
      rowKey={(row) => row.name}
      columns={[
        { header: "Limit", cell: (row) => <code>{row.name}</code> },
        { header: "In use", cell: (row) => `${row.in_use} of ${row.capacity}`, numeric: true },
        { header: "Waiting", cell: (row) => row.waiting, numeric: true },
        { header: "Times reached", cell: (row) => row.reached, numeric: true, secondary: true },
      ]}
    />
  );
}
