"""Connects the client count's collectors, in every process of every node, to the leader's recorder."""

from collections.abc import Callable

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.client_count.collector import ClientCollector
from holdfast.core.client_count.recorder import TIMEOUT_S, ClientRecorder
from holdfast.proto.errors import Unavailable
from holdfast.server.members.forwarding import call_member
from holdfast.storage.barrier import Barrier

NEW_CLIENTS = "core.clients"
"""The peer call that sends a node's new clients to the leader."""


class ClientCount:
    """The client count of a node's main process."""

    def __init__(
        self, node_id: str, consensus: Consensus, calls: PeerCalls, barrier: Callable[[], Barrier], runtime: Runtime
    ) -> None:
        self._node_id = node_id
        self._consensus = consensus
        self._calls = calls
        self.recorder = ClientRecorder(consensus, barrier, runtime)
        self.collector = ClientCollector(consensus, barrier, self.send)
        serve_member(calls, NEW_CLIENTS, self._serve, runtime.on_fatal)

    async def send(self, payload: bytes) -> None:
        """Have the leader store the new clients of this process or of a worker. Raises Unavailable."""
        leader_id = self._consensus.leader_id()
        if not leader_id:
            raise Unavailable("the cluster has no leader: retry after the election")
        if leader_id == self._node_id:
            await self.recorder.receive(payload)
        else:
            await call_member(self._calls, leader_id, NEW_CLIENTS, payload, timeout_s=TIMEOUT_S)

    async def _serve(self, _caller: str, payload: bytes) -> bytes:
        await self.recorder.receive(payload)
        return b""
