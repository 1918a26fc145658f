/** Who can read the secrets of a folder, who did, and what is unused. */
import { ClipboardCheck, Download } from "lucide";
import { useState } from "preact/hooks";
import { useQuery } from "../../api/query";
import { Link, setQuery, useLocation } from "../../app/router";
import {
  Alert,
  Async,
  Badge,
  Button,
  Card,
  Empty,
  Form,
  Segmented,
  Stat,
  Table,
  TextField,
  Time,
} from "../../components";
import { download } from "../../lib/download";
import { formatTime } from "../../lib/format";
import { capitalize } from "../../lib/text";
import { AuditFrame } from "./AuditLog";
import { CoverageGaps } from "./Coverage";
import {
  fetchReview,
  type Grant,
  nameHolder,
  nameReader,
  type Review,
  type ReviewedSecret,
  reviewAsCsv,
  type Usage,
} from "./review";

const TONES = { read: "success", unused: "warning", unknown: "info" } as const;
const NAMES_SHOWN = 3;

const SELECTIONS: Record<string, (item: { usage: Usage; stale?: boolean }) => boolean> = {
  All: () => true,
  Unused: ({ usage }) => usage === "unused",
  Unknown: ({ usage }) => usage === "unknown",
  Stale: ({ stale }) => stale === true,
};

export function AccessReview() {
  const { query } = useLocation();
  const asked = { path: query.get("path") ?? "", start: query.get("start") ?? "90d" };
  const [draft, setDraft] = useState<Partial<typeof asked>>({});
  const [round, setRound] = useState(0);
  const [progress, setProgress] = useState("");
  const review = useQuery(
    async (signal) => {
      if (!asked.path) return null;
      setProgress("Reviewing…");
      return fetchReview(asked, signal, (done, total) =>
        setProgress(
          `Reviewed ${done.toLocaleString("en")}${total ? ` of ${total.toLocaleString("en")}` : ""} secrets…`,
        ),
      );
    },
    [asked.path, asked.start, round],
  );
  const show = (changes: Partial<typeof asked>) => {
    setQuery({ ...asked, ...changes }, { replace: false });
    setDraft({});
    setRound(round + 1);
  };
  const result = review.data;
  const name = result?.complete ? "access-review" : "access-review-incomplete";
  const actions = result && (
    <>
      <Button icon={Download} onClick={() => download(`${name}.csv`, reviewAsCsv(result), "text/csv")}>
        Export CSV
      </Button>
      <Button icon={Download} onClick={() => download(`${name}.json`, JSON.stringify(result), "application/json")}>
        Export JSON
      </Button>
    </>
  );
  return (
    <AuditFrame tab="Access review" actions={actions}>
      <Card>
        <Form submitLabel="Review" onSubmit={() => show(draft)}>
          <div class="field-grid">
            <TextField
              required
              mono
              label="Folder"
              placeholder="secret/shop/prod"
              value={draft.path ?? asked.path}
              onChange={(path) => setDraft({ ...draft, path })}
            />
            <TextField
              required
              label="Since"
              hint="A duration such as 90d, or a time such as 2027-01-01T00:00:00Z."
              value={draft.start ?? asked.start}
              onChange={(start) => setDraft({ ...draft, start })}
            />
          </div>
        </Form>
      </Card>
      {review.loading && asked.path && (
        <p class="muted" role="status">
          {progress}
        </p>
      )}
      <Async query={review}>
        {(shown) =>
          shown ? (
            <Findings review={shown} onShorten={(start) => show({ start })} />
          ) : (
            <Empty icon={ClipboardCheck} title="Enter a folder">
              The review shows who can read each of its secrets, who did, and what is unused.
            </Empty>
          )
        }
      </Async>
    </AuditFrame>
  );
}

function Findings({ review, onShorten }: { review: Review; onShorten: (start: string) => void }) {
  const { path, start, end, gaps, notes, secrets, grants } = review;
  const [selection, setSelection] = useState("All");
  const isSelected = SELECTIONS[selection] ?? (() => true);
  const searched = `${path}, from ${formatTime(new Date(start))} to ${formatTime(new Date(end))}`;
  if (secrets.length === 0) return <Empty title="No secret is stored at this path">Searched {searched}.</Empty>;
  const coveredSince = gaps.map((gap) => gap.end).sort()[gaps.length - 1];
  const countUnused = (items: { usage: Usage }[]) =>
    items.some(({ usage }) => usage === "unknown") ? "Unknown" : items.filter(({ usage }) => usage === "unused").length;
  return (
    <>
      <p class="muted">Review of {searched}.</p>
      <div class="stats">
        <Stat label="Secrets">{secrets.length}</Stat>
        <Stat label="Stale secrets">{secrets.filter(({ stale }) => stale).length}</Stat>
        <Stat label="Unused secrets">{countUnused(secrets)}</Stat>
        <Stat label="Unused grants">{countUnused(grants)}</Stat>
      </div>
      <CoverageGaps coverage={{ ...review, nodes: [] }} />
      {notes.length > 0 && <Alert tone="info">{notes.map(capitalize).join("\n")}</Alert>}
      <div class="row">
        <Segmented label="Show" options={Object.keys(SELECTIONS)} value={selection} onChange={setSelection} />
        {coveredSince && coveredSince < end && (
          <Button onClick={() => onShorten(coveredSince)}>Use the period that the log covers</Button>
        )}
      </div>
      <Card flush title="Secrets" description="A secret is stale if its value was not changed in the period.">
        <Secrets key={selection} secrets={secrets.filter(isSelected)} review={review} />
      </Card>
      {selection !== "Stale" && (
        <Card flush title="Grants" description="A grant is unused if no read in the folder can have relied on it.">
          <Grants key={selection} grants={grants.filter(isSelected)} />
        </Card>
      )}
    </>
  );
}

function Secrets({ secrets, review: { start, end } }: { secrets: ReviewedSecret[]; review: Review }) {
  return (
    <Table
      label="Secrets"
      rows={secrets}
      rowKey={({ path }) => path}
      empty={<Empty title="No such secret" />}
      columns={[
        {
          header: "Secret",
          cell: ({ path }) => (
            <Link to="/audit" query={{ path, start, end }}>
              <code>{path}</code>
            </Link>
          ),
        },
        {
          header: "Status",
          cell: (secret) => (
            <>
              <Badge tone={TONES[secret.usage]}>{secret.usage}</Badge>{" "}
              {secret.stale && <Badge tone="warning">stale</Badge>}
              {secret.new && secret.usage !== "read" && <Badge tone="info">new</Badge>}
            </>
          ),
        },
        { header: "Last change", secondary: true, cell: ({ last_change }) => <Time value={last_change} /> },
        { header: "Last read", secondary: true, cell: ({ last_read }) => last_read && <Time value={last_read} /> },
        { header: "Read by", cell: ({ read_by }) => <Names names={read_by.map(nameReader)} /> },
        { header: "Can read", cell: ({ can_read }) => <Names names={can_read.map(nameHolder)} /> },
      ]}
    />
  );
}

function Grants({ grants }: { grants: Grant[] }) {
  return (
    <Table
      label="Grants"
      rows={grants}
      rowKey={({ id }) => id}
      empty={<Empty title="No such grant" />}
      columns={[
        { header: "Kind", cell: ({ kind }) => kind },
        { header: "Name", cell: ({ namespace, name }) => <span class="wrap">{namespace + name}</span> },
        { header: "Status", cell: ({ usage }) => <Badge tone={TONES[usage]}>{usage}</Badge> },
        { header: "Last read", secondary: true, cell: ({ last_read }) => last_read && <Time value={last_read} /> },
        { header: "Secrets", numeric: true, secondary: true, cell: ({ secrets }) => secrets },
        { header: "Policies", secondary: true, cell: ({ policies }) => policies.join(", ") },
      ]}
    />
  );
}

function Names({ names }: { names: string[] }) {
  const further = names.slice(NAMES_SHOWN);
  return (
    <>
      <span class="wrap">{names.slice(0, NAMES_SHOWN).join(", ")}</span>
      {further.length > 0 && (
        <details>
          <summary>{further.length} more</summary>
          <span class="wrap">{further.join(", ")}</span>
        </details>
      )}
    </>
  );
}
