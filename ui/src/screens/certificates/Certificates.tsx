/** The certificates of a PKI engine, ordered by expiry. */
import { Ban, Download, FileBadge, Plus } from "lucide";
import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { usePages } from "../../api/paging";
import { useQuery } from "../../api/query";
import { Link, setQuery, useLocation } from "../../app/router";
import {
  Allowed,
  AllowedUnder,
  Async,
  Badge,
  Button,
  Card,
  CodeBlock,
  ConfirmButton,
  Details,
  Dialog,
  Empty,
  LinkButton,
  LoadMore,
  SearchField,
  Segmented,
  Stat,
  Table,
  Time,
  toast,
} from "../../components";
import { download } from "../../lib/download";
import { formatCount } from "../../lib/format";
import { matchesFilter } from "../../lib/text";
import { RoleOperation } from "../credentials/RoleOperation";
import { MountScreen } from "../mounts/MountScreen";

interface Certificate {
  serial: string;
  common_name: string;
  dns_names: string[];
  issuer: string;
  is_ca: boolean;
  not_before: string;
  not_after: string;
  revocation_time: number;
}

const PAGE_SIZE = 5000;
const DAY_MS = 86_400_000;
const VIEWS = ["Valid", "Expiring", "Expired", "Revoked", "All"] as const;

const STATUSES = {
  week: ["Under 7 days", "danger"],
  month: ["Under 30 days", "warning"],
  valid: ["Valid", "success"],
  expired: ["Expired", "neutral"],
  revoked: ["Revoked", "neutral"],
} as const;
type Status = keyof typeof STATUSES;

const VIEW_STATUSES: Record<(typeof VIEWS)[number], Status[]> = {
  Valid: ["week", "month", "valid"],
  Expiring: ["week", "month"],
  Expired: ["expired"],
  Revoked: ["revoked"],
  All: Object.keys(STATUSES) as Status[],
};

function statusOf({ not_after, revocation_time }: Certificate): Status {
  const days = (Date.parse(not_after) - Date.now()) / DAY_MS;
  return revocation_time ? "revoked" : days <= 0 ? "expired" : days < 7 ? "week" : days < 30 ? "month" : "valid";
}

function StatusBadge({ certificate }: { certificate: Certificate }) {
  const [label, tone] = STATUSES[statusOf(certificate)];
  return <Badge tone={tone}>{label}</Badge>;
}

const nameOf = ({ common_name, dns_names, serial }: Certificate) => common_name || dns_names[0] || serial;

export function Certificates() {
  return (
    <MountScreen
      title="Certificates"
      description="Issued certificates, the next to expire first."
      icon={FileBadge}
      to="/certificates"
      types={["pki"]}
      task={{ label: "Set up a CA", to: "/guided/ca" }}
    >
      {({ name }) => <CertificateList mount={name} />}
    </MountScreen>
  );
}

function CertificateList({ mount }: { mount: string }) {
  const { query } = useLocation();
  const view = VIEWS.find((name) => name === query.get("view")) ?? "Valid";
  const [filter, setFilter] = useState("");
  const [issuing, setIssuing] = useState(false);
  const pages = usePages<Certificate[]>(
    async (previous, signal) => {
      const options = { query: { limit: PAGE_SIZE, after: previous?.at(-1)?.serial }, signal };
      const { keys, key_info = {} } = await api.list<Certificate>(`${mount}/certs/detailed`, options);
      return keys.map((serial) => ({ ...(key_info[serial] as Certificate), serial }));
    },
    (page) => page.length >= PAGE_SIZE,
    [mount],
  );
  const all = pages.data?.flat() ?? [];
  const count = (...statuses: Status[]) => all.filter((certificate) => statuses.includes(statusOf(certificate))).length;
  const rows = all
    .filter(
      (one) =>
        VIEW_STATUSES[view].includes(statusOf(one)) &&
        matchesFilter(filter, one.common_name, one.serial, ...one.dns_names),
    )
    .sort((a, b) => (Date.parse(a.not_after) - Date.parse(b.not_after)) * (view === "Expired" ? -1 : 1));
  const serial = query.get("serial");
  const setUp = (
    <LinkButton variant="primary" to="/guided/ca" query={{ mount }}>
      Set up a CA
    </LinkButton>
  );
  return (
    <>
      {pages.data && (
        <div class="stats">
          <Stat label="Expire within 7 days" tone={count("week") ? "danger" : "neutral"}>
            {count("week")}
          </Stat>
          <Stat label="Expire in 7 to 30 days" tone={count("month") ? "warning" : "neutral"}>
            {count("month")}
          </Stat>
          <Stat label="Valid for longer">{count("valid")}</Stat>
          <Stat label="Expired or revoked">{count("expired", "revoked")}</Stat>
        </div>
      )}
      <div class="row">
        <SearchField label="Filter by name or serial number" value={filter} onChange={setFilter} />
        <Segmented label="Status" options={VIEWS} value={view} onChange={(name) => setQuery({ view: name })} />
        <AllowedUnder path={`${mount}/issue/`}>
          <Button variant="primary" icon={Plus} onClick={() => setIssuing(true)}>
            Issue
          </Button>
        </AllowedUnder>
      </div>
      <Card flush>
        <LoadMore onLoad={pages.loadMore}>
          The counts and the order cover only the {formatCount(all.length, "certificate")} loaded so far.
        </LoadMore>
        <Async
          query={pages}
          denied={{ title: "You cannot list the certificates", advice: "Issuing one does not require the list." }}
        >
          {() => (
            <Table
              key={view + filter}
              label="Certificates"
              rows={rows}
              rowKey={(row) => row.serial}
              empty={
                all.length ? (
                  <Empty title="No certificate matches" />
                ) : (
                  <Empty icon={FileBadge} title="No certificates are stored" action={setUp} />
                )
              }
              columns={[
                {
                  header: "Name",
                  cell: (row) => (
                    <span class="chips">
                      <Link class="wrap" to="/certificates" query={{ mount, view, serial: row.serial }}>
                        {nameOf(row)}
                      </Link>
                      {row.is_ca && <Badge tone="info">CA</Badge>}
                    </span>
                  ),
                },
                { header: "Expires", cell: ({ not_after }) => <Time value={not_after} /> },
                { header: "Status", secondary: true, cell: (row) => <StatusBadge certificate={row} /> },
                { header: "Issuer", secondary: true, cell: ({ issuer }) => <span class="muted">{issuer}</span> },
                {
                  header: "Serial number",
                  secondary: true,
                  cell: (row) => <code class="muted">{row.serial.slice(0, 17)}…</code>,
                },
              ]}
            />
          )}
        </Async>
      </Card>
      {serial && (
        <CertificateDialog
          mount={mount}
          serial={serial}
          summary={all.find((one) => one.serial === serial)}
          onRevoked={pages.reload}
        />
      )}
      {issuing && (
        <Dialog wide title="Issue a certificate" onClose={() => setIssuing(false)}>
          <RoleOperation mount={mount} list="roles" template="issue/{role}" submitLabel="Issue" onDone={pages.reload} />
        </Dialog>
      )}
    </>
  );
}

function CertificateDialog({
  mount,
  serial,
  summary,
  onRevoked,
}: {
  mount: string;
  serial: string;
  summary?: Certificate;
  onRevoked: () => void;
}) {
  const path = `${mount}/cert/${serial}`;
  const stored = useQuery(
    (signal) => api.read<{ certificate: string; revocation_time: number }>(path, { signal }),
    [path],
  );
  const name = summary ? nameOf(summary) : serial;
  const revoke = async () => {
    await api.write(`${mount}/revoke`, { serial_number: serial });
    toast(`Revoked ${name}`);
    stored.reload();
    onRevoked();
  };
  return (
    <Dialog wide title={name} onClose={() => setQuery({ serial: "" })}>
      <Async query={stored}>
        {({ certificate, revocation_time }) => (
          <>
            <Details
              items={[
                ["Status", summary && <StatusBadge certificate={summary} />],
                ["DNS names", summary?.dns_names.join(", ")],
                ["Issuer", summary?.issuer],
                ["Valid from", summary && <Time absolute value={summary.not_before} />],
                ["Valid until", summary && <Time absolute value={summary.not_after} />],
                ["Revoked", revocation_time ? <Time key="revoked" absolute value={revocation_time} /> : undefined],
                ["Serial number", <code key="serial">{serial}</code>],
              ]}
            />
            <CodeBlock label="certificate" text={certificate.trim()} />
            <div class="row">
              <Button icon={Download} onClick={() => download(`${name}.pem`, certificate)}>
                Download
              </Button>
              {!revocation_time && (
                <Allowed path={`${mount}/revoke`}>
                  <ConfirmButton icon={Ban} action="Revoke" question={`Revoke ${name}?`} onConfirm={revoke}>
                    <p>Clients that check the CRL or OCSP then reject this certificate. This cannot be undone.</p>
                  </ConfirmButton>
                </Allowed>
              )}
            </div>
          </>
        )}
      </Async>
    </Dialog>
  );
}
