import { ListFilter } from "lucide";
import { useQuery } from "../../api/query";
import {
  Async,
  Badge,
  Button,
  CodeBlock,
  Details,
  Dialog,
  LinkButton,
  PersonName,
  PolicyLinks,
  Time,
} from "../../components";
import { stringifyJson } from "../../lib/json";
import { type Entry, FILTERS, type Filters, OUTCOME_TONES, search } from "./search";

/** The request's own entry is written before its response, by at most the longest request timeout. */
const REQUEST_MS_MAX = 600_000;

export function EntryDialog({
  entry,
  onFilter,
  onClose,
}: {
  entry: Entry;
  onFilter: (changes: Filters) => void;
  onClose: () => void;
}) {
  const { request_id, operation, path, policies, remote_address, outcome, node } = entry;
  const lines = useQuery(
    (signal) => {
      const time = Date.parse(entry.time);
      const [start, end] = [time - REQUEST_MS_MAX, time + 1000].map((ms) => new Date(ms).toISOString());
      return search({ request_id, node, type: "any", full: true, recursive: true, start, end }, signal);
    },
    [entry.id],
  );
  const filterable = (name: keyof Entry & keyof typeof FILTERS) => {
    const value = entry[name];
    const filter = () => {
      onFilter({ [name]: value });
      onClose();
    };
    return (
      value && (
        <span class="with-button">
          <code>{value}</code>
          <Button
            small
            variant="ghost"
            icon={ListFilter}
            label={`Filter by this ${FILTERS[name].toLowerCase()}`}
            onClick={filter}
          />
        </span>
      )
    );
  };
  const namespace = entry.namespace.replace(/\/$/, "");
  return (
    <Dialog wide title={`${operation} ${path}`} onClose={onClose}>
      <Details
        items={[
          [
            "Outcome",
            <span key="outcome">
              <Badge tone={OUTCOME_TONES[outcome]}>{outcome}</Badge> {entry.error}
            </span>,
          ],
          ["Time", <Time key="time" absolute value={entry.time} />],
          ["Namespace", namespace || undefined],
          ["Path", filterable("path")],
          ["Client", filterable("display_name")],
          ["Name", entry.readable_name ? <PersonName key="name" person={entry} /> : undefined],
          ["Entity", filterable("entity_id")],
          ["Token", filterable("accessor")],
          ["Policies", <PolicyLinks key="policies" names={policies} />],
          ["Address", filterable("remote_address")],
          ["Node", filterable("node")],
          ["Request ID", <code key="id">{request_id}</code>],
        ]}
      />
      <div class="row">
        {outcome === "denied" && policies.length > 0 && (
          <LinkButton
            variant="primary"
            to="/policies/why-denied"
            query={{ namespace, path, operation, policies: policies.join(","), address: remote_address }}
          >
            Why denied
          </LinkButton>
        )}
        {entry.accessor && (
          <LinkButton to="/audit/token" query={{ accessor: entry.accessor }}>
            Investigate this token
          </LinkButton>
        )}
        <LinkButton to="/policies/who" query={{ namespace, path, operation }}>
          Who has access
        </LinkButton>
      </div>
      <details>
        <summary>Log entries</summary>
        <Async query={lines}>
          {({ entries }) => (
            <div class="stack">
              {entries.toReversed().map(({ id, type, entry: line }) => (
                <CodeBlock
                  key={id}
                  label={`${type} entry`}
                  text={line ? stringifyJson(line, true) : "The entry is too large to show."}
                />
              ))}
            </div>
          )}
        </Async>
      </details>
    </Dialog>
  );
}
