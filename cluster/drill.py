"""The drill state, in which a restored or promoted copy of production serves requests but does not act as production.

The state is one record of the cluster's own, which exists only during a drill. It is not encrypted, because a restore
and a promotion write it without a key, in the same step as the data becomes servable. See `replication/DESIGN.md`.
"""

import enum

import msgspec

from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.batch import Put
from holdfast.storage.decoding import decode_after_format, encode_after_format
from holdfast.storage.keys import cluster_key

DRILL_KEY = cluster_key("drill")


class Origin(enum.StrEnum):
    """How a drill began."""

    RESTORE = "restore"
    DR_PROMOTION = "dr-promotion"
    PERFORMANCE_PROMOTION = "performance-promotion"


class Drill(msgspec.Struct, frozen=True):
    """The stored drill state."""

    origin: Origin


def read_drill(state: StateMachine) -> Drill | None:
    """Return the drill that the cluster is in, according to this node's applied state. Raises Corruption."""
    record = state.get(DRILL_KEY)
    return None if record is None else decode_after_format(record.value, Drill, "the drill state")


def in_drill(state: StateMachine) -> bool:
    """Return whether the cluster is in a drill, according to this node's applied state."""
    return state.get(DRILL_KEY) is not None


def begin_drill(origin: Origin) -> Put:
    """Return the record that begins a drill."""
    return Put(DRILL_KEY, encode_after_format(Drill(origin)))


def rejected_in_drill(restriction: str) -> FailedPrecondition:
    """Return the error for something that a cluster in a drill does not do, such as "contacts no other cluster"."""
    return FailedPrecondition(
        f"this cluster is in a drill, so it {restriction}: if it is to replace production, stop the original cluster,"
        " then run `holdfast operator drill-state end`"
    )
