"""Turns the fallbacks that the nodes are using into attention items."""

from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from datetime import datetime
from functools import partial

from holdfast.core.attention.scan import Scan
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.outbound.fallback_log import Observation, find_in_use
from holdfast.core.outbound.resources import resources
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.storage.transaction import Transaction

FALLBACKS_MAX = 1000
"""How many fallbacks one node reports."""

FallbackReports = Mapping[str, Sequence[Observation] | None]
"""The fallbacks in use by node ID; None for a node that did not report them."""

ReadFallbacks = Callable[[str], Awaitable[FallbackReports]]
"""Takes the path of a namespace."""


async def read_own_fallbacks(_namespace: str) -> FallbackReports:
    """Implement `ReadFallbacks` for a core that has neither workers nor peers."""
    return {"this node": find_in_use(resources().fallbacks.observations())}


async def fallback_scans(txn: Transaction, now: datetime, reports: FallbackReports) -> list[Scan]:
    """Return a scan for each fallback of a mount that still exists."""
    by_fallback = defaultdict[tuple[str, str, str], dict[str, Observation]](dict)
    for node_id, uses in reports.items():
        for use in uses or ():
            by_fallback[use.mount_uuid, use.path, use.effect][node_id] = use
    scans = []
    for by_node in by_fallback.values():
        use = next(iter(by_node.values()))
        scope = (await stored_namespaces(txn)).locate("", use.mount_path).scope
        table = await find_mount_table(txn, scope)
        if table is None or (mount := table.by_uuid.get(use.mount_uuid)) is None:
            continue
        detail = f"on {', '.join(by_node)}, {use.effect}"
        item = Item(Subject.singleton(Kind.DEPENDENCY, use.path), Reason.FALLBACK, last_error=use.cause, detail=detail)
        base = scope.path + table.path_by_uuid[mount.uuid]
        scans.append(
            Scan(RecordCheck("", partial(_report, item)), AttentionContext(now), mount.records(scope), base, 0)
        )
    return scans


async def _report(item: Item, _context: AttentionContext, _view: StorageView, _name: str) -> AsyncIterator[Item]:
    yield item
