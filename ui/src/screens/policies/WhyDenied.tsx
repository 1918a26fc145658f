/** Explains which rule decides a request. The accessor stays out of the URL, because it can revoke its token. */
import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useQuery } from "../../api/query";
import { setQuery, useLocation } from "../../app/router";
import { Alert, Async, Card, Details, Form, PolicyLinks, Select, TextArea, TextField } from "../../components";
import { parseJson } from "../../lib/json";
import { capitalize, readList } from "../../lib/text";
import { PrincipalField } from "../identity/PrincipalField";
import { OPERATIONS, PoliciesFrame, type Rule, type RuleSource, RuleSources, RuleTable } from "./PolicyList";

interface Explanation {
  allowed: boolean;
  reason: string;
  detail: string;
  notes?: string[];
  policies: string[];
  missing_policies?: string[];
  missing_capability?: string | null;
  deciding_path?: string;
  deciding_rule?: Rule | null;
  other_rules?: Rule[];
  rules_not_filled?: RuleSource[];
  effects_not_evaluated?: string[];
}

export function WhyDenied() {
  const { query } = useLocation();
  const [path, setPath] = useState(query.get("path") ?? "");
  const [operation, setOperation] = useState(query.get("operation") ?? "read");
  const [policies, setPolicies] = useState(query.get("policies") ?? "");
  const [address, setAddress] = useState(query.get("address") ?? "");
  const [person, setPerson] = useState(query.get("person") ?? "");
  const [accessor, setAccessor] = useState("");
  const [parameters, setParameters] = useState("");
  const readForm = () => ({
    path: path.trim(),
    operation,
    policies: readList(policies),
    person: person.trim() || undefined,
    accessor: accessor.trim(),
    remote_address: address.trim(),
    parameters: parameters.trim() ? parseJson(parameters) : undefined,
  });
  const [asked, setAsked] = useState(path && (policies || person) ? readForm : undefined);
  const explanation = useQuery(
    async (signal) => (asked ? api.write<Explanation>("sys/why-denied", asked, { signal }) : null),
    [asked],
  );
  const explain = () => {
    if ([person, policies, accessor].filter((text) => text.trim()).length !== 1) {
      throw new Error("Enter either a person, policies or a token accessor.");
    }
    setQuery({ path, operation, person, policies, address });
    setAsked(readForm());
  };
  return (
    <PoliciesFrame tab="Why denied">
      <Card>
        <Form onSubmit={explain} submitLabel="Explain">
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
              hint="Evaluates the token of their latest login."
              value={person}
              onChange={setPerson}
            />
            <TextField label="Policies" hint="Separated by commas." value={policies} onChange={setPolicies} />
            <TextField
              mono
              label="Or a token accessor"
              hint="Also evaluates the policies and templates of the token's entity."
              value={accessor}
              onChange={setAccessor}
            />
          </div>
          <details>
            <summary>Conditions</summary>
            <div class="field-grid">
              <TextField mono label="Client address" value={address} onChange={setAddress} />
              <TextArea
                mono
                rows={2}
                label="Parameters"
                placeholder="JSON"
                value={parameters}
                onChange={setParameters}
              />
            </div>
          </details>
        </Form>
      </Card>
      <Async query={explanation}>{(result) => result && <Decision explanation={result} />}</Async>
    </PoliciesFrame>
  );
}

function Decision({ explanation }: { explanation: Explanation }) {
  const { allowed, reason, deciding_rule, other_rules = [], rules_not_filled = [] } = explanation;
  const conditional = reason === "approval" || reason === "second_factor";
  return (
    <>
      <Alert
        tone={allowed ? "success" : conditional ? "warning" : "danger"}
        title={allowed ? "Allowed" : conditional ? "Allowed with a further step" : "Denied"}
      >
        {capitalize(explanation.detail)}
      </Alert>
      {explanation.notes && <Alert tone="info">{explanation.notes.map(capitalize).join("\n")}</Alert>}
      <Card>
        <Details
          items={[
            ["Evaluated policies", <PolicyLinks key="policies" names={explanation.policies} />],
            ["Policies that do not exist", explanation.missing_policies?.join(", ") || undefined],
            ["Deciding path", explanation.deciding_path && <code>{explanation.deciding_path}</code>],
            ["Missing capability", explanation.missing_capability ?? undefined],
            [
              "Templates that did not resolve",
              rules_not_filled.length ? <RuleSources key="unfilled" sources={rules_not_filled} /> : undefined,
            ],
            ["Checks that need the real request", explanation.effects_not_evaluated?.join(", ") || undefined],
          ]}
        />
      </Card>
      {deciding_rule && (
        <Card flush title="Deciding rule">
          <RuleTable label="Deciding rule" rules={[deciding_rule]} />
        </Card>
      )}
      {other_rules.length > 0 && (
        <Card
          flush
          title="Other matching rules"
          description="Only the most specific rule applies, so these have no effect."
        >
          <RuleTable label="Other matching rules" rules={other_rules} />
        </Card>
      )}
    </>
  );
}
