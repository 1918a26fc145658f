"""Carries audit searches between nodes over the peer transport."""

import asyncio
from collections.abc import Callable, Sequence

import msgspec

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.core.audit_search.lines import GROUP_FIELDS
from holdfast.core.audit_search.messages import OUTCOMES, Query, Result
from holdfast.core.audit_search.node import KILL_AFTER_S, NodeSearch
from holdfast.proto.errors import Fatal, Unimplemented
from holdfast.server.members.forwarding import call_member
from holdfast.storage.decoding import decode_message

SEARCH_CALL = "audit-search"


class _Search(msgspec.Struct, frozen=True):
    device_uuid: str
    query: Query
    timeout_s: float
    outcomes: int = len(OUTCOMES)
    """The number of outcomes in each histogram bucket. Release 0.9.0 assumes three without it."""


class SearchPeers:
    """Serves the searches of other members, and sends them this node's. node_ids: returns their IDs."""

    def __init__(
        self,
        local: NodeSearch,
        calls: PeerCalls,
        node_ids: Callable[[], Sequence[str]],
        on_fatal: Callable[[Fatal], None],
    ) -> None:
        self._local = local
        self._calls = calls
        self._node_ids = node_ids
        serve_member(calls, SEARCH_CALL, self._serve, on_fatal)

    def node_ids(self) -> Sequence[str]:
        """Return the IDs of the other members."""
        return self._node_ids()

    async def search(self, node_id: str, device_uuid: str, query: Query, timeout_s: float) -> Result:
        """Run `NodeSearch.search` on a member. Raises its errors, and Unimplemented if the member is too old."""
        payload = msgspec.msgpack.encode(_Search(device_uuid, query, timeout_s))
        reply = await call_member(self._calls, node_id, SEARCH_CALL, payload, timeout_s=timeout_s + KILL_AFTER_S)
        return await asyncio.to_thread(decode_message, reply, Result, "the result of an audit search")

    async def _serve(self, caller: str, payload: bytes) -> bytes:
        try:
            search = msgspec.msgpack.decode(payload, type=_Search)
        except msgspec.MsgspecError:
            search = None
        if search is None or any(name not in GROUP_FIELDS for fields in search.query.groupings for name in fields):
            raise Unimplemented("this node does not support the audit search of a newer release: upgrade it")
        result = await self._local.search(search.device_uuid, search.query, search.timeout_s)
        return msgspec.msgpack.encode(result)
