"""Collects the state of the destinations from every process of every node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.outbound.destinations import Status, merge_statuses
from holdfast.core.outbound.engine import DESTINATIONS_MAX, WORST_FIRST, Reports
from holdfast.core.outbound.resources import resources
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.server.forwarding import call_member
from holdfast.server.workers.supervisor import QUERY_S
from holdfast.storage.decoding import decode_message

_CALL = "destinations"
_TIMEOUT_S = QUERY_S + 1
"""Leaves a member the time to give up on a stuck worker."""


class ClusterDestinations:
    """Asks the other members for their destinations, and tells them this node's."""

    def __init__(
        self,
        node_id: str,
        consensus: Consensus,
        calls: PeerCalls,
        read_workers: Callable[[], Awaitable[Sequence[Status]]],
        on_fatal: Callable[[Fatal], None],
    ) -> None:
        self._node_id = node_id
        self._consensus = consensus
        self._calls = calls
        self._read_workers = read_workers
        serve_member(calls, _CALL, self._serve, on_fatal)

    async def read(self, namespace: str) -> Reports:
        """Return each node's destinations in a namespace and its descendants."""
        node_ids = sorted({self._node_id, *(peer.member.node_id for peer in self._consensus.status().peers)})
        reports = await asyncio.gather(*(self._read_node(node_id, namespace) for node_id in node_ids))
        return dict(zip(node_ids, reports, strict=True))

    async def _read_node(self, node_id: str, namespace: str) -> list[Status] | None:
        if node_id == self._node_id:
            return await self._read_local(namespace)
        try:
            reply = await call_member(self._calls, node_id, _CALL, namespace.encode(), timeout_s=_TIMEOUT_S)
            return decode_message(reply, list[Status], "the destinations of a member")
        except HoldfastError:
            return None

    async def _read_local(self, namespace: str) -> list[Status]:
        statuses = [*await self._read_workers(), *resources().destinations.statuses()]
        merged = merge_statuses(status for status in statuses if status.mount_path.startswith(namespace))
        merged.sort(key=lambda status: WORST_FIRST.index(status.state))
        return merged[: DESTINATIONS_MAX + 1]  # one more shows that the list is truncated

    async def _serve(self, _caller: str, namespace: bytes) -> bytes:
        return msgspec.msgpack.encode(await self._read_local(namespace.decode()))
