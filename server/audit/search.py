"""Carries audit searches between nodes over the peer transport."""

import asyncio
from collections.abc import Callable, Sequence

import msgspec

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.core.audit_search.lines import GROUP_FIELDS, finds_unanswered
from holdfast.core.audit_search.messages import OUTCOMES, Gap, GapReason, Query, Result
from holdfast.core.audit_search.node import KILL_AFTER_S, NodeSearch
from holdfast.proto.errors import Fatal, Unimplemented
from holdfast.server.members.forwarding import call_member
from holdfast.storage.decoding import decode_message

SEARCH_CALL = "audit-search"


class _Search(msgspec.Struct, frozen=True):
    device_uuid: str
    query: Query
    timeout_s: float
    outcomes: int = 3
    """The number of outcomes in each of the caller's histogram buckets. Release 0.3 has no `unknown`."""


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
        payload = msgspec.msgpack.encode(_Search(device_uuid, query, timeout_s, len(OUTCOMES)))
        reply = await call_member(self._calls, node_id, SEARCH_CALL, payload, timeout_s=timeout_s + KILL_AFTER_S)
        result = await asyncio.to_thread(decode_message, reply, Result, "the result of an audit search")
        if not result.has_unanswered:
            result.buckets = {start: [*counts, 0] for start, counts in result.buckets.items()}
            if finds_unanswered(query.filter):
                message = "the node runs release 0.3, which omits requests without a response: upgrade it"
                period = {"start": query.start, "end": query.end}
                result.gaps.append(Gap(node=node_id, **period, reason=GapReason.OLDER_RELEASE, message=message))
        return result

    async def _serve(self, caller: str, payload: bytes) -> bytes:
        try:
            search = msgspec.msgpack.decode(payload, type=_Search)
        except msgspec.MsgspecError:
            search = None
        if search is None or any(name not in GROUP_FIELDS for fields in search.query.groupings for name in fields):
            raise Unimplemented("this node does not support the audit search of a newer release: upgrade it")
        result = await self._local.search(search.device_uuid, search.query, search.timeout_s)
        last = search.outcomes - 1  # outcomes that the caller does not know count as its last one, `error`
        result.buckets = {start: [*counts[:last], sum(counts[last:])] for start, counts in result.buckets.items()}
        return msgspec.msgpack.encode(result)
