/** The progress, preview and result of a job on a folder. */
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { messageOf } from "../../../api/client";
import { describeNamespace, useUnsavedWarning } from "../../../app/router";
import { Alert, Badge, Button, Card, Empty, Form, Table, TextField, type Tone, toast } from "../../../components";
import { formatCount } from "../../../lib/format";
import { announceChange, fullPath, type Item } from "../kv";
import { Job, type Outcome, type Progress } from "./job";

const PROGRESS_INTERVAL_MS = 100;

/** Return a function that runs a job, and the running job's progress bar. Leaving the screen stops the job. */
export function useJob(): { run: <T>(work: (job: Job) => Promise<T>) => Promise<T>; progress: ComponentChildren } {
  const [progress, setProgress] = useState<Progress>();
  const running = useRef<Job | undefined>(undefined);
  useEffect(() => () => running.current?.stop(), []);
  useUnsavedWarning(Boolean(progress));
  const run = async <T,>(work: (job: Job) => Promise<T>) => {
    let shownAt = 0;
    running.current = new Job((next) => {
      if (performance.now() - shownAt < PROGRESS_INTERVAL_MS) return;
      shownAt = performance.now();
      setProgress(next);
    });
    setProgress({ label: "Starting", done: 0 });
    const job = running.current;
    return work(job).finally(() => {
      setProgress(undefined);
      if (job.metListFilter) toast("A list filter in your policies may hide secrets, which are left out.", "danger");
    });
  };
  return { run, progress: progress && <ProgressBar {...progress} onStop={() => running.current?.stop()} /> };
}

function ProgressBar({ label, done, total, onStop }: Progress & { onStop: () => void }) {
  const count = total ? `${done.toLocaleString("en")} of ${formatCount(total, "secret")}` : formatCount(done, "secret");
  return (
    <div class="row job-progress">
      <progress aria-label={label} {...(total ? { value: done, max: total } : {})} />
      <span class="muted">
        {label}: {count}
      </span>
      <Button small onClick={onStop}>
        Stop
      </Button>
    </div>
  );
}

const isIdle = ({ status }: Outcome) => status === "unchanged" || status === "skipped";
const rankOf = (outcome: Outcome) => (outcome.failed ? 0 : outcome.warning ? 1 : isIdle(outcome) ? 3 : 2);

function toneOf(outcome: Outcome): Tone {
  return outcome.failed ? "danger" : outcome.change ? "info" : isIdle(outcome) ? "neutral" : "success";
}

/** Lists failures first, then losses, then other changes. */
export function Outcomes({ title, outcomes }: { title: string; outcomes: Outcome[] }) {
  const rows = outcomes.toSorted((a, b) => rankOf(a) - rankOf(b));
  const counts = new Map<string, number>();
  for (const { status, change } of rows) {
    const label = change ? `to ${status}` : status;
    counts.set(label, (counts.get(label) ?? 0) + 1);
  }
  const summary = [...counts].map(([label, count]) => `${count.toLocaleString("en")} ${label}`).join(", ");
  const failures = rows.filter(({ failed }) => failed).length;
  return (
    <Card flush title={title} description={summary}>
      {failures > 0 && (
        <Alert tone="warning" title={`The ${title.toLowerCase()} is incomplete`}>
          {formatCount(failures, "path is", "paths are")} left out, and listed first.
        </Alert>
      )}
      <div class="outcomes">
        <Table
          label={title}
          pageSize={20}
          rows={rows}
          rowKey={({ name }) => name}
          empty={<Empty title="There are no secrets" />}
          columns={[
            { header: "Secret", cell: ({ name }) => <code>{name}</code> },
            { header: "Result", cell: (outcome) => <Badge tone={toneOf(outcome)}>{outcome.status}</Badge> },
            {
              header: "Notes",
              cell: ({ note, warning }) => (
                <>
                  <span class="muted">{note}</span> {warning && <strong class="loss">{warning}</strong>}
                </>
              ),
            },
          ]}
        />
      </div>
    </Card>
  );
}

interface PlanProps {
  folder: Item;
  /** The values of the fields. A preview is shown only while they are those that it was made with. */
  inputs: unknown[];
  plan: (job: Job) => Promise<Outcome[]>;
  /** The action, such as "Delete". */
  verb: string;
  danger?: boolean;
  /** Text that the user must type first, for an action that cannot be undone. */
  typed?: string;
  /** The explanation and the fields. */
  children: ComponentChildren;
}

/**
 * Previews changes, and then makes exactly those. The confirmation is a second form below the preview, so a click or a
 * key press that is meant for "Preview" never reaches it.
 */
export function PlanForm({ folder, inputs, plan, verb, danger, typed, children }: PlanProps) {
  const previewing = useJob();
  const applying = useJob();
  const [error, setError] = useState("");
  const [state, setState] = useState<{ inputs: unknown[]; outcomes: Outcome[]; applied?: boolean }>();
  const [text, setText] = useState("");
  const shown = state?.inputs.every((input, index) => input === inputs[index]) ? state : undefined;
  const pending = shown?.outcomes.filter(({ change }) => change) ?? [];

  const preview = async () => {
    setState(undefined);
    setText("");
    setError("");
    setState({ inputs, outcomes: await previewing.run(plan) });
  };
  const apply = async () => {
    const results = new Map<string, Outcome>();
    setError("");
    try {
      await applying.run((job) =>
        job.run(
          "Applying",
          pending,
          async ({ name, change, note }) => ({ name, note, status: (await change?.(job)) ?? "" }),
          (outcome) => results.set(outcome.name, outcome),
        ),
      );
    } catch (failure) {
      setError(messageOf(failure)); // the form is removed if nothing remains to do
    } finally {
      const outcomes = shown?.outcomes.map((outcome) => results.get(outcome.name) ?? outcome) ?? [];
      setState({ inputs, outcomes, applied: true });
      announceChange();
    }
  };
  const action = `${verb} ${formatCount(pending.length, "secret")}`;
  return (
    <>
      <Card>
        <Form onSubmit={preview} submitLabel="Preview" disabled={Boolean(applying.progress)}>
          <div class="stack" inert={Boolean(previewing.progress || applying.progress)}>
            {children}
          </div>
          {previewing.progress}
        </Form>
      </Card>
      {shown && (
        <Outcomes key={shown.outcomes} title={shown.applied ? "Result" : "Preview"} outcomes={shown.outcomes} />
      )}
      {shown && error && <Alert tone="danger">{error}</Alert>}
      {pending.length > 0 && (
        <Card>
          <Form
            onSubmit={apply}
            submitLabel={action}
            danger={danger}
            disabled={Boolean(typed) && text !== typed}
            onCancel={applying.progress ? undefined : () => setState(undefined)}
          >
            <p>
              {action} below <code>{fullPath(folder)}</code> in <strong>{describeNamespace()}</strong>?
            </p>
            {typed && <TextField label={`Type ${typed} to confirm`} value={text} onChange={setText} mono />}
            {applying.progress}
          </Form>
        </Card>
      )}
    </>
  );
}
