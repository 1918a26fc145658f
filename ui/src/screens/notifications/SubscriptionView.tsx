import { Pause, Pencil, Play, RefreshCw, Send, SkipForward, Trash2 } from "lucide";
import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useCapabilities, useQuery } from "../../api/query";
import { Alert, Async, Badge, Button, Card, ConfirmButton, Details, TextField, Time, toast } from "../../components";
import { SubscriptionForm } from "./SubscriptionForm";
import { FORMATS, open, pathOf, SUBSCRIPTIONS, type Subscription } from "./subscriptions";

const TONES = { active: "success", failing: "danger", paused: "warning" } as const;

export const StateBadge = ({ state }: Pick<Subscription, "state">) => <Badge tone={TONES[state]}>{state}</Badge>;

export const DEFAULT_TYPES = "KV and attention";

export function Patterns({ patterns, ifEmpty = "All" }: { patterns: string[]; ifEmpty?: string }) {
  return patterns.length ? <code>{patterns.join(", ")}</code> : <span class="muted">{ifEmpty}</span>;
}

interface ViewProps {
  name: string;
  editing: boolean;
  onSecret: (secret: string) => void;
}

export function SubscriptionView({ name, editing, onSecret }: ViewProps) {
  const query = useQuery(async (signal) => api.read<Subscription>(pathOf(name), { signal }), [name, editing]);
  const path = `${SUBSCRIPTIONS}/${name}`;
  const can = useCapabilities([path, `${path}/test`, `${path}/skip`, `${path}/rotate`]);
  const [test, setTest] = useState<{ delivered: boolean; error: string }>();
  const [overlap, setOverlap] = useState("24h");

  const sendTest = async () => {
    setTest(undefined);
    setTest(await api.write(`${path}/test`));
    query.reload();
  };
  const pause = async (paused: boolean) => {
    await api.write(path, { paused });
    query.reload();
  };
  const skip = async () => {
    await api.write(`${path}/skip`);
    toast("Skipped the first waiting message");
    query.reload();
  };
  const rotate = async () => {
    onSecret((await api.write<{ signing_secret: string }>(`${path}/rotate`, { overlap })).signing_secret);
  };
  const remove = async () => {
    await api.delete(path);
    toast(`Deleted ${name}`);
    open("");
  };
  const actionsOf = ({ paused, waiting, last_error }: Subscription) => (
    <>
      {can(`${path}/test`, "update") && (
        <Button icon={Send} onClick={sendTest}>
          Send a test
        </Button>
      )}
      {waiting > 0 && last_error && can(`${path}/skip`, "update") && (
        <ConfirmButton
          action="Skip a message"
          icon={SkipForward}
          question="Skip the first waiting message?"
          onConfirm={skip}
        >
          <p>It is never sent. The receiver gets a gap instead, and then the other waiting messages.</p>
        </ConfirmButton>
      )}
      {can(path, "update") && (
        <>
          <Button icon={paused ? Play : Pause} onClick={() => pause(!paused)}>
            {paused ? "Resume" : "Pause"}
          </Button>
          <Button icon={Pencil} onClick={() => open(name, "edit")}>
            Edit
          </Button>
        </>
      )}
      {can(`${path}/rotate`, "update") && (
        <ConfirmButton
          action="Rotate the secret"
          icon={RefreshCw}
          question={`Rotate the signing secret of ${name}?`}
          danger={false}
          onConfirm={rotate}
        >
          <TextField
            label="Overlap"
            hint="For this long, messages are also signed with the previous secret. Enter 0 after a leak."
            value={overlap}
            onChange={setOverlap}
            required
          />
        </ConfirmButton>
      )}
      {can(path, "delete") && (
        <ConfirmButton action="Delete" icon={Trash2} question={`Delete ${name}?`} onConfirm={remove}>
          <p>The receiver gets no more messages, and those that are waiting are discarded. This cannot be undone.</p>
        </ConfirmButton>
      )}
    </>
  );
  return (
    <Async query={query}>
      {(stored) =>
        editing ? (
          <SubscriptionForm stored={stored} onSecret={onSecret} />
        ) : (
          <Card title={name} actions={actionsOf(stored)}>
            {test?.delivered && <Alert tone="success">The receiver accepted the test message.</Alert>}
            {test && !test.delivered && (
              <Alert tone="danger" title="The test message was not delivered">
                {test.error}
              </Alert>
            )}
            {stored.warnings.map((warning) => (
              <Alert key={warning} tone="warning">
                {warning}
              </Alert>
            ))}
            <Details
              items={[
                ["State", <StateBadge key="state" state={stored.state} />],
                ["Failing since", stored.failing_since ? <Time key="since" value={stored.failing_since} /> : undefined],
                ["Last error", stored.last_error || undefined],
                ["Waiting messages", stored.waiting.toLocaleString("en")],
                ["Last delivery", <Time key="delivery" value={stored.last_delivery_time} />],
                ["Receiver's host", stored.host],
                ["Authorization header", stored.has_authorization ? "Set" : undefined],
                ["Format", FORMATS[stored.format]],
                ["Types", <Patterns key="types" patterns={stored.types} ifEmpty={DEFAULT_TYPES} />],
                ["Paths", <Patterns key="paths" patterns={stored.paths} />],
                ["Receiver's CA", stored.ca_cert ? "Its own" : "The system's CAs"],
                ["Owner", stored.owner_name || stored.owner],
                ["Created", <Time key="created" value={stored.created_time} />],
                ["Last changed", stored.updated_time ? <Time key="updated" value={stored.updated_time} /> : undefined],
              ]}
            />
          </Card>
        )
      }
    </Async>
  );
}
