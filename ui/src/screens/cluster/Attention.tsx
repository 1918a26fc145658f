import { type Envelope, request } from "../../api/client";
import { useQuery } from "../../api/query";
import { Link } from "../../app/router";
import { Advice } from "../../app/ServiceBanner";
import { Alert, Async, Badge, Button, Card, Empty, Page, Table, Time } from "../../components";
import { type Mount, useMounts } from "../mounts/mounts";

const ITEMS_MAX = 1000;

const REASONS = {
  not_revoked: { tone: "danger", label: "Not revoked" },
  not_rotated: { tone: "danger", label: "Not rotated" },
  not_delivered: { tone: "danger", label: "Not delivered" },
  removed: { tone: "warning", label: "Still removed" },
  expired: { tone: "danger", label: "Expired" },
  expiring: { tone: "warning", label: "Expiring" },
  fallback: { tone: "danger", label: "Fallback in use" },
  restored: { tone: "danger", label: "Not repaired after a restore" },
  skipped: { tone: "danger", label: "Skipped after a failure" },
  near_limit: { tone: "warning", label: "Near its version limit" },
  name_conflict: { tone: "warning", label: "Name conflict" },
  duplicate: { tone: "danger", label: "Duplicate key" },
  held: { tone: "warning", label: "Purges held" },
  irreversible: { tone: "danger", label: "May decode wrongly" },
  unchecked: { tone: "warning", label: "Not checked" },
} as const;

interface Item {
  path: string;
  kind: string;
  reason: keyof typeof REASONS;
  due: string;
  last_error: string;
  detail: string;
}

interface Report {
  items: Item[];
  next: string;
}

async function loadReport(signal: AbortSignal): Promise<Report & { warnings: string[] }> {
  const warnings: string[] = [];
  const items: Item[] = [];
  let next = "";
  do {
    const page: Envelope<Report> = await request("GET", "sys/attention", { signal, query: { after: next } });
    items.push(...page.data.items);
    warnings.push(...(page.warnings ?? []));
    next = page.data.next;
  } while (next && items.length < ITEMS_MAX);
  items.sort((a, b) => a.due.localeCompare(b.due) || a.path.localeCompare(b.path));
  return { items, next, warnings };
}

export function Attention() {
  const report = useQuery(loadReport, []);
  const [engines, methods] = [useMounts("secret"), useMounts("auth")];
  const reload = () => {
    for (const query of [report, engines, methods]) query.reload();
  };
  return (
    <Page
      title="Attention"
      description="Overdue revocations and rotations, fallbacks in use, and what expires within 30 days, in this namespace and below."
      actions={<Button onClick={reload}>Check again</Button>}
    >
      {report.data?.next && (
        <Alert>
          The list is incomplete. Select a namespace, or run <code>holdfast operator attention</code>.
        </Alert>
      )}
      {report.data?.warnings.map((warning) => (
        <Alert key={warning}>
          <Advice text={warning} />
        </Alert>
      ))}
      <Card flush>
        <Async query={report}>
          {({ items }) => <Items rows={items} engines={engines.data ?? []} methods={methods.data ?? []} />}
        </Async>
      </Card>
    </Page>
  );
}

type Destination = { to: string; query?: Record<string, string> };

/** Return the screen of an item in this namespace, if it has one. */
function destinationOf({ path, kind }: Item, engines: Mount[], methods: Mount[]): Destination | undefined {
  const inside = (prefix: string) => path.slice(prefix.length);
  if (path.startsWith("identity/entity/id/")) return { to: `/identity/entities/${inside("identity/entity/id/")}` };
  if (path.startsWith("sys/notifications/")) return { to: "/notifications" };
  if (path.startsWith("sys/leases/")) return { to: "/leases" };
  if (path.startsWith("sys/")) return undefined;
  const method = methods.find(({ name }) => path.startsWith(`auth/${name}/`));
  const mount = engines.find(({ name }) => path.startsWith(`${name}/`))?.name;
  if (kind === "lease" && (method || mount)) return { to: "/leases", query: { id: path } };
  if (!mount) return method && { to: `/auth-methods/${method.name}` };
  if (kind === "secret") return { to: `/secrets/${mount}/${inside(`${mount}/metadata/`)}` };
  if (kind === "key") return { to: "/transit", query: { mount, key: inside(`${mount}/keys/`) } };
  if (kind === "issuer" || kind === "crl") return { to: "/certificates", query: { mount, view: "Issuers" } };
  return { to: `/engines/${mount}` };
}

function Items({ rows, engines, methods }: { rows: Item[]; engines: Mount[]; methods: Mount[] }) {
  const renderPath = (item: Item) => {
    const destination = destinationOf(item, engines, methods);
    const path = <code>{item.path}</code>;
    return <div class="path-cell">{destination ? <Link {...destination}>{path}</Link> : path}</div>;
  };
  return (
    <Table
      label="Items that need attention"
      rows={rows}
      rowKey={(row) => rows.indexOf(row)}
      empty={<Empty title="Nothing that you may list needs attention" />}
      columns={[
        { header: "Path", cell: renderPath },
        { header: "Kind", cell: (row) => row.kind.replace("_", " "), secondary: true },
        { header: "Reason", cell: ({ reason }) => <Badge tone={REASONS[reason].tone}>{REASONS[reason].label}</Badge> },
        { header: "Due", cell: (row) => row.due && <Time value={row.due} /> },
        {
          header: "Details",
          cell: (row) => <Advice text={[row.detail, row.last_error].filter(Boolean).join(": ")} />,
          secondary: true,
        },
      ]}
    />
  );
}
