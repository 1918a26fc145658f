/** What a leaked token can reach, and what it did. The URL may hold an accessor's HMAC, but no token or accessor. */
import { Ban, Download, ScanSearch } from "lucide";
import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { Link, setQuery, useLocation } from "../../app/router";
import {
  Alert,
  Allowed,
  Async,
  Badge,
  Button,
  Card,
  ConfirmButton,
  Details,
  Empty,
  Form,
  PolicyLinks,
  Select,
  Stat,
  Table,
  TextField,
  Time,
} from "../../components";
import { encodeCsv } from "../../lib/csv";
import { download } from "../../lib/download";
import { withName } from "../../lib/names";
import { Store } from "../../lib/store";
import { EntityLink } from "../identity/EntityLink";
import { type Rule, RuleTable } from "../policies/PolicyList";
import { revokeAndAnnounce } from "../tokens/revocation";
import { AuditFrame } from "./AuditLog";
import { type Coverage, CoverageGaps, hasGaps } from "./Coverage";
import { OUTCOME_TONES, type Outcome } from "./search";

interface Occurrences {
  count: number;
  first: string;
  last: string;
}

type Read = Occurrences & { namespace: string; path: string };

interface Analysis extends Coverage {
  status: keyof typeof STATUSES;
  display_name: string;
  readable_name?: string;
  entity_id: string;
  policies: string[];
  expire_time: string | null;
  root: boolean;
  rules: Rule[];
  mounts: string[];
  requests: number;
  reads: Read[];
  activity: (Read & { operation: string; outcome: Outcome })[];
  addresses: (Occurrences & { remote_address: string })[];
  truncated: boolean;
}

type Subject = { token: string } | { accessor: string };

const STATUSES = {
  valid: ["Still valid", "danger"],
  from_audit_log: ["Known from the audit log", "neutral"],
  unknown: ["Unknown", "neutral"],
} as const;

const KINDS = [
  { value: "token", label: "Token" },
  { value: "accessor", label: "Accessor" },
] as const;

const OCCURRENCE_COLUMNS = [
  { header: "First", secondary: true, cell: ({ first }: Occurrences) => <Time value={first} /> },
  { header: "Last", secondary: true, cell: ({ last }: Occurrences) => <Time value={last} /> },
  { header: "Count", numeric: true, cell: ({ count }: Occurrences) => count.toLocaleString("en") },
];

/** Passes an accessor from another screen, without putting it in the URL. */
export const accessorToInvestigate = new Store("");

export function TokenInvestigation() {
  const hashed = useLocation().query.get("accessor");
  const [kind, setKind] = useState<"token" | "accessor">("token");
  const [text, setText] = useState("");
  const [start, setStart] = useState("30d");
  const [entered, setEntered] = useState<Subject | undefined>(() => {
    const accessor = accessorToInvestigate.value;
    accessorToInvestigate.set("");
    return accessor ? { accessor } : undefined;
  });
  const subject = hashed ? { accessor: hashed } : entered;
  const analysis = useQuery(
    async (signal) =>
      subject ? api.write<Analysis>("sys/access-analysis/token", { ...subject, start, limit: 1000 }, { signal }) : null,
    [hashed, entered, start],
  );
  const submit = () => {
    setQuery({ accessor: "" });
    setEntered(kind === "token" ? { token: text.trim() } : { accessor: text.trim() });
  };
  return (
    <AuditFrame tab="Investigate a token">
      <Card>
        <div class="inline-form">
          <Form submitLabel="Investigate" onSubmit={submit}>
            <Select label="Identify by" options={KINDS} value={kind} onChange={setKind} />
            <TextField
              required
              mono
              type={kind === "token" ? "password" : "text"}
              label={kind === "token" ? "Token" : "Accessor"}
              value={text}
              onChange={setText}
            />
            <Select label="Period" options={["24h", "7d", "30d", "90d", "365d"]} value={start} onChange={setStart} />
          </Form>
        </div>
      </Card>
      <Async query={analysis}>
        {(result) =>
          result && subject ? (
            <Findings analysis={result} subject={subject} onRevoked={analysis.reload} />
          ) : (
            <Empty icon={ScanSearch} title="Has a token leaked?">
              See what it can reach, what it has read and from where. This also works after the token is revoked.
            </Empty>
          )
        }
      </Async>
    </AuditFrame>
  );
}

function Findings({ analysis, subject, onRevoked }: { analysis: Analysis; subject: Subject; onRevoked: () => void }) {
  const { status, reads, activity, addresses, entity_id } = analysis;
  if (status === "unknown") {
    return (
      <Card>
        <Empty title="This token is not known">
          It is not valid, and no searched audit entry of this period has it.
        </Empty>
        <CoverageGaps coverage={analysis} />
      </Card>
    );
  }
  const revocation = "token" in subject ? "auth/token/revoke" : "auth/token/revoke-accessor";
  const revoke = async () => {
    await revokeAndAnnounce(revocation, subject, "Revoked the token");
    onRevoked();
  };
  const exportReads = () => {
    const rows = reads.map(({ namespace, path, count, first, last }) => [namespace, path, count, first, last]);
    const name = analysis.truncated || hasGaps(analysis) ? "token-reads-incomplete.csv" : "token-reads.csv";
    download(name, encodeCsv([["namespace", "path", "count", "first", "last"], ...rows]), "text/csv");
  };
  const actions = (
    <>
      <Badge tone={STATUSES[status][1]}>{STATUSES[status][0]}</Badge>
      {status === "valid" && (
        <Allowed path={revocation}>
          <ConfirmButton icon={Ban} action="Revoke" question="Revoke this token?" onConfirm={revoke}>
            <p>
              Its child tokens and its leases are revoked too. Secrets that it has read remain valid until you rotate
              them.
            </p>
          </ConfirmButton>
        </Allowed>
      )}
    </>
  );
  return (
    <>
      <div class="stats">
        <Stat label="Requests">{analysis.requests}</Stat>
        <Stat label="Paths read" tone={reads.length ? "warning" : "neutral"}>
          {reads.length}
        </Stat>
        <Stat label="Client addresses">{addresses.length}</Stat>
        <Stat label="Mounts in reach">{analysis.root ? "All" : analysis.mounts.length}</Stat>
      </div>
      <CoverageGaps coverage={analysis} />
      {analysis.truncated && (
        <Alert tone="warning">The lists are truncated. Choose a shorter period, or export the requests.</Alert>
      )}
      <Card title={withName(analysis.display_name, analysis.readable_name) || "Token"} actions={actions}>
        <Details
          items={[
            ["Policies", <PolicyLinks key="policies" names={analysis.policies} />],
            ["Entity", entity_id && <EntityLink key="entity" id={entity_id} />],
            [
              "Expires",
              status !== "valid" ? undefined : analysis.expire_time ? (
                <Time key="time" value={analysis.expire_time} />
              ) : (
                "Never"
              ),
            ],
            ["Mounts in reach", analysis.root ? "All, because it is a root token" : analysis.mounts.join(", ")],
          ]}
        />
      </Card>
      <Card
        flush
        title="What it read"
        description="Rotate the secrets at these paths."
        actions={
          reads.length > 0 && (
            <Button icon={Download} onClick={exportReads}>
              Export CSV
            </Button>
          )
        }
      >
        <Table
          label="Paths read"
          rows={reads}
          pageSize={25}
          rowKey={({ namespace, path }) => namespace + path}
          empty={<Empty title="No read was found in this period" />}
          columns={[
            { header: "Path", cell: ({ namespace, path }) => <code>{namespace + path}</code> },
            ...OCCURRENCE_COLUMNS,
          ]}
        />
      </Card>
      {activity.length > 0 && (
        <Card flush title="Other requests">
          <Table
            label="Other requests"
            rows={activity}
            pageSize={25}
            rowKey={(row) => JSON.stringify(row)}
            columns={[
              { header: "Outcome", cell: ({ outcome }) => <Badge tone={OUTCOME_TONES[outcome]}>{outcome}</Badge> },
              {
                header: "Request",
                cell: ({ operation, namespace, path }) => <code>{`${operation} ${namespace}${path}`}</code>,
              },
              ...OCCURRENCE_COLUMNS,
            ]}
          />
        </Card>
      )}
      {addresses.length > 0 && (
        <Card flush title="Where it was used">
          <Table
            label="Client addresses"
            rows={addresses}
            pageSize={10}
            rowKey={({ remote_address }) => remote_address}
            columns={[
              {
                header: "Address",
                cell: ({ remote_address }) => (
                  <Link to="/audit" query={{ remote_address, start: analysis.start }}>
                    {remote_address}
                  </Link>
                ),
              },
              ...OCCURRENCE_COLUMNS,
            ]}
          />
        </Card>
      )}
      {!analysis.root && (
        <Card flush title="What it can reach" description="The rules of its policies, as they are now.">
          <RuleTable label="Rules" rules={analysis.rules} />
        </Card>
      )}
    </>
  );
}
