/** The policies, groups, entities, roles and tokens that can access a path. */
import { UserSearch } from "lucide";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { Link, setQuery, useLocation } from "../../app/router";
import {
  Alert,
  Async,
  Badge,
  Card,
  Empty,
  Form,
  type Named,
  PersonName,
  Select,
  Stat,
  Table,
  TextField,
} from "../../components";
import { capitalize } from "../../lib/text";
import { PrincipalField } from "../identity/PrincipalField";
import { OPERATIONS, PoliciesFrame, type RuleSource, RuleSources } from "./PolicyList";

interface Holder extends Named {
  access: "allowed" | "conditional";
  detail: string;
  namespace: string;
  rule: string;
  granted_by: RuleSource[];
  id?: string;
  name?: string;
  path?: string;
  accessor?: string;
  display_name?: string;
}

const HOLDERS: Record<string, (holder: Holder) => ComponentChildren> = {
  entities: (entity) => (
    <Link to={`/identity/entities/${entity.id}`} query={{ namespace: entity.namespace }}>
      <PersonName person={entity} identifier={entity.name} />
    </Link>
  ),
  groups: ({ id, name, namespace }) => (
    <Link to={`/identity/groups/${id}`} query={{ namespace }}>
      {name}
    </Link>
  ),
  roles: ({ path }) => <code>{path}</code>,
  tokens: (token) => (
    <>
      <PersonName person={token} identifier={token.display_name} /> <code class="muted">{token.accessor}</code>
    </>
  ),
  policies: ({ name, namespace }) => (
    <Link to={`/policies/view/${name}`} query={{ namespace }}>
      {name}
    </Link>
  ),
};

type Analysis = Record<string, Holder[]> & {
  path: string;
  operation: string;
  totals: Record<string, number>;
  complete: boolean;
  notes: string[];
};

export function WhoHasAccess() {
  const { query } = useLocation();
  const asked = {
    path: query.get("path") ?? "",
    operation: query.get("operation") ?? "read",
    person: query.get("person") || undefined,
  };
  const [path, setPath] = useState(asked.path);
  const [operation, setOperation] = useState(asked.operation);
  const [person, setPerson] = useState(asked.person ?? "");
  const [round, setRound] = useState(0);
  const analysis = useQuery(
    async (signal) => (asked.path ? api.write<Analysis>("sys/access-analysis/path", asked, { signal }) : null),
    [asked.path, asked.operation, asked.person, round],
  );
  const submit = () => {
    setQuery({ path: path.trim(), operation, person: person.trim() });
    setRound(round + 1);
  };
  return (
    <PoliciesFrame tab="Who has access">
      <Card>
        <Form onSubmit={submit} submitLabel="Analyze">
          <div class="field-grid">
            <TextField
              required
              mono
              label="API path"
              placeholder="secret/my-app/db"
              hint="A secret's path, its API path, or a folder for everything below it."
              value={path}
              onChange={setPath}
            />
            <Select label="Operation" options={OPERATIONS} value={operation} onChange={setOperation} />
            <PrincipalField
              label="Person"
              hint="Optional. Shows only their access."
              value={person}
              onChange={setPerson}
            />
          </div>
        </Form>
      </Card>
      <Async query={analysis}>
        {(result) =>
          result ? (
            <Holders analysis={result} />
          ) : (
            <Empty icon={UserSearch} title="Enter a path">
              The server evaluates every policy, group, entity, role and token for it.
            </Empty>
          )
        }
      </Async>
    </PoliciesFrame>
  );
}

function Holders({ analysis }: { analysis: Analysis }) {
  return (
    <>
      <p class="muted">
        Who can {analysis.operation} <code>{analysis.path}</code> now:
      </p>
      <div class="stats">
        {Object.keys(HOLDERS).map((kind) => (
          <Stat key={kind} label={capitalize(kind)}>
            {analysis.totals[kind] ?? 0}
          </Stat>
        ))}
      </div>
      {analysis.notes.length > 0 && (
        <Alert
          tone={analysis.complete ? "info" : "warning"}
          title={analysis.complete ? undefined : "The result is incomplete"}
        >
          {analysis.notes.map(capitalize).join("\n")}
        </Alert>
      )}
      {Object.entries(HOLDERS).map(([kind, renderName]) => {
        const [holders = [], total = 0] = [analysis[kind], analysis.totals[kind]];
        const shortened = total > holders.length ? `The first ${holders.length} of ${total}.` : undefined;
        return (
          holders.length > 0 && (
            <Card key={kind} flush title={capitalize(kind)} description={shortened}>
              <div class="fixed-columns">
                <Table
                  label={capitalize(kind)}
                  rows={holders}
                  pageSize={10}
                  rowKey={(holder) => JSON.stringify(holder)}
                  columns={[
                    { header: "Name", cell: renderName },
                    {
                      header: "Access",
                      cell: ({ access, detail }) => (
                        <>
                          <Badge tone={access === "allowed" ? "success" : "warning"}>{access}</Badge>
                          {access === "conditional" && <p class="muted">{capitalize(detail)}</p>}
                        </>
                      ),
                    },
                    { header: "Rule", secondary: true, cell: ({ rule }) => <code>{rule}</code> },
                    {
                      header: "Granted by",
                      secondary: true,
                      cell: ({ granted_by }) => <RuleSources sources={granted_by} />,
                    },
                  ]}
                />
              </div>
            </Card>
          )
        );
      })}
    </>
  );
}
