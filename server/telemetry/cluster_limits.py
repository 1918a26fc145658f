"""Describes the limits of Raft and of the peer network, whose layer is below that of `Limit`."""

from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.raft.timing import Limits
from holdfast.core.fairness.limit import Limit


def observe_raft_queues(raft: RaftNode, limits: Limits) -> tuple[Limit, Limit]:
    """Return the limits on queued writes and reads."""
    writes = Limit("raft_writes", limits.queue_count, raft.count_queued_writes)
    reads = Limit("raft_reads", limits.reads, raft.count_waiting_reads)
    raft.on_write_limit = writes.note_reached
    raft.on_read_limit = reads.note_reached
    return writes, reads


def observe_peer_calls(network: PeerNetwork) -> Limit:
    """Return the limit on concurrent calls between two nodes."""
    calls = Limit("peer_calls", network.calls_max, network.count_busiest_calls)
    network.on_call_limit(calls.note_reached)
    return calls
