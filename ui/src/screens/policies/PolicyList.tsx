import { Plus } from "lucide";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { api, isDenied } from "../../api/client";
import { useQuery } from "../../api/query";
import { href, Link, navigate } from "../../app/router";
import {
  AllowedUnder,
  Async,
  Badge,
  Card,
  Empty,
  LinkButton,
  OpenByName,
  Page,
  SearchField,
  Table,
  Tabs,
} from "../../components";
import { matchesFilter } from "../../lib/text";

const TABS = [
  { label: "All policies", to: "/policies" },
  { label: "Why denied", to: "/policies/why-denied" },
  { label: "Who has access", to: "/policies/who" },
];

export const OPERATIONS = ["read", "list", "create", "update", "patch", "delete"];

export function PoliciesFrame({ tab, children }: { tab: string; children: ComponentChildren }) {
  const create = (
    <AllowedUnder path="sys/policies/acl/">
      <LinkButton variant="primary" icon={Plus} to="/policies/new">
        Create policy
      </LinkButton>
    </AllowedUnder>
  );
  return (
    <Page title="Policies" description="Policies define what tokens may do." actions={create}>
      <Tabs tabs={TABS} current={tab} />
      {children}
    </Page>
  );
}

export interface RuleSource {
  policy: string;
  line: number;
}

/** Links to the lines of policies that a rule comes from. */
export function RuleSources({ sources }: { sources: RuleSource[] }) {
  return (
    <span class="chips">
      {sources.map(({ policy, line }) => (
        <Link
          key={`${policy} ${line}`}
          class="chip"
          to={`/policies/view/${policy}`}
          query={{ line: line || undefined }}
        >
          {line ? `${policy}, line ${line}` : policy}
        </Link>
      ))}
    </span>
  );
}

export interface Rule {
  path: string;
  capabilities: string[];
  conditional?: boolean;
  from: RuleSource[];
}

export function RuleTable({ label, rules }: { label: string; rules: Rule[] }) {
  return (
    <Table
      label={label}
      rows={rules}
      rowKey={({ path }) => path}
      pageSize={25}
      empty={<Empty title="No rules" />}
      columns={[
        { header: "Path", cell: ({ path }) => <code>{path}</code> },
        {
          header: "Capabilities",
          cell: ({ capabilities, conditional }) => (
            <span class="chips">
              {capabilities.map((name) => (
                <Badge key={name} tone={name === "deny" ? "danger" : name === "sudo" ? "warning" : "neutral"}>
                  {name}
                </Badge>
              ))}
              {conditional && <Badge tone="info">conditional</Badge>}
            </span>
          ),
        },
        { header: "From", secondary: true, cell: ({ from }) => <RuleSources sources={from} /> },
      ]}
    />
  );
}

export function PolicyList() {
  const policies = useQuery((signal) => api.list("sys/policies/acl", { signal }), []);
  const [filter, setFilter] = useState("");
  return (
    <PoliciesFrame tab="All policies">
      <SearchField label="Filter policies" value={filter} onChange={setFilter} />
      <Card flush>
        <Async query={policies}>
          {({ keys }) => (
            <Table
              key={filter}
              label="Policies"
              rows={keys.filter((name) => matchesFilter(filter, name))}
              rowKey={(name) => name}
              empty={<Empty title="No policy matches" />}
              columns={[
                {
                  header: "Name",
                  cell: (name) => (
                    <span class="row">
                      <Link to={`/policies/view/${name}`}>{name}</Link>
                      {(name === "default" || name === "root") && <Badge>built in</Badge>}
                    </span>
                  ),
                },
                {
                  header: "Actions",
                  actions: true,
                  cell: (name) => (
                    <LinkButton
                      small
                      variant="ghost"
                      to="/policies/why-denied"
                      query={{ policies: name }}
                      label={`Test ${name}`}
                    >
                      Test
                    </LinkButton>
                  ),
                },
              ]}
            />
          )}
        </Async>
        {isDenied(policies.error) && <OpenByName onOpen={(name) => navigate(href(`/policies/view/${name}`))} />}
      </Card>
    </PoliciesFrame>
  );
}
