/** The three views of a plan, and what prevents applying it. */
import { useState } from "preact/hooks";
import { currentNamespace, describeNamespace } from "../../app/router";
import { Alert, Badge, Card, CodeBlock, Details, Segmented, type Tone } from "../../components";
import { pendingSteps, type Review, type Status } from "./execution";
import { describe, entriesOf, type Outputs, type Step, secretsOf } from "./plan";
import { formatScript } from "./shell";
import { formatPolicy } from "./steps";
import { formatTerraform } from "./terraform";

const VIEWS = ["Steps", "CLI", "Terraform"] as const;

const BADGES: Record<Status["state"], [Tone, string]> = {
  missing: ["info", "To do"],
  exists: ["neutral", "Exists"],
  conflict: ["danger", "Conflict"],
  unreadable: ["warning", "Not checked"],
  created: ["success", "Done"],
};

function StepItem({ step, status, outputs }: { step: Step; status: Status; outputs: Outputs }) {
  const [tone, label] = BADGES[status.state];
  return (
    <li>
      <details open={status.state === "conflict"}>
        <summary>
          {step.title} <code class="muted">{step.path}</code>
        </summary>
        <Details
          items={entriesOf(step.body).map(([name, value]) => [name, <pre key={name}>{describe(value, outputs)}</pre>])}
        />
      </details>
      <Badge tone={tone}>{label}</Badge>
      {status.messages.length > 0 && <Alert tone="warning">{status.messages.join("\n")}</Alert>}
      {status.state === "exists" && secretsOf(step).length > 0 && (
        <Alert>The stored credential is kept. The one that you entered is not used.</Alert>
      )}
    </li>
  );
}

function Code({ review, view }: { review: Review; view: "CLI" | "Terraform" }) {
  if (review.problems.length) return <p>Resolve the problem below first.</p>;
  if (!pendingSteps(review).length) return <p>Everything exists already, so there is nothing to run.</p>;
  return (
    <>
      <p class="muted">
        Run this instead of Apply, then preview again for the final check. It omits what the preview found, and does not
        look for existing objects itself.
        {view === "Terraform" &&
          " It needs Terraform 1.11 and version 5.9 of the hashicorp/vault provider, without a namespace in the provider or in VAULT_NAMESPACE."}
      </p>
      {[...review.statuses.values()].some(({ state }) => state === "unreadable") && (
        <Alert tone="warning">
          Your token could not check every step, so this code may overwrite existing objects. The person who runs it
          should preview the task first.
        </Alert>
      )}
      <CodeBlock
        label={`${view} code`}
        text={(view === "CLI" ? formatScript : formatTerraform)(review, currentNamespace())}
      />
    </>
  );
}

export function Preview({ review, statuses }: { review: Review; statuses: Review["statuses"] }) {
  const [view, setView] = useState<(typeof VIEWS)[number]>("Steps");
  const namespace = describeNamespace();
  return (
    <Card
      title="Plan"
      description={`In ${namespace}. Select a step to see its settings.`}
      actions={<Segmented label="View of the plan" value={view} options={VIEWS} onChange={setView} />}
    >
      {view === "Steps" ? (
        <ol class="guided-steps" aria-label="Steps">
          {[...statuses].map(([step, status]) => (
            <StepItem key={step.id} step={step} status={status} outputs={review.outputs} />
          ))}
        </ol>
      ) : statuses === review.statuses ? (
        <Code review={review} view={view} />
      ) : (
        <p>Apply has run since this preview. Preview again to get the code for any remaining steps.</p>
      )}
    </Card>
  );
}

export function Obstacles({ review: { problems, missing, denied } }: { review: Review }) {
  if (problems.length) return <Alert tone="danger">{problems.join("\n")}</Alert>;
  if (!missing.length) return null;
  return (
    <Card
      title="Your token lacks capabilities"
      description={`${denied ? "You cannot apply this plan" : "A step or the final check may be denied"}. Ask an administrator for a policy with these rules.`}
    >
      <CodeBlock label="missing rules" text={formatPolicy(missing)} />
    </Card>
  );
}
