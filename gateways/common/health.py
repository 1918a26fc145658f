"""The node's health state, which all protocols report."""

from __future__ import annotations

import msgspec

from holdfast.cluster.raft.consensus import Consensus

HEALTH_STATUS = {
    "active": 200,
    "standby": 429,
    "dr_secondary": 472,
    "uninitialized": 501,
    "sealed": 503,
    "no_leader": 503,
    "importing": 503,
    "stopping": 503,
    "unavailable": 503,
}
"""Vault's HTTP status for each state."""

SERVING_STATES = ("active", "standby")

READY_STATES = (*SERVING_STATES, "dr_secondary")
"""The states in which a node does what its role requires."""


class HealthReport(msgspec.Struct, frozen=True, kw_only=True):
    """A node's health. state: a key of HEALTH_STATUS. leader_id: empty if unknown. dr_mode, performance_mode: the
    cluster's replication modes.
    """

    state: str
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

    @property
    def ready(self) -> bool:
        """Whether the node does what its role requires."""
        return self.state in READY_STATES


def state_of(
    consensus: Consensus, *, initialized: bool, sealed: bool, secondary: bool = False, importing: bool = False
) -> str:
    """Return the node's health state: `active` for the leader, `standby` for a follower.

    secondary: whether the cluster is a DR secondary, which serves no requests.
    importing: whether the import of a Vault snapshot is incomplete.
    """
    if not initialized:
        return "uninitialized"
    if sealed:
        return "sealed"
    if not consensus.leader_id():
        return "no_leader"
    if secondary:
        return "dr_secondary"
    if importing:
        return "importing"
    return "active" if consensus.leads() else "standby"
