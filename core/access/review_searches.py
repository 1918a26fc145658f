"""Searches the audit log once for all pages of a review.

The first page searches the rest of the folder, and the node keeps the result for a short time. Only the same query can
get it, and each page is authorized on its own. A page that arrives at another node, or late, searches again.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from holdfast.core.audit_search.cluster import ClusterSearch
from holdfast.core.audit_search.messages import Query, Result
from holdfast.core.mounts.scope import Scope
from holdfast.storage.transaction import Transaction

_KEPT_MAX, _KEPT_S = 4, 30.0
"""The number of results that a node keeps, and how long each waits for the next page."""


@dataclass(frozen=True, repr=False)
class _Kept:
    after: str
    """The result has the reads of all names after this one."""
    result: Result
    expiry: asyncio.TimerHandle


class ReviewSearches:
    """The searches of the reviews that are in progress on this node."""

    def __init__(self, search: ClusterSearch) -> None:
        self._search = search
        self._kept: dict[bytes, _Kept] = {}

    async def search(self, txn: Transaction, scope: Scope, query: Query, time_left_s: Callable[[], float]) -> Result:
        """Return a result with the reads that a page's query selects. It may have those of other pages too."""
        reads = query.filter.reads
        assert reads is not None
        key = msgspec.msgpack.encode((scope.id, _with_range(query, "")))
        kept = self._take(key)
        if kept is not None and reads.after > kept.after:  # a first page never uses an earlier review's result
            after, rest = kept.after, kept.result
        elif reads.last:
            after = reads.after
            rest = await self._search.search(txn, scope, _with_range(query, after), time_left_s())
        else:
            return await self._search.search(txn, scope, query, time_left_s())
        if reads.last:
            self._keep(key, after, rest)
        if rest.groups_truncated and not rest.stopped_at:  # too many readers for one search
            return await self._search.search(txn, scope, query, time_left_s())
        return rest

    def _keep(self, key: bytes, after: str, result: Result) -> None:
        self._take(key)
        if len(self._kept) >= _KEPT_MAX:
            self._take(next(iter(self._kept)))
        self._kept[key] = _Kept(after, result, asyncio.get_running_loop().call_later(_KEPT_S, self._take, key))

    def _take(self, key: bytes) -> _Kept | None:
        if (kept := self._kept.pop(key, None)) is not None:
            kept.expiry.cancel()
        return kept


def _with_range(query: Query, after: str) -> Query:
    """Return the query for all names after one."""
    assert query.filter.reads is not None
    reads = msgspec.structs.replace(query.filter.reads, after=after, last="")
    return msgspec.structs.replace(query, filter=msgspec.structs.replace(query.filter, reads=reads))
