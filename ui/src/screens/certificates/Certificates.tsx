/** The certificates of a PKI engine, ordered by expiry. */
import { Ban, Download, FileBadge, Plus } from "lucide";
import { useState } from "preact/hooks";
import { useGrantedUnder } from "../../api/access";
import { api, isDenied } from "../../api/client";
import { usePages } from "../../api/paging";
import { useQuery } from "../../api/query";
import { Link, setQuery, useLocation } from "../../app/router";
import {
  Allowed,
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
  Tabs,
  Time,
  toast,
} from "../../components";
import { download } from "../../lib/download";
import { formatCount } from "../../lib/format";
import { matchesFilter } from "../../lib/text";
import { RoleOperation } from "../credentials/RoleOperation";
import { MountScreen } from "../mounts/MountScreen";
import { Issuers, isIntermediate } from "./Issuers";
import { STATUSES, type Status, StatusBadge, type Summary, withStatuses } from "./status";

type Certificate = Summary & { serial: string };

const PAGE_SIZE = 5000;
const VIEWS = ["Valid", "Expiring", "Expired", "Revoked", "All"] as const;

const VIEW_STATUSES: Record<(typeof VIEWS)[number], Status[]> = {
  Valid: ["week", "month", "valid", "replaced"],
  Expiring: ["week", "month"],
  Expired: ["expired"],
  Revoked: ["revoked"],
  All: Object.keys(STATUSES) as Status[],
};

const nameOf = ({ common_name, dns_names, serial }: Certificate) => common_name || dns_names[0] || serial;

export function Certificates() {
  const showsIssuers = useLocation().query.get("view") === "Issuers";
  return (
    <MountScreen
      title="Certificates"
      description="Issued certificates, the next to expire first, and their issuers."
      icon={FileBadge}
      to="/certificates"
      types={["pki"]}
      prefer={({ name }, signal) => isIntermediate(name, signal)}
      task={{ label: "Set up a CA", to: "/guided/ca" }}
    >
      {({ name: mount }) => (
        <>
          <Tabs
            current={showsIssuers ? "Issuers" : "Issued"}
            tabs={[
              { label: "Issued", to: "/certificates", query: { mount } },
              { label: "Issuers", to: "/certificates", query: { mount, view: "Issuers" } },
            ]}
          />
          {showsIssuers ? <Issuers mount={mount} /> : <CertificateList mount={mount} />}
        </>
      )}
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
  const mayIssue = useGrantedUnder()(`${mount}/issue/`, [["create", "update"]]);
  const all = withStatuses(pages.data?.flat() ?? []);
  const count = (...statuses: Status[]) => all.filter((certificate) => statuses.includes(certificate.status)).length;
  const rows = all
    .filter(
      (one) =>
        VIEW_STATUSES[view].includes(one.status) &&
        matchesFilter(filter, one.common_name, one.serial, ...one.dns_names),
    )
    .sort((a, b) => (Date.parse(a.not_after) - Date.parse(b.not_after)) * (view === "Expired" ? -1 : 1));
  const serial = query.get("serial");
  if (isDenied(pages.error) && mayIssue && !serial) {
    return (
      <Card title="Issue a certificate" description="Your policies do not allow listing the issued certificates.">
        <RoleOperation mount={mount} list="roles" template="issue/{role}" submitLabel="Issue" />
      </Card>
    );
  }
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
          <Stat label="Replaced, expired or revoked">{count("replaced", "expired", "revoked")}</Stat>
        </div>
      )}
      <div class="row">
        <SearchField label="Filter by name or serial number" value={filter} onChange={setFilter} />
        <Segmented label="Status" options={VIEWS} value={view} onChange={(name) => setQuery({ view: name })} />
        {mayIssue && (
          <Button variant="primary" icon={Plus} onClick={() => setIssuing(true)}>
            Issue
          </Button>
        )}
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
                { header: "Status", secondary: true, cell: (row) => <StatusBadge status={row.status} /> },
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
  summary?: Certificate & { status: Status };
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
                ["Status", summary && <StatusBadge status={summary.status} />],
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
