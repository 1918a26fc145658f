/** Previews the removal of a person, starts it, and follows it. */
import { UserX } from "lucide";
import { useState } from "preact/hooks";
import { api, isNotFound } from "../../api/client";
import { useQuery } from "../../api/query";
import {
  Alert,
  Allowed,
  Async,
  Badge,
  Card,
  Checkbox,
  ConfirmButton,
  Details,
  ErrorState,
  Page,
  Table,
  Time,
} from "../../components";
import { RemovalPreview } from "./RemovalPreview";
import { KINDS, labelOf, type Principal } from "./records";
import { describeState, type Preview, REMOVAL, type Status } from "./removal";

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
  const start = async () => {
    await api.write(`${REMOVAL}/start`, { person: id, revoke_created: revokeCreated });
    setFollowing(true);
    status.reload();
    entity.reload();
  };
  const name = entity.data ? labelOf(entity.data) : id;
  const action = (
    <Allowed path={`${REMOVAL}/start`} needs={[["update"], ["sudo"]]}>
      <ConfirmButton icon={UserX} action="Remove" question={`Remove ${name}?`} onConfirm={start}>
        <p>
          Their entity is disabled, and their tokens and leases are revoked in every cluster. A revocation cannot be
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
      badges={entity.data?.disabled && <Badge tone="danger">disabled</Badge>}
      actions={action}
    >
      {status.data && <Progress status={status.data} isEnabled={entity.data?.disabled === false && !entity.loading} />}
      {!!status.error && !preview.error && <ErrorState error={status.error} retry={status.reload} />}
      <Async query={preview}>{(data) => <RemovalPreview preview={data} />}</Async>
    </Page>
  );
}

function Progress({ status, isEnabled }: { status: Status; isEnabled: boolean }) {
  const { revoked, pending_leases, unconfirmed_clusters, deleted_subscriptions } = status;
  return (
    <Card title="Last removal">
      {isEnabled ? (
        <Alert tone="warning">The entity was enabled again after this removal.</Alert>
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
          ["Not confirmed by", unconfirmed_clusters.join(", ") || undefined],
        ]}
      />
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
