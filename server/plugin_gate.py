"""Decides whether this node may run binary plugins, and reads the records that their host needs."""

from collections.abc import Callable

from holdfast.cluster.drill import rejected_in_drill
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.node import RaftNode
from holdfast.core.imports.state import STATE_PATH, decode_state
from holdfast.core.plugin_host.permit import current_permit
from holdfast.proto.errors import NotLeader, Unavailable
from holdfast.server.replication.node_replication import NodeReplication
from holdfast.storage.barrier import Barrier


class PluginGate:
    """The node's side of the plugin host."""

    def __init__(
        self, raft: RaftNode, consensus: Consensus, replication: NodeReplication, barrier: Callable[[], Barrier]
    ) -> None:
        self._raft = raft
        self._consensus = consensus
        self._replication = replication
        self._barrier = barrier

    def read(self, path: str) -> bytes | None:
        """Return the plaintext of a record."""
        barrier = self._barrier()
        key = barrier.physical(path)
        record = self._raft.state.get(key)
        return None if record is None else barrier.decrypt(key, record.value)

    def check(self) -> int:
        """Return the leader's term. Raise unless this node is the unsealed leader of an active cluster."""
        state = decode_state(self.read(STATE_PATH))
        if not (term := self._consensus.leader_term()):
            raise NotLeader("plug-ins run only on the leader: retry the request")
        if self._replication.in_drill():
            raise rejected_in_drill("runs no binary plug-ins")
        if current_permit() is None:
            state.check_activated()
        if self._replication.state_tracker.closed:
            raise Unavailable("this cluster is a DR secondary, and runs no plug-ins: use the primary")
        self._replication.fence.check_writes()
        return term
