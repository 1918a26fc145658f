/** Previews and restores a snapshot, and says what must follow. */
import { useState } from "preact/hooks";
import { api, messageOf, request } from "../../api/client";
import { useQuery } from "../../api/query";
import { Link } from "../../app/router";
import { Advice } from "../../app/ServiceBanner";
import { Alert, Checkbox, ConfirmDialog, Loading, Table } from "../../components";
import { formatCount } from "../../lib/format";
import type { JsonObject } from "../../lib/json";
import { Store, useStore } from "../../lib/store";
import { capitalize } from "../../lib/text";
import { IN_ROOT } from "./status";

export const SNAPSHOT = "sys/storage/raft/snapshot";
export const TRANSFER = { ...IN_ROOT, timeoutMs: 3_600_000 };

/** The removals and revocations since a snapshot. `kept` has at most the first 1,000. */
interface Preview {
  kept: { path: string; kind: string; detail: string }[];
  kept_count: number;
}

/** The server's sentences about this tab's last restore. They outlive the session, which a restore often ends. */
const lastRestore = new Store<string[] | null>(null);

function recordRestore({ warnings }: JsonObject, headers: Headers): void {
  const wayBack = decodeURIComponent(headers.get("X-Holdfast-Safety-Copy") ?? "");
  lastRestore.set([wayBack, ...(Array.isArray(warnings) ? warnings.map(String) : [])].filter(Boolean));
}

export function RestoreResult() {
  const sentences = useStore(lastRestore);
  if (!sentences) return null;
  return (
    <Alert tone="warning" title="Restored the snapshot">
      <p>
        Check some secrets. Then, within 24 hours, repair what changed after the snapshot: begin with{" "}
        <code>holdfast operator raft snapshot repair -dry-run</code>. <Link to="/attention">Attention</Link> lists what
        remains.
      </p>
      {sentences.map((text) => (
        <p key={text}>
          <Advice text={capitalize(text)} />
        </p>
      ))}
    </Alert>
  );
}

async function loadPreview(file: File, signal: AbortSignal) {
  const options = { ...TRANSFER, signal };
  const { snapshot_id } = await api.write<{ snapshot_id: string }>(`${SNAPSHOT}-load`, file, options);
  const body = { snapshot: snapshot_id };
  return request<{ data: Preview; warnings?: string[] | null }>("POST", `${SNAPSHOT}-preview`, { ...options, body });
}

/** A failed preview prevents nothing, because it needs rights that a restore does not. */
function Revocations({ file, revive }: { file: File; revive: boolean }) {
  const { data: response, error, loading } = useQuery((signal) => loadPreview(file, signal), [file]);
  if (error && !loading) return <Alert>There is no preview: {messageOf(error)}</Alert>;
  if (!response || loading) return <Loading label="Comparing the snapshot with the cluster" />;
  const { kept, kept_count } = response.data;
  return (
    <>
      {response.warnings?.map((warning) => (
        <Alert key={warning} tone="warning">
          <Advice text={capitalize(warning)} />
        </Alert>
      ))}
      <p>
        The restore {revive ? "undoes" : "keeps"}{" "}
        {formatCount(kept_count, "removal or revocation", "removals and revocations")} since the snapshot.
        {kept.length < kept_count && ` The first ${kept.length.toLocaleString("en")} are listed.`}
      </p>
      {kept.length > 0 && (
        <Table
          label="Removals and revocations since the snapshot"
          rows={kept}
          pageSize={5}
          rowKey={(row) => kept.indexOf(row)}
          columns={[
            { header: "Kind", cell: ({ kind }) => kind.replaceAll("_", " ") },
            { header: "Path", secondary: true, cell: ({ path }) => <code>{path}</code> },
            { header: "Details", cell: ({ detail }) => <span class="wrap">{detail}</span> },
          ]}
        />
      )}
    </>
  );
}

export function RestoreDialog({ onClose }: { onClose: () => void }) {
  const [file, setFile] = useState<File>();
  const [revive, setRevive] = useState(false);
  const restore = () =>
    request("POST", SNAPSHOT, {
      ...TRANSFER,
      body: file,
      query: { revive: revive || undefined },
      onResponse: recordRestore,
    });
  return (
    <ConfirmDialog
      wide
      danger
      title="Restore a snapshot?"
      confirmLabel="Restore"
      typed="restore"
      onConfirm={restore}
      onClose={onClose}
    >
      <Alert tone="warning">
        This replaces all data on all nodes, after saving a safety copy. Every write since the snapshot is lost, and a
        login from after it ends. Removed people stay removed, and revoked credentials stay revoked. To recover only
        some secrets, restore them from their page instead.
      </Alert>
      <label class="field">
        Snapshot file
        <input
          required
          type="file"
          onCancel={(event) => event.stopPropagation() /* closing the file picker must not close the dialog */}
          onChange={(event) => setFile(event.currentTarget.files?.[0])}
        />
      </label>
      {file && <Revocations file={file} revive={revive} />}
      <Checkbox
        label="Also undo the removals and revocations"
        hint="Those people and credentials have access again."
        value={revive}
        onChange={setRevive}
      />
    </ConfirmDialog>
  );
}
