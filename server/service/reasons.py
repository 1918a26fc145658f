"""Why a node does not serve every request, and what the operator should do.

Codes and advice are shown without a token, so they are constant: they name no device, record or member.
"""

import enum
from typing import NamedTuple


class Reason(enum.StrEnum):
    """A reason code. The first group is also the node's health state."""

    STOPPING = "stopping"
    UNINITIALIZED = "uninitialized"
    SEALED = "sealed"
    NO_LEADER = "no_leader"
    DR_SECONDARY = "dr_secondary"
    IMPORTING = "importing"

    STARTING = "starting"
    INITIALIZING = "initializing"
    SYNCING = "syncing"
    CATCHING_UP = "catching_up"
    AUDIT_FAILED = "audit_failed"
    INCONSISTENT = "inconsistent"
    REJECTING = "rejecting"

    DISK_LOW = "disk_low"
    FENCED = "fenced"
    PRIMARY_UNREACHABLE = "primary_unreachable"
    PRIMARY_REJECTS = "primary_rejects"
    LEADER_NOT_READY = "leader_not_ready"
    LEADER_UNREACHABLE = "leader_unreachable"


class Explanation(NamedTuple):
    """What a reason means, and what to do about it."""

    problem: str
    remedy: str

    @property
    def sentence(self) -> str:
        """Both, as advice from the node itself."""
        return f"This node {self.problem}: {self.remedy}."


_SEE_REPLICATION = "see `holdfast operator replication status`"

EXPLANATIONS: dict[str, Explanation] = {
    Reason.STOPPING: Explanation("is shutting down", "use another node"),
    Reason.DR_SECONDARY: Explanation(
        "belongs to a DR secondary, which serves no clients until it is promoted",
        f"use the primary, or {_SEE_REPLICATION}",
    ),
    Reason.STARTING: Explanation("was just unsealed, and is checking that it can serve", "wait a few seconds"),
    Reason.INITIALIZING: Explanation(
        "serves no clients until its cluster has initialized itself", "see docs/operations/self-initialization.md"
    ),
    Reason.SYNCING: Explanation(
        "serves no requests while its cluster copies the primary's data", f"wait, or {_SEE_REPLICATION}"
    ),
    Reason.CATCHING_UP: Explanation(
        "serves only stale reads until it has caught up with the leader",
        "wait, or see `holdfast operator raft list-peers`",
    ),
    Reason.AUDIT_FAILED: Explanation(
        "cannot serve requests, because none of its audit devices accepts entries",
        "repair the device that `audit_device_fails` names in its log, or replace it: docs/operations/health.md",
    ),
    Reason.INCONSISTENT: Explanation(
        "cannot serve requests, because a stored record that they all need is unusable",
        "repair it with `holdfast operator inconsistency`, as in docs/operations/inconsistent-records.md",
    ),
    Reason.REJECTING: Explanation("rejects every request", "see `requests_rejected` in its log"),
    Reason.DISK_LOW: Explanation(
        "rejects writes, because the cluster's disk space is below the reserve", "free disk space, or delete data"
    ),
    Reason.FENCED: Explanation(
        "rejects writes, because stop-writes-after has stopped this primary",
        f"reconnect or revoke the secondary; {_SEE_REPLICATION}",
    ),
    Reason.PRIMARY_UNREACHABLE: Explanation(
        "rejects writes of replicated data, because its cluster cannot reach the primary", _SEE_REPLICATION
    ),
    Reason.PRIMARY_REJECTS: Explanation(
        "rejects writes of replicated data, because the primary is fenced or at a lower feature level",
        "run `holdfast status` at the primary's leader",
    ),
    Reason.LEADER_NOT_READY: Explanation(
        "cannot serve all writes, because the leader is not ready", "run `holdfast status` at the leader"
    ),
    Reason.LEADER_UNREACHABLE: Explanation(
        "cannot serve writes, because its calls do not reach the leader",
        "write through another node, and check the network from this node to the leader's cluster port",
    ),
}
"""The seal, the quorum and imports are absent: their advice depends on more than the code (`sys/seal.py`)."""


def explain(reason: str) -> str:
    """Return a sentence for the operator, or "" for a reason without an entry in EXPLANATIONS."""
    if (explanation := EXPLANATIONS.get(reason)) is None:
        return ""
    return explanation.sentence
