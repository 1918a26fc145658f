/** What follows an applied plan: its final check, and how to use the result. */
import { CircleCheck } from "lucide";
import { useState } from "preact/hooks";
import { currentNamespace } from "../../app/router";
import { Alert, Card, CodeBlock, Icon, LinkButton } from "../../components";
import { verifyPlan } from "./execution";
import { InputForm } from "./InputForm";
import type { Values } from "./inputs";
import type { Plan } from "./plan";
import { shellQuote } from "./shell";

export function FinalCheck({ plan }: { plan: Plan }) {
  const { description, inputs = [], run } = plan.check;
  const [entered, setEntered] = useState<Values>({});
  const [facts, setFacts] = useState<string[]>([]);
  const [passed, setPassed] = useState(false);
  const check = async (values: Values) => {
    setPassed(false);
    setFacts([]);
    await verifyPlan(plan);
    setFacts(["Every object exists with the planned settings."]);
    if (!run) return;
    for await (const fact of run(values)) setFacts((before) => [...before, fact]);
    setPassed(true);
  };
  return (
    <Card title="Final check" description={description}>
      <InputForm inputs={inputs} entered={entered} onChange={setEntered} submitLabel="Run the check" onSubmit={check}>
        {facts.length > 0 && (
          <ul class="guided-facts" aria-live="polite">
            {facts.map((fact) => (
              <li key={fact}>
                <Icon icon={CircleCheck} />
                {fact}
              </li>
            ))}
          </ul>
        )}
        {passed && <Alert tone="success">The check passed.</Alert>}
      </InputForm>
    </Card>
  );
}

export function NextSteps({ text, command, link, action: Action }: Plan["next"]) {
  const environment = currentNamespace() && `HOLDFAST_NAMESPACE=${shellQuote(currentNamespace())} `;
  return (
    <Card title="Next steps" description={text}>
      <CodeBlock label="example command" text={environment + command} />
      <div class="row">
        <LinkButton to={link.to} query={link.query}>
          {link.label}
        </LinkButton>
        {Action && <Action />}
      </div>
    </Card>
  );
}
