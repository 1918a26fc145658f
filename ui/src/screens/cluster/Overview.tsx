import { ArrowRightLeft, Lock, LockOpen } from "lucide";
import type { ComponentChildren } from "preact";
import { api, messageOf } from "../../api/client";
import { Advice } from "../../app/ServiceBanner";
import { useSession } from "../../app/session";
import {
  Alert,
  Allowed,
  Badge,
  Card,
  ConfirmButton,
  Details,
  ErrorState,
  LinkButton,
  Loading,
  Page,
  Stat,
  Table,
  Tabs,
  Time,
  toast,
} from "../../components";
import { formatCount, formatDuration } from "../../lib/format";
import { capitalize } from "../../lib/text";
import {
  hasQuorum,
  IN_ROOT,
  type Member,
  membersOf,
  type NodeStatus,
  replicationRoleOf,
  roleOf,
  serviceOf,
  stateOf,
  useLeaderView,
  useNodeStatus,
} from "./status";
import { Topology } from "./Topology";

const TABS = [
  { label: "Members", to: "/cluster" },
  { label: "Replication", to: "/cluster/replication" },
  { label: "Snapshots", to: "/cluster/snapshots" },
];

export function ClusterFrame({
  tab,
  actions,
  children,
}: {
  tab: string;
  actions?: ComponentChildren;
  children: ComponentChildren;
}) {
  return (
    <Page title="Cluster" description="The health of the nodes, replication and backups." actions={actions}>
      <Tabs tabs={TABS} current={tab} />
      {children}
    </Page>
  );
}

export function Overview() {
  const { data: node, error, reload } = useNodeStatus();
  const session = useSession();
  const operable = session && !session.limitedUses && node && !node.sealed && !error;
  return (
    <ClusterFrame tab="Members" actions={operable && <NodeActions node={node} onDone={reload} />}>
      {node && error ? (
        <Alert tone="warning" title="This is the last known state">
          {messageOf(error)}
        </Alert>
      ) : null}
      {node ? <Members node={node} /> : error ? <ErrorState error={error} retry={reload} /> : <Loading />}
    </ClusterFrame>
  );
}

function NodeActions({ node, onDone }: { node: NodeStatus; onDone: () => void }) {
  const stepDown = async () => {
    const { new_leader_id } = await api.write<{ new_leader_id: string }>("sys/step-down", {}, IN_ROOT);
    toast(`${new_leader_id} is the new leader`);
    onDone();
  };
  const seal = async () => {
    await api.write("sys/seal", {}, IN_ROOT);
    onDone();
  };
  return (
    <>
      {node.peers.filter(({ voter }) => voter).length > 1 && hasQuorum(node) && (
        <Allowed path="sys/step-down" needs={[["update"], ["sudo"]]} namespace="">
          <ConfirmButton
            danger={false}
            icon={ArrowRightLeft}
            action="Transfer leadership"
            question={`Make ${node.leader_id} step down?`}
            onConfirm={stepDown}
          >
            <p>Another voter becomes the leader. Writes pause briefly.</p>
          </ConfirmButton>
        </Allowed>
      )}
      <Allowed path="sys/seal" needs={[["update"], ["sudo"]]} namespace="">
        <ConfirmButton
          icon={Lock}
          action="Seal this node"
          question={`Seal ${node.node_id}?`}
          typed={node.node_id}
          onConfirm={seal}
        >
          <p>
            The node discards its keys and serves no secrets until it is unsealed with {node.t} of{" "}
            {formatCount(node.n, "key share")}. Behind a load balancer, the request seals whichever node receives it.
          </p>
        </ConfirmButton>
      </Allowed>
    </>
  );
}

function Notices({ node }: { node: NodeStatus }) {
  const advice = node.next_step && <Advice text={node.next_step} />;
  if (!node.sealed && node.quorum_contact_age_ms > 1000 && node.seal_in_ms !== null) {
    const seconds = Math.ceil(node.seal_in_ms / 1000);
    return (
      <Alert tone="danger" title="This node has lost its quorum">
        {/* A timer is not announced on each change, unlike the alert around it. */}
        <span class="countdown" role="timer" aria-live="off">
          It seals itself in {seconds < 120 ? `${seconds} s` : formatDuration(seconds)}
          <progress
            aria-label="Time until the node seals"
            value={node.seal_in_ms}
            max={node.seal_in_ms + node.quorum_contact_age_ms}
          />
        </span>
        {advice}
      </Alert>
    );
  }
  if (node.sealed) {
    return (
      <Alert tone="warning" title={node.initialized ? "This node is sealed" : "The cluster is not initialized"}>
        {node.last_seal_reason && (
          <p>
            Reason: {node.last_seal_reason} (<Time value={node.last_seal_time} />
            ).
          </p>
        )}
        {advice}
        <div class="row">
          <LinkButton small icon={LockOpen} to="/">
            {node.initialized ? "Unseal this node" : "Initialize"}
          </LinkButton>
        </div>
      </Alert>
    );
  }
  return advice ? <Alert tone={hasQuorum(node) && node.ready ? "info" : "danger"}>{advice}</Alert> : null;
}

/** As in the node's log and the alert rule. */
const CLOCK_SKEW_WARN_MS = 1000;

function ClockSkew({ members }: { members: Member[] }) {
  const skewed = members.flatMap(({ id, clockSkewMs: ms = 0 }) =>
    Math.abs(ms) > CLOCK_SKEW_WARN_MS
      ? [`${id} is ${formatDuration(Math.round(Math.abs(ms) / 1000))} ${ms < 0 ? "behind" : "ahead of"} the leader.`]
      : [],
  );
  return skewed.length ? (
    <Alert tone="warning" title="The clocks differ">
      {skewed.join(" ")} The majority's time decides what has expired. Repair the time synchronization.
    </Alert>
  ) : null;
}

const IMPAIRMENTS: Record<string, string> = {
  restoring: "it waits for the snapshot of a restore",
  ineligible: "it is sealed or its clock is wrong",
  audit_failed: "its audit devices fail",
  disk_low: "its free disk space is below the reserve",
  clock_skewed: "its clock is wrong",
  disk_slow: "its disk is slow",
};

/** A member's state already shows that it is sealed or unreachable. */
function Impairments({ members }: { members: Member[] }) {
  const impaired = members.flatMap(({ id, connected, impairments = [] }) => {
    const reasons = impairments.filter((name) => name !== "sealed").map((name) => IMPAIRMENTS[name] ?? name);
    return connected && reasons.length ? [`${id} should not lead: ${reasons.join("; ")}.`] : [];
  });
  return impaired.length ? (
    <Alert tone="warning" title="Not every member is fit to lead">
      {impaired.join(" ")} The leadership moves to the fittest voter.
    </Alert>
  ) : null;
}

function Members({ node }: { node: NodeStatus }) {
  const session = useSession();
  const { view, denied, reload } = useLeaderView(node);
  const members = membersOf(node, view);
  const center = members.find(({ leader, local }) => (view?.raft ? leader : local));
  const quorum = hasQuorum(node);
  const tolerance = quorum ? (view?.autopilot ?? view?.service)?.failure_tolerance : 0;
  const service = serviceOf(node, view);
  const voters = members.filter(({ voter }) => voter);
  const limitation = !session
    ? "Log in to see the failure tolerance, and the state and the lag of each member."
    : denied
      ? "More details need read on sys/ha-status and sys/service-status, and read and sudo on configuration and autopilot/state in sys/storage/raft."
      : session.limitedUses
        ? "More details need a token without a use limit."
        : "";
  return (
    <>
      <Notices node={node} />
      {!node.reason && view?.service?.next_step && (
        <Alert tone="warning">
          <Advice text={view.service.next_step} />
        </Alert>
      )}
      <ClockSkew members={members} />
      <Impairments members={members} />
      <div class="stats">
        <Stat
          label="Quorum"
          tone={quorum ? "success" : "danger"}
          note={`${voters.filter(({ connected }) => connected).length} of ${formatCount(voters.length, "voter")} connected`}
        >
          {quorum ? "Present" : "Lost"}
        </Stat>
        <Stat label="Leader" note={view?.raft && `Term ${view.raft.term}`}>
          {quorum ? node.leader_id : "None"}
        </Stat>
        <Stat
          label="Failure tolerance"
          tone={tolerance === 0 ? "warning" : "neutral"}
          note="Voters that can still fail"
        >
          {tolerance ?? "Unknown"}
        </Stat>
        <Stat label="This node" tone={service.tone} note={node.node_id}>
          {service.label}
        </Stat>
      </div>
      {center && (
        <Card flush title="Raft members" description={`Connections as ${center.id} sees them. ${limitation}`}>
          <Topology members={members} center={center} />
          {(view?.nodes || view?.raft) && <MemberTable members={members} onChanged={reload} />}
        </Card>
      )}
      <Card title="This node">
        <Details
          items={[
            ["Cluster name", node.cluster_name],
            ["Version", node.version.replace(/.*\+holdfast\./, "")],
            ["Raft role", capitalize(node.role)],
            ["Replication role", replicationRoleOf(node)],
            ["Vault mode", view?.service && (view.service.vault_mode ? "On" : "Off")],
            ["Unseal keys", node.initialized ? `${node.t} of ${formatCount(node.n, "share")}` : undefined],
            ["Unseal progress", node.sealed && node.initialized ? `${node.progress} of ${node.t}` : undefined],
            [
              "Auto-unseal",
              node.seal_providers.length
                ? node.seal_providers.map(({ name, type, health }) => (
                    <p key={name}>
                      {name} ({type}){" "}
                      <Badge tone={health === "healthy" ? "success" : health === "unchecked" ? "neutral" : "danger"}>
                        {health}
                      </Badge>
                    </p>
                  ))
                : null,
            ],
          ]}
        />
      </Card>
    </>
  );
}

/** Unseal keys must all reach one node, so this leads to the member's own address. */
function UnsealLink({ member: { id, sealed, address } }: { member: Member }) {
  return sealed && address?.startsWith("http") ? <a href={`${address}/ui/`}>Unseal {id}</a> : null;
}

function MemberTable({ members, onChanged }: { members: Member[]; onChanged: () => void }) {
  const remove = async ({ id }: Member) => {
    await api.write("sys/storage/raft/remove-peer", { server_id: id }, IN_ROOT);
    toast(`Removed ${id}`);
    onChanged();
  };
  const contact = ({ leader, lastContactMs: ms }: Member) =>
    leader || ms === undefined ? "–" : ms < 1000 ? `${ms} ms ago` : `${formatDuration(ms / 1000)} ago`;
  return (
    <Table
      label="Members"
      rows={members}
      rowKey={({ id }) => id}
      columns={[
        { header: "Node", cell: ({ id }) => <strong class="nowrap">{id}</strong> },
        { header: "Role", secondary: true, cell: roleOf },
        { header: "State", cell: (member) => <Badge tone={stateOf(member).tone}>{stateOf(member).label}</Badge> },
        { header: "Address", secondary: true, cell: ({ address }) => <code class="muted">{address}</code> },
        { header: "Version", secondary: true, cell: ({ version }) => version || "–" },
        { header: "Last contact", numeric: true, secondary: true, cell: contact },
        {
          header: "Lag",
          numeric: true,
          cell: ({ lag }) => (lag === undefined ? "–" : formatCount(lag, "entry", "entries")),
        },
        {
          header: "Actions",
          actions: true,
          cell: (member) =>
            member.connected ? (
              <UnsealLink member={member} />
            ) : (
              <Allowed path="sys/storage/raft/remove-peer" namespace="">
                <ConfirmButton
                  small
                  action="Remove"
                  label={`Remove ${member.id}`}
                  question={`Remove ${member.id} from the cluster?`}
                  typed={member.id}
                  onConfirm={() => remove(member)}
                >
                  <p>
                    Remove a member only if it will not return. Its machine can join again only with an empty data
                    folder and a new node ID.
                  </p>
                </ConfirmButton>
              </Allowed>
            ),
        },
      ]}
    />
  );
}
