"""The immutable results of operator calls: seal status, membership and node state."""

import enum
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from holdfast.client.seal_provider_results import SealProviderHealth


@dataclass(frozen=True)
class InitResult:
    """The only copy of the key shares and the root token. Neither appears in repr."""

    shares: tuple[str, ...] = field(repr=False)
    root_token: str = field(repr=False)
    vault_mode: bool | None = None
    """Whether the cluster is in Vault mode; None if its release does not report that."""
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True)
class SealStatus:
    """A node's seal status and unseal progress.

    nonce: identifies the unseal attempt in progress.
    seal_providers: the result of the node's last check of each provider, in the order in which they are tried.
    next_step: what the operator should do next; empty if no action is needed.
    import_state: "importing", "inactive" or "active" if the cluster imported a Vault snapshot; "deactivated" after
        `holdfast migrate deactivate`; otherwise empty.
    drill: whether the cluster is in a drill, in which it does not act as production.
    foreign_peers: the peers that the node rejects, because they hold the data of a separately founded cluster.
    """

    type: str
    initialized: bool
    sealed: bool
    threshold: int
    shares: int
    progress: int
    nonce: str
    version: str
    cluster_name: str
    cluster_id: str
    node_id: str
    last_seal_reason: str
    last_seal_time: datetime | None
    role: str
    leader_id: str
    quorum_contact_age: timedelta = timedelta(0)
    seal_providers: tuple[SealProviderHealth, ...] = ()
    next_step: str = ""
    import_state: str = ""
    drill: bool = False
    foreign_peers: tuple[str, ...] = ()
    ready: bool | None = None
    """Whether the node does what its role requires; None if its release does not report that."""
    reason: str = ""
    """Why the node does not serve every request, such as "audit_failed"; empty if it knows of no reason."""
    replication_dr_mode: str = ""
    replication_performance_mode: str = ""
    differing_settings: tuple[str, ...] = ()
    """The cluster settings of node.yaml in which members differ."""


@dataclass(frozen=True)
class ServiceStatus:
    """What a node does for clients. A value is None if the leader did not report it.

    reason, next_step: why reads or writes are not served, and what to do; empty if both are.
    failure_tolerance: how many voters can fail before the service stops.
    replication_dr_mode, replication_performance_mode: "primary", "secondary" or "disabled".
    """

    node_id: str
    ready: bool
    serves_reads: bool
    serves_writes: bool | None
    reason: str
    next_step: str
    failure_tolerance: int | None
    replication_dr_mode: str
    replication_performance_mode: str
    vault_mode: bool
    differing_settings: tuple[str, ...] = ()
    """Each cluster setting that differs from this node's, with the member."""


@dataclass(frozen=True)
class AutopilotServer:
    """A member as seen by the leader. `stable` is how long its health has been unchanged in this leader's term."""

    node_id: str
    address: str
    leader: bool
    voter: bool
    healthy: bool
    stable: timedelta
    last_contact: timedelta
    last_index: int
    last_term: int
    clock_skew_ms: int | None = None
    """How far its clock is ahead of the leader's; None if that is unknown."""
    reason: str = ""
    """Why a member that replicates is not ready for clients, such as "sealed". It is then not healthy."""


@dataclass(frozen=True)
class AutopilotState:
    """The members' health. `failure_tolerance` is how many voters can fail before the service stops."""

    healthy: bool
    failure_tolerance: int
    leader: str
    voters: tuple[str, ...]
    servers: tuple[AutopilotServer, ...]


@dataclass(frozen=True)
class AutopilotConfiguration:
    """The autopilot settings, with Vault's names and semantics."""

    cleanup_dead_servers: bool
    dead_server_last_contact_threshold: timedelta
    min_quorum: int
    server_stabilization_time: timedelta
    last_contact_threshold: timedelta
    max_trailing_logs: int


@dataclass(frozen=True)
class ReplicaState:
    """The digests of a node's state. Nodes with the same `applied_index` must have the same digests.

    compared_index: the latest index at which the state matched a majority's; 0 before the first comparison.
    scrubbed_index: the index of the last completed scrub, which re-reads every record; 0 before the first.
    differing: on the leader, the members whose state differed from the leader's.
    history_id: the ID of this founding of the cluster; empty if it has none yet.
    """

    node_id: str
    applied_index: int
    state_digest: str
    log_digest: str
    compared_index: int
    scrubbed_index: int
    differing: tuple[str, ...]
    history_id: str = ""


@dataclass(frozen=True)
class MemberUnseal:
    """The outcome of a cluster-wide unseal for one member.

    already: the member was already unsealed.
    reason: why the member is still sealed.
    """

    node_id: str
    unsealed: bool
    already: bool
    reason: str


@dataclass(frozen=True)
class ClusterUnseal:
    """The progress of a cluster-wide unseal. Once it is `done`, `members` has the outcome for each other node."""

    status: SealStatus
    done: bool
    members: tuple[MemberUnseal, ...]


class HealthState(enum.StrEnum):
    """A node's health state."""

    UNSPECIFIED = "unspecified"
    ACTIVE = "active"
    STANDBY = "standby"
    SEALED = "sealed"
    UNINITIALIZED = "uninitialized"
    NO_LEADER = "no_leader"
    DR_SECONDARY = "dr_secondary"
    IMPORTING = "importing"
    STOPPING = "stopping"
    UNAVAILABLE = "unavailable"


@dataclass(frozen=True)
class Health:
    """One node's health and its wall clock."""

    state: HealthState
    node_id: str
    version: str
    server_time: datetime | None
    drill: bool = False
    """Whether the cluster is in a drill."""
    clock_skew_ms: int | None = None
    """How far the node's clock is ahead of the leader's; None if that is unknown."""
    reason: str = ""
    """Why the node does not serve every request; empty if it knows of no reason."""


@dataclass(frozen=True)
class Leader:
    """The leader as known to the responding node. `leader_id` and `leader_address` are empty if it is unknown."""

    is_self: bool
    leader_id: str
    leader_address: str
    term: int


@dataclass(frozen=True)
class Peer:
    """A cluster member as seen by the leader.

    match_index: the highest log index that is durable on the member.
    last_contact_ms: the time since the leader last heard from the member.
    eligible: the member is unsealed and its clock is not wrong, so it can be the leader.
    sealed: None if the leader does not know.
    impairments: why the member should not lead, the worst first, such as `audit_failed` or `clock_skewed`.
    """

    node_id: str
    cluster_address: str
    api_address: str
    leader: bool = False
    voter: bool = False
    match_index: int = 0
    connected: bool = False
    last_contact_ms: int = 0
    eligible: bool = False
    sealed: bool | None = None
    impairments: tuple[str, ...] = ()


@dataclass(frozen=True)
class PeerList:
    """The membership and its log index, with the leader's term, commit index and applied index."""

    peers: tuple[Peer, ...]
    index: int
    term: int
    commit_index: int
    applied_index: int
