import { Pause, Pencil, Play, RefreshCw, Send, SkipForward, Trash2 } from "lucide";
import { useState } from "preact/hooks";
import { api } from "../../api/client";
import { useCapabilities, useQuery } from "../../api/query";
import { deleteShown, ifUnchanged, Outdated, observe } from "../../api/shown";
import { useSession } from "../../app/session";
import { Alert, Async, Badge, Button, Card, ConfirmButton, Details, TextField, Time, toast } from "../../components";
import { SubscriptionForm } from "./SubscriptionForm";
import { FORMATS, open, pathOf, SUBSCRIPTIONS, type Subscription } from "./subscriptions";

const TONES = { active: "success", failing: "danger", paused: "warning" } as const;

const REFRESH_MS = 3000;

/** The fields that change with the settings, and those that change when the first waiting message has left. */
const SETTINGS = ["created_time", "updated_time", "host", "format", "types", "paths", "ca_cert", "paused", "owner"];
const PROGRESS = ["created_time", "failing_since", "last_delivery_time"] as const;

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
  const refreshMs = useSession()?.limitedUses || editing ? 0 : REFRESH_MS;
  const read = async (signal: AbortSignal) => observe<Subscription>(pathOf(name), { fields: SETTINGS, signal });
  const query = useQuery(read, [name, editing], { refreshMs });
  const path = `${SUBSCRIPTIONS}/${name}`;
  const can = useCapabilities([path, `${path}/test`, `${path}/skip`, `${path}/rotate`]);
  const [test, setTest] = useState<{ delivered: boolean; error: string }>();
  const [overlap, setOverlap] = useState("24h");

  const sendTest = async () => {
    setTest(undefined);
    setTest(await api.write(`${path}/test`));
    query.reload();
  };
  const pause = async (shown: Subscription) => {
    await ifUnchanged(shown, (options) => api.write(path, { paused: !shown.paused }, options));
    query.reload();
  };
  const skip = async (shown: Subscription) => {
    const current = await observe<Subscription>(path, { fields: [...PROGRESS] });
    if (PROGRESS.some((field) => current[field] !== shown[field])) throw new Outdated("changed", path);
    await ifUnchanged(current, (options) => api.write(`${path}/skip`, {}, options));
    toast("Skipped the first waiting message");
    query.reload();
  };
  const rotate = async (shown: Subscription) => {
    const rotated = await ifUnchanged(shown, (options) => api.write(`${path}/rotate`, { overlap }, options));
    onSecret(String(rotated.signing_secret));
    query.reload();
  };
  const remove = async (shown: Subscription) => {
    await deleteShown(path, shown);
    toast(`Deleted ${name}`);
    open("");
  };
  const actionsOf = (shown: Subscription) => (
    <>
      {can(`${path}/test`, "update") && (
        <Button icon={Send} onClick={sendTest}>
          Send a test
        </Button>
      )}
      {shown.waiting > 0 && shown.last_error && can(`${path}/skip`, "update") && (
        <ConfirmButton
          action="Skip a message"
          icon={SkipForward}
          question="Skip the first waiting message?"
          onConfirm={() => skip(shown)}
        >
          <p>It is never sent. The receiver gets a gap instead, and then the other waiting messages.</p>
        </ConfirmButton>
      )}
      {can(path, "update") && (
        <>
          <Button icon={shown.paused ? Play : Pause} onClick={() => pause(shown)}>
            {shown.paused ? "Resume" : "Pause"}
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
          onConfirm={() => rotate(shown)}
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
        <ConfirmButton action="Delete" icon={Trash2} question={`Delete ${name}?`} onConfirm={() => remove(shown)}>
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
