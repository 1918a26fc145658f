/** One task: its inputs, then its plan, then the final check. Inputs stay in memory, because some are secret. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { api, isDenied } from "../../api/client";
import { useQuery } from "../../api/query";
import { useLocation } from "../../app/router";
import { Alert, Async, Button, Card, Form, Page } from "../../components";
import { KINDS, type Mount, type MountKind } from "../mounts/mounts";
import { FinalCheck, NextSteps } from "./Completion";
import { applyPlan, pendingSteps, type Review, reviewPlan, type Status } from "./execution";
import { InputForm } from "./InputForm";
import { readValues, type Values } from "./inputs";
import { Obstacles, Preview } from "./Preview";
import type { Mounts, Step, Task } from "./plan";

type MountTable = Record<string, Mount>;

/** Prefers the whole tables: an administrator may grant access to a mount without having any. */
async function readMounts(signal?: AbortSignal): Promise<Mounts> {
  const read = async (kind: MountKind) => {
    const table = await api.read<MountTable>(KINDS[kind].sys, { signal }).catch(async (error) => {
      if (!isDenied(error)) throw error;
      return (await api.read<Record<MountKind, MountTable>>("sys/internal/ui/mounts", { signal }))[kind];
    });
    return Object.entries(table).map(([path, mount]) => ({ ...mount, name: path.replace(/\/$/, "") }));
  };
  const [secret, auth] = await Promise.all([read("secret"), read("auth")]);
  return { secret, auth };
}

const focusOnMount = (element: HTMLElement | null) => element?.focus();

/** Takes the focus, because it replaces the button that had it. */
function Stage({ children }: { children: ComponentChildren }) {
  return (
    <div class="guided-stage stack" tabIndex={-1} ref={focusOnMount}>
      {children}
    </div>
  );
}

function Execution({ review, onEdit }: { review: Review; onEdit: () => void }) {
  const { plan, problems, denied } = review;
  const [statuses, setStatuses] = useState(review.statuses);
  const [applied, setApplied] = useState(!problems.length && !pendingSteps(review).length);
  const [gated, setGated] = useState<Step>();
  const report = (step: Step, status: Status) =>
    setStatuses((before) =>
      before.get(step)?.state === "created" && status.state === "exists" ? before : new Map(before).set(step, status),
    );
  const apply = async () => {
    const stoppedAt = await applyPlan(plan, report, gated);
    setGated(stoppedAt);
    setApplied(!stoppedAt);
  };
  const edit = <Button onClick={onEdit}>Change the inputs</Button>;
  return (
    <Stage>
      <Preview review={review} statuses={statuses} />
      <Obstacles review={review} />
      {applied ? (
        <Stage key="applied">
          <FinalCheck plan={plan} />
          <NextSteps {...plan.next} />
          <div class="row">{edit}</div>
        </Stage>
      ) : gated?.gate ? (
        <Stage key="gate">
          <gated.gate.component onPassed={apply} />
        </Stage>
      ) : (
        <Form onSubmit={apply} submitLabel="Apply" disabled={denied || problems.length > 0} actions={edit}>
          {plan.caution && <Alert tone="warning">{plan.caution}</Alert>}
        </Form>
      )}
    </Stage>
  );
}

export function TaskPage({ task }: { task: Task }) {
  const mount = useLocation().query.get("mount");
  const [entered, setEntered] = useState<Values>(mount ? { mount } : {});
  const [review, setReview] = useState<Review>();
  const query = useQuery(readMounts, []);
  const preview = async (values: Values) => {
    const mounts = await readMounts(); // they may have changed since the form opened
    setReview(await reviewPlan(await task.plan(readValues(task.inputs(values, mounts), values), mounts)));
  };
  return (
    <Page title={task.title} description={task.description} crumbs={[{ label: "Guided tasks", to: "/guided" }]}>
      {review ? (
        <Execution review={review} onEdit={() => setReview(undefined)} />
      ) : (
        <Card>
          <Async query={query}>
            {(mounts) => (
              <InputForm
                inputs={task.inputs(entered, mounts)}
                entered={entered}
                onChange={setEntered}
                submitLabel="Preview"
                onSubmit={preview}
              />
            )}
          </Async>
        </Card>
      )}
    </Page>
  );
}
