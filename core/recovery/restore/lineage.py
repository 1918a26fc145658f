"""Tells how a snapshot is related to the state that it replaces.

Each restore begins a branch, which has the restore's ID (`storage/restore_id.py`).

local/restore/lineage   `Lineage`
"""

import enum
from datetime import datetime
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from holdfast.cluster.snapshot.amendments import UNCOMPARED_KEY
from holdfast.core.plugin import records
from holdfast.core.recovery.restore.records import PREFIX
from holdfast.storage import restore_id
from holdfast.storage.decoding import FORMAT
from holdfast.storage.transaction import Transaction

LINEAGE_PATH = f"{PREFIX}/lineage"

_RESTORE_ENTRIES_MAX = 2
"""The log entries after a comparison: the safety copy's, and the restore. Another restore needs two of its own."""


class Position(msgspec.Struct, frozen=True, kw_only=True):
    """Where a snapshot was saved."""

    cluster_id: str
    """Empty if only the time is known."""
    index: int
    saved: datetime
    branch: bytes = b""

    def is_after(self, other: Position) -> bool:
        """Compare two positions on one branch. After a failover, each cluster has its own log."""
        if self.cluster_id == other.cluster_id != "":
            return self.index > other.index
        return self.saved > other.saved


class Lineage(msgspec.Struct, frozen=True, kw_only=True):
    """The restores that led to a state."""

    branch: bytes = b""
    """The ID of the last restore; empty without one."""
    compared_at: int = 0
    """The revision of the state that this restore replaced."""
    ancestors: tuple[Position, ...] = ()
    """The restored snapshots from which the state descends, the oldest first."""
    noted_branches: tuple[bytes, ...] = ()
    """The replaced branches from which every difference is in `rewound.py`'s notes."""
    dropped_digest: bytes = b""
    """Identifies the `DroppedRecords` that a restore left, if any. A repair by release 0.7.0 rewrote them."""
    format: int = FORMAT


class Order(enum.Enum):
    """Where a snapshot is, seen from the replaced state."""

    SAME_BRANCH = enum.auto()
    """In its past, after its last restore."""
    ANCESTOR = enum.auto()
    """In its past, before its last restore."""
    DIVERGED = enum.auto()
    """In a history that a restore replaced, as a safety copy is."""
    UNKNOWN = enum.auto()


class Relation(NamedTuple):
    """The result of `relate`."""

    order: Order
    forked: datetime
    """The time of the last state that both have in their past, if the order is known."""


async def load_lineage(txn: Transaction) -> Lineage:
    """Return the lineage of a state. Raises BadRecord."""
    stored = await records.find(txn, LINEAGE_PATH, Lineage) or Lineage()
    branch = await txn.get_in_clear(restore_id.KEY) or b""
    if branch == stored.branch:
        return stored
    if stored.branch and _is_promoted_from(stored, branch):
        return stored
    # An older release restored this state, or one that could not compare it, so the record is the snapshot's.
    ancestors = stored.ancestors
    if marker := await txn.get_in_clear(UNCOMPARED_KEY):
        saved = datetime.fromisoformat(marker.decode())
        ancestors += (Position(cluster_id="", index=0, saved=saved, branch=stored.branch),)
    return Lineage(branch=branch, ancestors=ancestors)


def _is_promoted_from(lineage: Lineage, branch: bytes) -> bool:
    """Return whether a promoted cluster's ID, which is only a revision, is that of the lineage's restore."""
    if restore_id.is_digest(branch):
        return False
    return 0 < int.from_bytes(branch, "big") - lineage.compared_at <= _RESTORE_ENTRIES_MAX


def descend(snapshot: Lineage, position: Position, restore: Lineage) -> Lineage:
    """Return the lineage after the restore of a snapshot. restore: identifies that restore."""
    return replace(restore, ancestors=(*snapshot.ancestors, replace(position, branch=snapshot.branch)))


def relate(replaced: Lineage, restored: Lineage, *, may_be_ahead: bool) -> Relation:
    """Return where the snapshot is.

    restored: the result of `descend`.
    may_be_ahead: whether it may have writes that this cluster's log lacks, as the old primary's after a failover.
    """
    snapshot = restored.ancestors[-1]
    left_at = {position.branch: position for position in replaced.ancestors}
    fork = left_at.get(snapshot.branch)
    is_before_fork = fork is not None and not snapshot.is_after(fork)
    if may_be_ahead:  # then only an earlier restore from the same log can have brought its writes
        is_ancestor = is_before_fork and fork is not None and fork.cluster_id in ("", snapshot.cluster_id)
        return Relation(Order.ANCESTOR if is_ancestor else Order.UNKNOWN, snapshot.saved)
    if snapshot.branch == replaced.branch:
        return Relation(Order.SAME_BRANCH, snapshot.saved)
    if is_before_fork:
        return Relation(Order.ANCESTOR, snapshot.saved)
    common = [position for position in restored.ancestors if position.branch in left_at]
    if common and snapshot.branch in replaced.noted_branches:
        return Relation(Order.DIVERGED, min(common[-1].saved, left_at[common[-1].branch].saved))
    return Relation(Order.UNKNOWN, snapshot.saved)
