"""Collects the state of the destinations and the fallbacks from every process of every node."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

import msgspec

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.attention.fallbacks import (
    FALLBACKS_MAX,
    FallbackReports,
)
from holdfast.core.outbound.destinations import Status, merge_statuses
from holdfast.core.outbound.engine import DESTINATIONS_MAX, WORST_FIRST, Reports
from holdfast.core.outbound.fallback_log import Observation, find_in_use
from holdfast.core.outbound.resources import resources
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.server.members.forwarding import call_member
from holdfast.server.workers.supervisor import QUERY_S, Supervisor
from holdfast.storage.decoding import decode_message

_DESTINATIONS = "destinations"
_FALLBACKS = "fallbacks"
_TIMEOUT_S = QUERY_S + 1
"""Leaves a member the time to give up on a stuck worker."""


class ClusterDestinations:
    """Asks the other members for their destinations and fallbacks, and tells them this node's."""

    def __init__(
        self,
        node_id: str,
        consensus: Consensus,
        calls: PeerCalls,
        workers: Supervisor,
        on_fatal: Callable[[Fatal], None],
    ) -> None:
        self._node_id = node_id
        self._consensus = consensus
        self._calls = calls
        self._workers = workers
        serve_member(calls, _DESTINATIONS, partial(_serve, self._own_destinations), on_fatal)
        serve_member(calls, _FALLBACKS, partial(_serve, self._own_fallbacks), on_fatal)

    async def read(self, namespace: str) -> Reports:
        """Return each node's destinations in a namespace and its descendants."""
        return await self._collect(_DESTINATIONS, list[Status], self._own_destinations, namespace)

    async def read_fallbacks(self, namespace: str) -> FallbackReports:
        """Return the fallbacks that each node is using in a namespace and its descendants."""
        return await self._collect(_FALLBACKS, list[Observation], self._own_fallbacks, namespace)

    async def _collect[T](
        self, call: str, report_type: type[T], read_own: Callable[[str], Awaitable[T]], namespace: str
    ) -> dict[str, T | None]:
        async def read_node(node_id: str) -> T | None:
            if node_id == self._node_id:
                return await read_own(namespace)
            try:
                reply = await call_member(self._calls, node_id, call, namespace.encode(), timeout_s=_TIMEOUT_S)
                return decode_message(reply, report_type, f"the {call} of a member")
            except HoldfastError:
                return None

        node_ids = sorted({self._node_id, *(peer.member.node_id for peer in self._consensus.status().peers)})
        return dict(zip(node_ids, await asyncio.gather(*map(read_node, node_ids)), strict=True))

    async def _own_destinations(self, namespace: str) -> list[Status]:
        statuses = [*await self._workers.destinations(), *resources().destinations.statuses()]
        merged = merge_statuses(status for status in statuses if status.mount_path.startswith(namespace))
        merged.sort(key=lambda status: WORST_FIRST.index(status.state))
        return merged[: DESTINATIONS_MAX + 1]  # one more shows that the list is truncated

    async def _own_fallbacks(self, namespace: str) -> list[Observation]:
        observations = [*await self._workers.fallbacks(), *resources().fallbacks.observations()]
        return find_in_use(each for each in observations if each.mount_path.startswith(namespace))[:FALLBACKS_MAX]


async def _serve(read_own: Callable[[str], Awaitable[object]], _caller: str, namespace: bytes) -> bytes:
    return msgspec.msgpack.encode(await read_own(namespace.decode()))
