"""Connects the request path and the watches of a node to its replication."""

from collections.abc import Callable, Sequence

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.replication.watch_positions import WatchPositions
from holdfast.core.core import Core
from holdfast.core.pipeline.role import Primary
from holdfast.server.telemetry.instrumented_consensus import InstrumentedConsensus


def route_writes(replication: Replication, proposing: InstrumentedConsensus) -> Primary | None:
    """Route writes according to the cluster's role. Call it again whenever the role changes.

    Return the primary if this cluster is a performance secondary that serves requests.
    """
    state_tracker, shared_writes = replication.state_tracker, replication.shared_writes
    serving_secondary = state_tracker.secondary and not state_tracker.closed
    proposing.propose_remotely = replication.commit_write if state_tracker.filters else None
    if serving_secondary:
        proposing.propose_remotely = shared_writes.propose
    proposing.find_duplicate = None if state_tracker.current is None else shared_writes.duplicate_of
    return shared_writes if serving_secondary else None


def watch_positions(replication: Replication, raft: RaftNode) -> Callable[[int], int]:
    """Return the resume positions of watches. They identify the replication history, so that a failover is detected."""
    return WatchPositions(raft, replication.state_tracker, replication.receiver).at


def clear_caches_after_restores(raft: RaftNode, core: Core) -> None:
    """Clear the core's caches when replication reports that the primary restored a snapshot.

    A restore raises the revision of every record without writing it, so writes and watches that rely on a cached
    revision would conflict indefinitely.
    """
    restored_at = 0

    def applied(_revision: int, _changed: Sequence[bytes]) -> None:
        nonlocal restored_at
        if raft.state.restored_at != restored_at:
            restored_at = raft.state.restored_at
            core.clear_caches()

    raft.subscribe(applied)
