"""The node's health state, which all protocols report."""

import enum

import msgspec

from holdfast.cluster.raft.consensus import Consensus


class HealthState(enum.StrEnum):
    """What a health check reports."""

    ACTIVE = "active"
    STANDBY = "standby"
    DR_SECONDARY = "dr_secondary"
    UNINITIALIZED = "uninitialized"
    SEALED = "sealed"
    NO_LEADER = "no_leader"
    IMPORTING = "importing"
    STOPPING = "stopping"
    UNAVAILABLE = "unavailable"


HEALTH_STATUS: dict[str, int] = {
    HealthState.ACTIVE: 200,
    HealthState.STANDBY: 429,
    HealthState.DR_SECONDARY: 472,
    HealthState.UNINITIALIZED: 501,
    HealthState.SEALED: 503,
    HealthState.NO_LEADER: 503,
    HealthState.IMPORTING: 503,
    HealthState.STOPPING: 503,
    HealthState.UNAVAILABLE: 503,
}
"""Vault's HTTP status for each state."""

SERVING_STATES = (HealthState.ACTIVE, HealthState.STANDBY)

READY_STATES = (*SERVING_STATES, HealthState.DR_SECONDARY)
"""The states in which a node does what its role requires."""


class PrimaryHealth(msgspec.Struct, frozen=True, kw_only=True):
    """What clients and load balancers need to leave a replaced primary. Every node hears the secondaries' reports."""

    epochs: list[str]
    """The IDs of the latest epochs; the last is the current one."""
    may_be_replaced: bool
    fenced: bool


class HealthReport(msgspec.Struct, frozen=True, kw_only=True):
    """A node's health. leader_id: empty if unknown. dr_mode, performance_mode: the cluster's replication modes."""

    state: HealthState
    node_id: str
    version: str
    leader_id: str
    dr_mode: str = "disabled"
    performance_mode: str = "disabled"
    drill: bool = False
    """Whether the cluster is in a drill."""
    clock_skew_ms: int | None = None
    """How far this node's clock is ahead of the leader's; None if that is unknown."""
    round_trip_ms: int = 0
    """How long the last reading of the leader's clock took; 0 on the leader."""
    reason: str = ""
    """The code of the reason why the node does not serve every request; empty if it knows of none."""
    primary: PrimaryHealth | None = None
    """None unless the cluster is a replication primary."""

    @property
    def ready(self) -> bool:
        """Whether the node does what its role requires."""
        return self.state in READY_STATES


def state_of(
    consensus: Consensus, *, initialized: bool, sealed: bool, secondary: bool = False, importing: bool = False
) -> HealthState:
    """Return the node's health state: `active` for the leader, `standby` for a follower.

    secondary: whether the cluster is a DR secondary, which serves no requests.
    importing: whether the import of a Vault snapshot is incomplete.
    """
    if not initialized:
        return HealthState.UNINITIALIZED
    if sealed:
        return HealthState.SEALED
    if not consensus.leader_id():
        return HealthState.NO_LEADER
    if secondary:
        return HealthState.DR_SECONDARY
    if importing:
        return HealthState.IMPORTING
    return HealthState.ACTIVE if consensus.leads() else HealthState.STANDBY
