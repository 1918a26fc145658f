"""Sends an audit search to every node, and merges the results. A node that cannot be searched becomes a gap.

Pages are ordered by time and line ID, and a cursor is such a position, so nodes keep no state. If a node runs out of
time, the page ends where that node stopped. Gaps come from failed peer calls, the device's creation time,
`lost_logs.py`, and the chain's sequence numbers at the ends of each file. MACs are not verified; `holdfast audit
verify` does that.
"""

import asyncio
import heapq
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

import msgspec

from holdfast.core.audit.devices import TEST_S
from holdfast.core.audit.table import Device
from holdfast.core.audit_search import lost_logs
from holdfast.core.audit_search.lost_logs import Loss, LostLogs, Serving
from holdfast.core.audit_search.messages import OUTCOMES, STARTS_LATER, Gap, GapReason, Group, Query, Result, shift
from holdfast.core.audit_search.node import NodeSearch
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.records import NamespaceMetadata, metadata_path
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.proto.errors import Fatal, HoldfastError, NotFound, Overloaded, Sealed, Unimplemented, Uninitialized
from holdfast.storage.transaction import Transaction

_GAPS_MAX = 100
"""The maximum number of gaps of one node. Further gaps are reported as one period."""

_REVIEW_ONLY = (GapReason.OTHER_CLUSTERS, GapReason.NOT_RECORDED)
"""The losses that count only where the absence of an entry is the answer. Other searches are about this cluster."""

_NO_DEVICE = (
    "no audit device writes a file that can be searched: in the root namespace, run"
    " `holdfast audit enable file file_path=/var/log/holdfast/audit-{node_id}.log`"
)


class Peers(Protocol):
    """The other nodes of the cluster."""

    def node_ids(self) -> Sequence[str]:
        """Return the IDs of the other members."""
        ...

    async def search(self, node_id: str, device_uuid: str, query: Query, timeout_s: float) -> Result:
        """Run `NodeSearch.search` on a member. Raises its errors, and Unimplemented if the member is too old."""
        ...


class ClusterSearch:
    """Searches the audit logs of all nodes. peers, serving: None for a node that is not part of a cluster."""

    def __init__(
        self, local: NodeSearch, peers: Peers | None = None, serving: Callable[[], Serving] | None = None
    ) -> None:
        self._serving = serving
        self._local = local
        self._peers = peers

    async def search(
        self, txn: Transaction, scope: Scope, query: Query, timeout_s: float, *, device: str = "", node: str = ""
    ) -> Result:
        """Return the entries and counts of a namespace. The result has one list of groups for each grouping.

        device: the path of the device to search; by default, the oldest one that writes files. Declared
            devices, whose age is unknown, come last.
        node: the only node to search; by default, all members.
        Raises NotFound for an unknown device or node, and Overloaded if this node runs too many searches.
        """
        node_ids = sorted({self._local.node_id, *(self._peers.node_ids() if self._peers else ())})
        if node and node not in node_ids:
            raise NotFound("no member of the cluster has this node ID: see `holdfast operator raft list-peers`")
        query = await _restrict(txn, scope, query)
        chosen = self._choose_device(await self._local.devices(txn), device)
        if chosen is None:
            gap = Gap(start=query.start, end=query.end, reason=GapReason.NO_FILE_DEVICE, message=_NO_DEVICE)
            return Result(groups=[[] for _ in query.groupings], gaps=[gap])
        searches = [
            asyncio.ensure_future(self._search_node(node_id, chosen.uuid, query, timeout_s))
            for node_id in ([node] if node else node_ids)
        ]
        try:
            results = await asyncio.gather(*searches)
        finally:
            for search in searches:
                search.cancel()
        merged = await asyncio.to_thread(_merge, query, results)
        enabled = chosen.created
        losses: Sequence[Loss] = ()
        if self._serving is not None and (stored := LostLogs.decode(await txn.get(lost_logs.PATH))):
            current = stored.advance(self._serving(), query.end)  # the leader may not have noticed a change yet
            enabled, losses = enabled or current.declared_since.get(chosen.uuid, ""), current.losses
        merged.gaps = _collect_gaps(query, results, enabled) + _list_lost(query, losses, enabled, node)
        return merged

    def _choose_device(self, devices: Mapping[str, Device], path: str) -> Device | None:
        searchable = {path: device for path, device in devices.items() if self._local.log_file(device) is not None}
        if not path:
            return min(searchable.values(), key=lambda device: (not device.created, device.created), default=None)
        if (device := searchable.get(path.strip("/") + "/")) is None:
            raise NotFound("no audit device that writes a file is enabled at this path: see `holdfast audit list`")
        return device

    async def _search_node(self, node_id: str, device_uuid: str, query: Query, timeout_s: float) -> Result:
        is_local = node_id == self._local.node_id
        try:
            if is_local or self._peers is None:
                return await self._local.search(device_uuid, query, timeout_s)
            return await self._peers.search(node_id, device_uuid, query, timeout_s)
        except HoldfastError as error:
            if isinstance(error, Fatal) or (is_local and isinstance(error, Overloaded | Sealed)):
                raise
            reason, message = _describe_failure(error, is_local=is_local)
            return Result(gaps=[Gap(node=node_id, start=query.start, end=query.end, reason=reason, message=message)])


def _describe_failure(error: HoldfastError, *, is_local: bool) -> tuple[GapReason, str]:
    if isinstance(error, Sealed | Uninitialized):
        return GapReason.SEALED, "the node is sealed: unseal it and search again"
    if isinstance(error, Unimplemented):
        return GapReason.OLDER_RELEASE, "the node runs an older release, which cannot serve this search: upgrade it"
    if isinstance(error, Overloaded):
        return GapReason.BUSY, "the node is running too many searches: retry shortly"
    if is_local or isinstance(error, NotFound):
        return GapReason.UNREADABLE, error.message
    return GapReason.UNREACHABLE, "the node did not return a result: check `holdfast operator raft list-peers`"


async def _restrict(txn: Transaction, scope: Scope, query: Query) -> Query:
    """Limit a query to a namespace and to its lifetime, because a deleted namespace may have had the same path."""
    filter_ = msgspec.structs.replace(query.filter, namespace=scope.path, namespace_id=scope.id)
    if scope.is_root:
        return msgspec.structs.replace(query, filter=filter_)
    parent = (await stored_namespaces(txn)).from_root(scope)[-2]
    created = NamespaceMetadata.decode(await txn.get(metadata_path(scope.path, parent))).created
    return msgspec.structs.replace(query, filter=filter_, start=min(max(query.start, created), query.end))


def _merge(query: Query, results: Sequence[Result]) -> Result:
    """Combine the entries and the counts of several nodes."""
    merged = Result(
        nodes=[node_id for result in results for node_id in result.nodes],
        readings=[readings for result in results for readings in result.readings],
        total=sum(result.total for result in results),
        groups_truncated=any(result.groups_truncated for result in results),
        stopped_at=max(result.stopped_at for result in results),
    )
    entries = (entry for result in results for entry in result.entries)
    merged.entries = heapq.nlargest(query.limit, entries, key=lambda entry: (entry.time, entry.id))
    for result in results:
        for start, counts in result.buckets.items():
            before = merged.buckets.get(start, [0] * len(OUTCOMES))
            merged.buckets[start] = [sum(pair) for pair in zip(before, counts, strict=True)]
    for index in range(len(query.groupings)):
        groups: dict[tuple[Any, ...], Group] = {}
        for group in (group for result in results if result.groups for group in result.groups[index]):
            group.key = tuple(tuple(value) if isinstance(value, list) else value for value in group.key)
            if (known := groups.setdefault(group.key, group)) is not group:
                known.count += group.count
                known.first, known.last = min(known.first, group.first), max(known.last, group.last)
        merged.groups.append(sorted(groups.values(), key=lambda group: (-group.count, group.key)))
    return merged


def _list_lost(query: Query, losses: Sequence[Loss], enabled: str, node: str) -> list[Gap]:
    """Return the gaps for logs that are out of reach. enabled: as for `_collect_gaps`. node: the only searched one."""
    start = max(query.start, enabled)
    return [
        Gap(
            node=loss.name if loss.reason == GapReason.REMOVED else "",
            start=start,
            end=min(loss.time, query.end),
            reason=loss.reason,
            message=lost_logs.describe_loss(loss),
        )
        for loss in losses
        if start < min(loss.time, query.end)
        and (query.filter.reads or loss.reason not in _REVIEW_ONLY)
        and not (node and loss.reason == GapReason.REMOVED and loss.name != node)
    ]


def _find_late_start(query: Query, result: Result, enabled: str) -> list[Gap]:
    """Return a gap if a node's log begins with another test entry than that of the new device."""
    if result.first_test <= (enabled and shift(enabled, TEST_S)):
        return []
    reason = GapReason.MISSING_ENTRIES
    return [Gap(node=result.nodes[0], start=query.start, end=result.first_test, reason=reason, message=STARTS_LATER)]


def _collect_gaps(query: Query, results: Sequence[Result], enabled: str) -> list[Gap]:
    """Return the gaps within the query's period. enabled: when the device was enabled."""
    gaps: list[Gap] = []
    if query.start < min(enabled, query.end):
        message = "the audit device was not enabled yet"
        gaps.append(Gap(start=query.start, end=min(enabled, query.end), reason=GapReason.NOT_ENABLED, message=message))
    for result in results:
        own: list[Gap] = []
        for gap in (*result.gaps, *_find_late_start(query, result, enabled)):
            earliest = max(query.start, enabled) if gap.reason == GapReason.MISSING_ENTRIES else query.start
            if gap.end > earliest and gap.start < query.end:
                own.append(msgspec.structs.replace(gap, start=max(gap.start, earliest), end=min(gap.end, query.end)))
        if rest := own[_GAPS_MAX:]:
            period = {"start": min(gap.start for gap in rest), "end": max(gap.end for gap in rest)}
            own[_GAPS_MAX:] = [msgspec.structs.replace(rest[0], message=f"{len(rest)} more gaps", **period)]
        gaps += own
    return gaps
