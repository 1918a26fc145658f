/** Previews the removal of a person, starts it, follows it, and undoes it. */
import { UserCheck, UserX } from "lucide";
import { useState } from "preact/hooks";
import { api, isNotFound } from "../../api/client";
import { useQuery } from "../../api/query";
import { useSession } from "../../app/session";
import {
  Alert,
  Allowed,
  Async,
  Card,
  Checkbox,
  ConfirmButton,
  Details,
  ErrorState,
  Page,
  RemovedBadge,
  Table,
  Time,
} from "../../components";
import { RemovalPreview } from "./RemovalPreview";
import { KINDS, labelOf, type Principal } from "./records";
import { type Credential, describeState, kindLabel, type Preview, REMOVAL, type Status } from "./removal";

const REFRESH_MS = 1000;

async function readStatus(id: string, signal: AbortSignal): Promise<Status | null> {
  try {
    return await api.read<Status>(`${REMOVAL}/status/${id}`, { signal });
  } catch (error) {
    if (isNotFound(error)) return null;
    throw error;
  }
}

export function RemovalPage({ id }: { id: string }) {
  const { title, screen } = KINDS.entity;
  const [revokeCreated, setRevokeCreated] = useState(false);
  const isOwn = useSession()?.user === id;
  const [isFollowing, setFollowing] = useState(true);
  const entity = useQuery((signal) => api.read<Principal>(`identity/entity/id/${id}`, { signal }), [id]);
  const preview = useQuery(
    (signal) => api.write<Preview>(`${REMOVAL}/preview`, { person: id, timeout: "20s" }, { signal }),
    [id],
  );
  const status = useQuery(
    async (signal): Promise<Status | null> => {
      const current = await readStatus(id, signal);
      const isRunning = !!current && current.state !== "complete" && current.state !== "incomplete";
      setFollowing(isRunning);
      if (!isRunning && isFollowing && status.data !== undefined) preview.reload();
      return current;
    },
    [id],
    { refreshMs: isFollowing ? REFRESH_MS : 0 },
  );
  const kept = status.data?.person.removed ? status.data.kept : [];
  const send = async (route: string, parameters = {}) => {
    await api.write(`${REMOVAL}/${route}`, { person: id, ...parameters });
    setFollowing(true);
    status.reload();
    entity.reload();
  };
  // What was created is no longer kept if it is to be revoked.
  const keptNames = kept.filter((one) => !revokeCreated || !preview.data?.created.some(isSelectedBy(one)));
  const start = () => send("start", { revoke_created: revokeCreated, keep: keptNames });
  const keep = (remainder: string) => send("start", { keep: [...kept, remainder] });
  const restore = status.data?.person.removed && (
    <Allowed path={`${REMOVAL}/restore`} needs={[["update"], ["sudo"]]}>
      <ConfirmButton
        icon={UserCheck}
        action="Restore person"
        question="Let them return?"
        onConfirm={() => send("restore")}
      >
        <p>They can log in again, with the policies and groups of their entity. What was revoked stays revoked.</p>
      </ConfirmButton>
    </Allowed>
  );
  const name = entity.data ? labelOf(entity.data) : id;
  const action = !isOwn && (
    <Allowed path={`${REMOVAL}/start`} needs={[["update"], ["sudo"]]}>
      <ConfirmButton icon={UserX} action="Remove" question={`Remove ${name}?`} onConfirm={start}>
        <p>
          Their logins are rejected, and their tokens and leases are revoked in every cluster. A revocation cannot be
          undone.
        </p>
        <Checkbox
          label="Also revoke what they created"
          hint="Orphan tokens, access keys, secret IDs and rotations. Applications that use them stop working."
          value={revokeCreated}
          onChange={setRevokeCreated}
        />
      </ConfirmButton>
    </Allowed>
  );
  return (
    <Page
      title="Remove person"
      description={name}
      crumbs={[
        { label: title, to: screen },
        { label: name, to: `${screen}/${id}` },
      ]}
      badges={<RemovedBadge person={status.data?.person} />}
      actions={
        <>
          {restore}
          {action}
        </>
      }
    >
      {isOwn && <Alert>This is your own entity. Only another administrator can remove you.</Alert>}
      {status.data && <Progress status={status.data} onKeep={keep} />}
      {!!status.error && !preview.error && <ErrorState error={status.error} retry={status.reload} />}
      <Async query={preview}>
        {(data) => <RemovalPreview preview={data} remnants={status.data?.not_recalled ?? []} />}
      </Async>
    </Page>
  );
}

const isSelectedBy =
  (kept: string) =>
  ({ accessor, path }: Credential) =>
    kept === accessor || kept === path;

function Progress({ status, onKeep }: { status: Status; onKeep: (id: string) => Promise<void> }) {
  const { revoked, pending_leases, unconfirmed_clusters, deleted_subscriptions } = status;
  return (
    <Card title="Last removal">
      {!status.person.removed ? (
        <Alert tone="warning">The person was restored after this removal.</Alert>
      ) : (
        <Alert tone={status.state === "complete" ? "success" : "warning"}>{describeState(status)}.</Alert>
      )}
      <Details
        items={[
          ["Started", <Time key="started" value={status.start_time} />],
          ["Tokens", String(revoked.tokens)],
          ["Leases", String(revoked.leases)],
          ["Created objects", revoked.created ? String(revoked.created) : undefined],
          ["Deleted subscriptions", deleted_subscriptions.join(", ") || undefined],
          ["Kept", status.kept.join(", ") || undefined],
          ["Not confirmed by", unconfirmed_clusters.join(", ") || undefined],
        ]}
      />
      {status.person.removed && status.remaining.length > 0 && (
        <Table
          label="What keeps its access"
          rows={status.remaining}
          pageSize={10}
          rowKey={({ id, cluster }) => id + cluster}
          columns={[
            { header: "Keeps its access", cell: ({ kind }) => kindLabel(kind) },
            { header: "Name", cell: ({ id, name, path }) => name || <code>{path || id}</code> },
            { header: "Cluster", secondary: true, cell: ({ cluster }) => cluster },
            {
              header: "Actions",
              actions: true,
              cell: ({ id, name, path }) => (
                <ConfirmButton
                  small
                  action="Keep"
                  label={`Keep ${name || path || id}`}
                  question={`Keep ${name || path || id}?`}
                  onConfirm={() => onKeep(id)}
                >
                  <p>It keeps its access, and the removal can complete. Keep only what the person cannot use.</p>
                </ConfirmButton>
              ),
            },
          ]}
        />
      )}
      {pending_leases.length > 0 && (
        <Table
          label="Pending leases"
          rows={pending_leases}
          pageSize={10}
          rowKey={({ lease_id }) => lease_id}
          columns={[
            { header: "Pending lease", cell: ({ lease_id }) => <code>{lease_id}</code> },
            { header: "Failed attempts", numeric: true, cell: ({ failed_attempts }) => failed_attempts },
            { header: "Last error", cell: ({ error }) => error },
          ]}
        />
      )}
    </Card>
  );
}
