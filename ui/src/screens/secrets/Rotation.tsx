import { RefreshCw } from "lucide";
import { useState } from "preact/hooks";
import { api, type Options } from "../../api/client";
import { useQuery } from "../../api/query";
import { deleteShown, ifAbsent, ifUnchanged, observeOrNull } from "../../api/shown";
import { Link } from "../../app/router";
import {
  Alert,
  Async,
  Badge,
  Button,
  Card,
  ConfirmDialog,
  Details,
  Form,
  Select,
  TextField,
  Time,
  toast,
} from "../../components";
import { announceChange, apiPath, type Item } from "./kv";
import type { Can } from "./Secret";

interface Status {
  enabled: boolean;
  rotator: string;
  after_days: number | null;
  schedule: string;
  window_hours: number | null;
  last_rotated: string;
  next_rotation: string;
  /** Empty unless a rotation is in progress. */
  step: string;
  tries: number;
  problem: string;
}

const SETTINGS = ["enabled", "rotator", "after_days", "schedule", "window_hours"];

export function Rotation({ secret, can }: { secret: Item; can: Can }) {
  const path = apiPath(secret, "rotation");
  const [confirming, setConfirming] = useState(false);
  const [inProgress, setInProgress] = useState(false);
  const query = useQuery(
    async (signal) => {
      const status = await observeOrNull<Status>(path, { fields: SETTINGS, signal });
      if (inProgress && !status?.step) announceChange();
      setInProgress(Boolean(status?.step));
      return status;
    },
    [],
    { refreshMs: inProgress ? 2000 : 0 },
  );
  const rotate = async (shown: Status) => {
    await ifUnchanged(shown, (options) => api.write(path, { immediately: true }, options));
    setInProgress(true); // the rotation may end before the next read of its status
    query.reload();
  };
  const stop = async (shown: Status) => {
    await deleteShown(path, shown);
    toast("Stopped the rotation");
    query.reload();
  };
  return (
    <Async query={query}>
      {(status) => (
        <>
          {status && (
            <Card
              title="Status"
              actions={
                status.enabled && (
                  <>
                    {can("rotation", "delete") && (
                      <Button small onClick={() => stop(status)}>
                        Stop rotating
                      </Button>
                    )}
                    {can("rotation", "update") && (
                      <Button small icon={RefreshCw} disabled={inProgress} onClick={() => setConfirming(true)}>
                        Rotate now
                      </Button>
                    )}
                  </>
                )
              }
            >
              {status.problem && (
                <Alert tone="danger" title={`Attempt ${status.tries} failed, and will be repeated`}>
                  {status.problem}
                </Alert>
              )}
              <Details
                items={[
                  [
                    "State",
                    <Badge key="state" tone={status.step ? "info" : status.enabled ? "success" : "neutral"}>
                      {status.step ? `Rotating: ${status.step}` : status.enabled ? "Enabled" : "Stopped"}
                    </Badge>,
                  ],
                  ["Last rotation", status.last_rotated ? <Time key="last" value={status.last_rotated} /> : "Never"],
                  [
                    "Next rotation",
                    status.enabled ? <Time key="next" value={status.next_rotation} absolute /> : undefined,
                  ],
                ]}
              />
            </Card>
          )}
          {can("rotation", "update") ? (
            <ScheduleForm secret={secret} status={status} onSaved={query.reload} />
          ) : (
            !status && (
              <Alert tone="neutral">This secret is not rotated, and your policies do not grant update on {path}.</Alert>
            )
          )}
          {confirming && status && (
            <ConfirmDialog
              title="Rotate now?"
              confirmLabel="Rotate"
              onConfirm={() => rotate(status)}
              onClose={() => setConfirming(false)}
            >
              <p>
                The rotator replaces the value. Applications read the old value until the new value has been tested.
              </p>
            </ConfirmDialog>
          )}
        </>
      )}
    </Async>
  );
}

function ScheduleForm({ secret, status, onSaved }: { secret: Item; status: Status | null; onSaved: () => void }) {
  const rotatorsPath = `${secret.mount.path}rotators`;
  const rotators = useQuery((signal) => api.list(rotatorsPath, { signal }), []);
  const names = rotators.data?.keys;
  const [chosen, setChosen] = useState(status?.rotator);
  const [kind, setKind] = useState<"days" | "schedule">(status?.schedule ? "schedule" : "days");
  const [days, setDays] = useState(String(status?.after_days ?? 30));
  const [schedule, setSchedule] = useState(status?.schedule ?? "");
  const [windowHours, setWindowHours] = useState(String(status?.window_hours ?? ""));
  const rotator = chosen ?? names?.[0] ?? "default";

  const save = async () => {
    const timing = kind === "days" ? { after_days: Number(days) } : { schedule };
    const body = { rotator, ...timing, window_hours: Number(windowHours) || undefined, immediately: false };
    const write = (options: Options) => api.write(apiPath(secret, "rotation"), body, options);
    await (status ? ifUnchanged(status, write) : write({}));
    toast("Saved the schedule");
    onSaved();
  };
  const addRotator = async () => {
    const path = `${rotatorsPath}/default`;
    await ifAbsent(path, (options) => api.write(path, { type: "password" }, options));
    rotators.reload();
  };
  return (
    <Card title="Schedule" description="A rotator replaces the value automatically, and saves it as a new version.">
      {names?.length === 0 && (
        <Alert title="This mount has no rotator yet">
          A password rotator sets the key <code>password</code> to a random value. Rotators for databases and webhooks
          are among the <Link to={`/engines/${secret.mount.path.slice(0, -1)}`}>mount's endpoints</Link>.
          <div class="row">
            <Button small onClick={addRotator}>
              Add a password rotator
            </Button>
          </div>
        </Alert>
      )}
      <Form onSubmit={save} submitLabel="Save schedule" disabled={names?.length === 0}>
        <div class="grid">
          {names?.length ? (
            <Select label="Rotator" value={rotator} options={[...new Set([...names, rotator])]} onChange={setChosen} />
          ) : (
            <TextField label="Rotator" value={rotator} onChange={setChosen} required />
          )}
          <Select
            label="Repeat"
            value={kind}
            onChange={setKind}
            options={[
              { value: "days", label: "Every few days" },
              { value: "schedule", label: "On a cron or rate schedule" },
            ]}
          />
        </div>
        <div class="grid">
          {kind === "days" ? (
            <TextField label="Days between rotations" type="number" value={days} onChange={setDays} required />
          ) : (
            <TextField
              label="Schedule expression"
              hint="rate(12 hours), or cron(0 8 ? * SAT *) in UTC."
              mono
              value={schedule}
              onChange={setSchedule}
              required
            />
          )}
          <TextField
            label="Window in hours"
            type="number"
            hint="Optional. How late a rotation may still start."
            value={windowHours}
            onChange={setWindowHours}
          />
        </div>
      </Form>
    </Card>
  );
}
