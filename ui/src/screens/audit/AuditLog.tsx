/** Searches the audit logs of all nodes. The URL holds the period and the filters, so Back undoes a drill-down. */
import { Download, RefreshCw, ScrollText, X } from "lucide";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { usePages } from "../../api/paging";
import { setQuery, useLocation } from "../../app/router";
import {
  Async,
  Badge,
  Button,
  Card,
  Checkbox,
  Empty,
  Form,
  LinkButton,
  LoadMore,
  Page,
  PersonName,
  Segmented,
  Select,
  Table,
  Tabs,
  TextField,
  Time,
  toast,
} from "../../components";
import { download } from "../../lib/download";
import { formatCount, formatTime } from "../../lib/format";
import { capitalize } from "../../lib/text";
import { PrincipalField } from "../identity/PrincipalField";
import { OPERATIONS } from "../policies/PolicyList";
import { CoverageGaps, hasNoDevice } from "./Coverage";
import { EntryDialog } from "./EntryDialog";
import {
  type Entry,
  EXPORT_MAX,
  exportEntries,
  FILTERS,
  type Filters,
  nextPage,
  OUTCOME_TONES,
  OUTCOMES,
  readFilters,
  type SearchPage,
  search,
} from "./search";
import { Timeline } from "./Timeline";

const TABS = [
  { label: "Requests", to: "/audit" },
  { label: "Investigate a token", to: "/audit/token" },
  { label: "Access review", to: "/audit/review" },
];
const PERIODS = ["15m", "1h", "24h", "7d", "30d"];
const BUCKETS = 96;

const applyFilters = (changes: Filters) => setQuery(changes, { replace: false });

export function AuditFrame({
  tab,
  actions,
  children,
}: {
  tab: string;
  actions?: ComponentChildren;
  children: ComponentChildren;
}) {
  return (
    <Page title="Audit" description="Who did what, from the audit logs of all nodes." actions={actions}>
      <Tabs tabs={TABS} current={tab} />
      {children}
    </Page>
  );
}

export function AuditLog() {
  const filters = readFilters(useLocation().query);
  const key = JSON.stringify(filters);
  const pages = usePages<SearchPage>(
    (previous, signal) => search(previous ? nextPage(filters, previous) : { ...filters, buckets: BUCKETS }, signal),
    (page) => page.next_cursor !== "",
    [key],
  );
  const [opened, setOpened] = useState<Entry>();
  const exportCsv = async () => {
    const { csv, count, complete } = await exportEntries(filters);
    download(complete ? "audit.csv" : "audit-incomplete.csv", csv, "text/csv");
    const exported = `Exported ${formatCount(count, "entry", "entries")}`;
    if (complete) toast(exported);
    else
      toast(
        `${exported}. The file is incomplete: the log has gaps, or over ${EXPORT_MAX.toLocaleString("en")} entries match.`,
        "danger",
      );
  };
  const actions = (
    <>
      <Button icon={RefreshCw} busy={pages.loading} onClick={pages.reload}>
        Refresh
      </Button>
      <Button icon={Download} disabled={!pages.data} onClick={exportCsv}>
        Export CSV
      </Button>
    </>
  );
  return (
    <AuditFrame tab="Requests" actions={actions}>
      <FilterBar filters={filters} />
      <Async query={pages}>
        {([first, ...further]) => {
          if (!first) return null;
          if (hasNoDevice(first)) return <NoDevice />;
          const entries = [first, ...further].flatMap((page) => page.entries);
          const gaps = [
            ...new Map(
              [first, ...further].flatMap((page) =>
                page.gaps.map((gap) => [`${gap.node} ${gap.reason} ${gap.start}`, gap] as const),
              ),
            ).values(),
          ];
          return (
            <>
              <Card>
                {first.histogram?.buckets.length ? (
                  <Timeline
                    histogram={first.histogram}
                    gaps={first.gaps}
                    onSelect={(start, end) => applyFilters({ start: start.toISOString(), end: end.toISOString() })}
                  />
                ) : null}
                <CoverageGaps coverage={{ ...first, gaps }} />
                {first.notes.length > 0 && <p class="muted">{first.notes.map(capitalize).join(". ")}.</p>}
              </Card>
              <Card flush>
                <Entries searched={first} entries={entries} onOpen={setOpened} />
                <LoadMore onLoad={pages.loadMore}>
                  The newest {entries.length.toLocaleString("en")} of {formatCount(first.total ?? 0, "request")}
                </LoadMore>
              </Card>
            </>
          );
        }}
      </Async>
      {opened && <EntryDialog entry={opened} onFilter={applyFilters} onClose={() => setOpened(undefined)} />}
    </AuditFrame>
  );
}

function NoDevice() {
  return (
    <Card>
      <Empty
        icon={ScrollText}
        title="No file audit device is enabled"
        action={<LinkButton to="/audit-devices">Open audit devices</LinkButton>}
      >
        Search reads the files that a file audit device writes on each node. Enable one to record requests from now on.
      </Empty>
    </Card>
  );
}

function FilterBar({ filters }: { filters: Filters }) {
  const applied = JSON.stringify(filters);
  const [draft, setDraft] = useState<{ applied: string; values: Filters }>({ applied, values: {} });
  const edits = draft.applied === applied ? draft.values : {};
  const bind = (name: keyof typeof FILTERS) => ({
    label: FILTERS[name],
    value: edits[name] ?? filters[name] ?? "",
    onChange: (value: string) => setDraft({ applied, values: { ...edits, [name]: value } }),
  });
  const bindTime = (name: "start" | "end", label: string) => {
    const time = new Date(edits[name] ?? filters[name] ?? "");
    const local = new Date(time.getTime() - time.getTimezoneOffset() * 60_000);
    const onChange = (value: string) =>
      setDraft({ applied, values: { ...edits, [name]: value && new Date(value).toISOString() } });
    return { label, onChange, value: Number.isNaN(time.getTime()) ? "" : local.toISOString().slice(0, 19) };
  };
  const any = { value: "", label: "Any" };
  const chips = Object.entries(FILTERS).flatMap(([name, label]) => {
    const value = filters[name as keyof Filters];
    return value ? [{ text: `${label}: ${value.replace(/^hmac-sha256:(.{8}).*/, "$1…")}`, reset: { [name]: "" } }] : [];
  });
  if (Date.parse(filters.start ?? "") > 0) {
    const end = filters.end ? formatTime(new Date(filters.end)) : "now";
    chips.unshift({ text: `${formatTime(new Date(filters.start ?? ""))} to ${end}`, reset: { start: "", end: "" } });
  }
  return (
    <Card>
      <div class="audit-filters">
        <Form submitLabel="Search" onSubmit={() => applyFilters(edits)}>
          <TextField mono placeholder="secret/my-app" {...bind("path")} />
          <Select options={[any, ...OUTCOMES]} {...bind("outcome")} />
          <Select options={[any, ...OPERATIONS]} {...bind("operation")} />
          <PrincipalField {...bind("person")} />
          <details>
            <summary>More filters</summary>
            <div class="grid">
              <TextField {...bind("display_name")} />
              <TextField mono placeholder="10.0.0.0/8" {...bind("remote_address")} />
              <TextField mono {...bind("entity_id")} />
              <TextField mono {...bind("request_id")} />
              <TextField {...bind("node")} />
              <TextField type="datetime-local" {...bindTime("start", "From")} />
              <TextField type="datetime-local" {...bindTime("end", "Until")} />
              <Checkbox
                label="Include child namespaces"
                value={!!bind("recursive").value}
                onChange={(on) => bind("recursive").onChange(on ? "true" : "")}
              />
            </div>
          </details>
        </Form>
      </div>
      <div class="row">
        <Segmented
          label="Period"
          options={PERIODS}
          value={filters.end ? "" : (filters.start ?? "")}
          onChange={(start) => applyFilters({ start, end: "" })}
        />
        {chips.map(({ text, reset }) => (
          <span key={text} class="filter-chip">
            <span>{text}</span>
            <Button
              small
              variant="ghost"
              icon={X}
              label={`Remove the filter ${text}`}
              onClick={() => applyFilters(reset)}
            />
          </span>
        ))}
      </div>
    </Card>
  );
}

interface EntriesProps {
  searched: SearchPage;
  entries: Entry[];
  onOpen: (entry: Entry) => void;
}

function Entries({ searched: { path, person, start, end }, entries, onOpen }: EntriesProps) {
  return (
    <Table
      label="Audit entries"
      rows={entries}
      rowKey={({ id }) => id}
      pageSize={Math.max(100, Math.min(entries.length, 1000))}
      empty={
        <Empty title="No request matches">
          Searched {path || "all paths"}
          {person && ` for ${person.readable_name || person.id}`}, from {formatTime(new Date(start))} to{" "}
          {formatTime(new Date(end))}. Choose a longer period, or remove a filter.
        </Empty>
      }
      columns={[
        { header: "Time", secondary: true, cell: ({ time }) => <Time absolute value={time} /> },
        {
          header: "Outcome",
          cell: ({ outcome, time }) => (
            <>
              <Badge tone={OUTCOME_TONES[outcome]}>{outcome}</Badge>
              <p class="phone-only muted">
                <Time value={time} />
              </p>
            </>
          ),
        },
        {
          header: "Request",
          cell: (entry) => (
            <button type="button" class="link-button" onClick={() => onOpen(entry)}>
              <span class="muted">{entry.operation}</span> <code>{entry.namespace + entry.path}</code>
            </button>
          ),
        },
        {
          header: "Client",
          secondary: true,
          cell: (entry) => <PersonName person={entry} identifier={entry.display_name} />,
        },
        {
          header: "Address",
          secondary: true,
          cell: ({ remote_address }) => <span class="muted nowrap">{remote_address}</span>,
        },
      ]}
    />
  );
}
