import { CalendarClock, Download, Upload } from "lucide";
import { useState } from "preact/hooks";
import { api, errorOf, send } from "../../api/client";
import { useQuery } from "../../api/query";
import { Allowed, Async, Button, Card, Empty, Stat, Table, Time, toast } from "../../components";
import { download } from "../../lib/download";
import { formatDuration } from "../../lib/format";
import { ClusterFrame } from "./Overview";
import { RestoreDialog, RestoreResult, SNAPSHOT, TRANSFER } from "./SnapshotRestore";
import { IN_ROOT } from "./status";

interface Schedule {
  interval: number;
  retain: number;
  target: string;
  snapshots: { name: string; size: number; created: number; index: number }[];
}

function formatBytes(bytes: number): string {
  const exponent = Math.min(3, Math.floor(Math.log10(Math.max(bytes, 1)) / 3));
  return `${(bytes / 1000 ** exponent).toFixed(exponent ? 1 : 0)} ${["B", "kB", "MB", "GB"][exponent]}`;
}

async function readSchedule(signal: AbortSignal): Promise<Schedule | null> {
  const options = { ...IN_ROOT, signal };
  const [name] = (await api.list(`${SNAPSHOT}-auto/config`, options)).keys;
  if (!name) return null;
  const [config, status] = await Promise.all(
    ["config", "status"].map((part) => api.read<Schedule>(`${SNAPSHOT}-auto/${part}/${name}`, options)),
  );
  return { ...config, ...status } as Schedule;
}

async function saveSnapshot(): Promise<void> {
  const response = await send("GET", SNAPSHOT, TRANSFER);
  if (!response.ok) throw await errorOf(response, SNAPSHOT);
  const file = await response.blob().catch(() => {
    throw new Error("The download was interrupted, and no file was saved. Try again.");
  });
  download(`holdfast-${new Date().toISOString().replace(/:|\.\d+/g, "")}.snap`, file);
  toast(`Saved a snapshot of ${formatBytes(file.size)}`);
}

export function Snapshots() {
  const schedule = useQuery(readSchedule, []);
  const [restoring, setRestoring] = useState(false);
  const actions = (
    <>
      <Allowed path={SNAPSHOT} namespace="">
        <Button icon={Upload} onClick={() => setRestoring(true)}>
          Restore a snapshot
        </Button>
      </Allowed>
      <Allowed path={SNAPSHOT} needs={[["read"]]} namespace="">
        <Button variant="primary" icon={Download} onClick={saveSnapshot}>
          Download a snapshot
        </Button>
      </Allowed>
    </>
  );
  return (
    <ClusterFrame tab="Snapshots" actions={actions}>
      <RestoreResult />
      <Card
        title="Scheduled snapshots"
        description="A snapshot is encrypted. Restoring it in another cluster needs this cluster's unseal keys."
      >
        <Async query={schedule}>
          {(data) =>
            data ? (
              <ScheduledSnapshots schedule={data} />
            ) : (
              <Empty icon={CalendarClock} title="No snapshots are scheduled">
                Set <code>snapshots</code> in the node.yaml of each node, and the leader saves them to a folder or to
                S3.
              </Empty>
            )
          }
        </Async>
      </Card>
      {restoring && <RestoreDialog onClose={() => setRestoring(false)} />}
    </ClusterFrame>
  );
}

function ScheduledSnapshots({ schedule: { interval, retain, target, snapshots } }: { schedule: Schedule }) {
  const newest = snapshots[0]?.created;
  const overdue = !newest || Date.now() / 1000 - newest > 2 * interval;
  return (
    <>
      <div class="stats">
        <Stat
          label="Newest"
          tone={overdue ? "warning" : "success"}
          note={newest && overdue ? "Overdue: see the leader's log" : undefined}
        >
          {newest ? <Time value={newest} /> : "None yet"}
        </Stat>
        <Stat label="Interval">{formatDuration(interval)}</Stat>
        <Stat label="Retained" note={target}>
          {snapshots.length} of {retain}
        </Stat>
      </div>
      {snapshots.length > 0 && (
        <Table
          label="Snapshots"
          rows={snapshots}
          rowKey={({ name }) => name}
          columns={[
            { header: "File", cell: ({ name }) => <code>{name}</code> },
            { header: "Created", cell: ({ created }) => <Time value={created} /> },
            { header: "Raft index", numeric: true, secondary: true, cell: ({ index }) => index.toLocaleString("en") },
            { header: "Size", numeric: true, secondary: true, cell: ({ size }) => formatBytes(size) },
          ]}
        />
      )}
    </>
  );
}
