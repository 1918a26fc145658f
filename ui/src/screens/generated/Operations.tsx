/** Every operation of a mount. The query parameters `endpoint` and `verb` select one. */
import { ArrowLeft } from "lucide";
import { useState } from "preact/hooks";
import { useGrantedUnder } from "../../api/access";
import { Link, type Query, useLocation } from "../../app/router";
import { Badge, Card, Checkbox, Empty, LinkButton, SearchField, Table } from "../../components";
import { matchesFilter } from "../../lib/text";
import { type Endpoint, fillPath, operationsOf } from "./model";
import { METHODS, OperationForm } from "./OperationForm";

const TONES = { read: "info", list: "info", write: "success", patch: "warning", delete: "danger" } as const;

export function Operations(props: { mount: string; endpoints: Endpoint[]; to: string; query: Query }) {
  const { mount, endpoints, to, query } = props;
  const location = useLocation();
  const [filter, setFilter] = useState("");
  const [showAll, setShowAll] = useState(false);
  const isGranted = useGrantedUnder();
  const rows = endpoints.flatMap((endpoint) => operationsOf(endpoint).map((operation) => ({ endpoint, operation })));
  const selected = rows.find(
    ({ endpoint, operation }) =>
      endpoint.template === (location.query.get("endpoint") ?? "") && operation.verb === location.query.get("verb"),
  );
  if (selected) {
    return (
      <>
        <div>
          <LinkButton small variant="ghost" icon={ArrowLeft} to={to} query={query}>
            All operations
          </LinkButton>
        </div>
        <Card title={selected.operation.summary} description={selected.endpoint.description}>
          <OperationForm key={`${selected.operation.verb} ${selected.endpoint.template}`} mount={mount} {...selected} />
        </Card>
      </>
    );
  }
  const granted = rows.filter(({ endpoint, operation }) =>
    isGranted(`${fillPath(mount, endpoint)}/`.replace(/\{.*/, ""), operation.needs),
  );
  return (
    <>
      <SearchField label="Filter operations" value={filter} onChange={setFilter} />
      {granted.length < rows.length && (
        <Checkbox
          label={`Show what your policies do not grant (${rows.length - granted.length})`}
          value={showAll}
          onChange={setShowAll}
        />
      )}
      <Card flush>
        <Table
          key={filter}
          label="Operations"
          rows={(showAll ? rows : granted).filter(({ endpoint, operation }) =>
            matchesFilter(filter, endpoint.template, operation.summary),
          )}
          rowKey={({ endpoint, operation }) => `${operation.verb} ${endpoint.template}`}
          empty={<Empty title="No operation matches" />}
          columns={[
            { header: "Method", cell: ({ operation: { verb } }) => <Badge tone={TONES[verb]}>{METHODS[verb]}</Badge> },
            {
              header: "Path",
              cell: ({ endpoint, operation }) => (
                <Link to={to} query={{ ...query, endpoint: endpoint.template, verb: operation.verb }}>
                  <code>{endpoint.template || "/"}</code>
                </Link>
              ),
            },
            { header: "Description", secondary: true, cell: ({ operation }) => operation.summary },
          ]}
        />
      </Card>
    </>
  );
}
