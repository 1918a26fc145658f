"""`sys/attention`: what needs attention in a namespace and its descendants, as far as the caller may list it.

A request checks a bounded number of records and returns a cursor. The cursor is encrypted, because it names a record
that the caller may be unable to list. Like a list, the reads are not validated.
"""

import asyncio
import base64
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from typing import Any, NamedTuple

import msgspec

from holdfast.core.attention.fallbacks import (
    FallbackReports,
    ReadFallbacks,
    fallback_scans,
)
from holdfast.core.attention.scan import MountChecks, Scan
from holdfast.core.attention.visibility import Visibility
from holdfast.core.leases.other_clusters import OtherClusters
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.attention import AttentionContext, Item, Kind
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import paced
from holdfast.proto.errors import Corruption, InvalidArgument
from holdfast.storage.barrier import Barrier
from holdfast.storage.inconsistency import Report, checked_job
from holdfast.storage.transaction import Transaction

RECORDS_MAX = 2000
"""The number of records that one request checks."""

HIDDEN_ERROR = "the last attempt failed: you need read on this path to see the error"

_RECORDS_PER_TURN = 10
_CURSOR_LABEL = b"sys/attention"
_CURSOR_BYTES_MIN = 256
"""Padding hides the length of most names."""

_FIELDS = {
    "prefix": Text("Report only on paths that begin with this prefix, such as pki/ or team/."),
    "after": Text("The `next` of the previous response. Repeat until that is empty.", bytes_max=8192),
}


class _Cursor(NamedTuple):
    """A scan, and the last of its records that was checked."""

    namespace: str = ""
    base: str = ""
    number: int = 0
    name: str = ""


class AttentionEngine:
    """Serves `sys/attention`. report: receives the inconsistent records that the checks meet."""

    type = "attention"
    help = "Overdue revocations and rotations, fallbacks in use, and objects near their expiry."
    sole_routes = ("",)

    def __init__(
        self,
        checks: MountChecks,
        barrier: Callable[[], Barrier],
        report: Report,
        read_fallbacks: ReadFallbacks,
        other_clusters: Callable[[], OtherClusters | None],
    ) -> None:
        self._other_clusters = other_clusters
        self._read_fallbacks = read_fallbacks
        self._checks = checks
        self._barrier = barrier
        self._report = report

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mount."""
        return [SystemMount("sys/attention/", self, Scope.shared)]

    def paths(self) -> Sequence[PathSpec]:
        read = OperationSpec(self._read, "Report on what the token may list, in this namespace and below.", _FIELDS)
        return (PathSpec("", {Operation.READ: read}, self.help, tree=True),)

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        assert isinstance(view, Transaction)
        page = _Page(ctx, view, self._checks, self._decrypt(ctx.data["after"]))
        fallbacks = {} if ctx.data["after"] else await self._read_fallbacks(ctx.scope.path)
        cursor = await checked_job(view, view.unchecked(page.fill(fallbacks)), self._report)
        warnings = tuple(
            f"the fallbacks of {node_id} are unknown: check that it is running and upgraded"
            for node_id, uses in fallbacks.items()
            if uses is None
        )
        others = None if ctx.data["after"] else self._other_clusters()
        if others is not None and (names := ", ".join(sorted(others.clusters().values()))):
            warnings += (f"this covers only the leases and local mounts of this cluster: repeat it on {names}",)
        return Response(
            data={"items": page.items, "next": "" if cursor is None else self._encrypt(cursor)}, warnings=warnings
        )

    def _encrypt(self, cursor: _Cursor) -> str:
        padded = msgspec.json.encode(cursor).ljust(_CURSOR_BYTES_MIN)
        return base64.urlsafe_b64encode(self._barrier().encrypt(_CURSOR_LABEL, padded)).decode()

    def _decrypt(self, text: str) -> _Cursor:
        if not text:
            return _Cursor()
        try:
            padded = self._barrier().decrypt_current(_CURSOR_LABEL, base64.urlsafe_b64decode(text))
        except ValueError, Corruption:
            raise InvalidArgument("after is not the next of a response: begin without it", field="after") from None
        return msgspec.json.decode(padded, type=_Cursor)


class _Page:
    """One request's part of the report."""

    def __init__(self, ctx: HandlerContext, txn: Transaction, checks: MountChecks, start: _Cursor) -> None:
        self.items: list[dict[str, Any]] = []
        self._ctx = ctx
        self._txn = txn
        self._checks = checks
        self._start = start
        self._prefix = ctx.scope.path + ctx.data["prefix"]
        self._visibility = Visibility(ctx, txn)
        self._work = 0

    async def fill(self, fallbacks: FallbackReports) -> _Cursor | None:
        """Collect items, and return where the next page begins, or None at the end."""
        for scan in await fallback_scans(self._txn, self._ctx.now, fallbacks):
            await self._run(scan, "")
        async with aclosing(self._scans()) as scans:
            async for namespace, scan in scans:
                position = namespace, scan.base, scan.number
                if position < self._start[:3]:
                    continue
                if self._work >= RECORDS_MAX:
                    return _Cursor(*position)
                if last := await self._run(scan, self._start.name if position == self._start[:3] else ""):
                    return _Cursor(*position, last)
        return None

    async def _scans(self) -> AsyncGenerator[tuple[str, Scan]]:
        """Yield each selected scan with its namespace, in the order of their cursors."""
        ctx = self._ctx
        for scan in self._checks.cluster_scans(self._txn, ctx.now):
            yield "", scan
        system = AttentionContext(ctx.now, ctx.default_ttl_s or ctx.longest_ttl_s, ctx.longest_ttl_s)
        namespaces = await stored_namespaces(self._txn)
        for namespace in sorted(("", *namespaces.by_path)):
            scope = namespaces.scope(namespace)
            if scope is None or namespace < self._start.namespace or not self._is_selected(namespace):
                continue
            await self._count_work()
            if (table := await find_mount_table(self._txn, scope)) is None:
                continue  # a replication filter excludes the namespace from this cluster
            for path in sorted(table.mounts):
                if self._is_selected(namespace + path):
                    for scan in self._checks.scans(system, scope, path, table.mounts[path]):
                        yield namespace, scan

    def _is_selected(self, folder: str) -> bool:
        return folder.startswith(self._prefix) or self._prefix.startswith(folder)

    async def _run(self, scan: Scan, after: str) -> str:
        """Collect a scan's items. Return the record at which the page is full, or "" if the scan is complete."""
        await self._count_work()
        async with aclosing(scan.run(self._txn, after)) as records:
            async for name, items in records:
                async for item in paced(items):
                    if await self._is_visible(scan, item):
                        self.items.append(await self._to_response(scan, item))
                await self._count_work()
                if self._work >= RECORDS_MAX:
                    return name
        return ""

    async def _count_work(self) -> None:
        self._work += 1
        if self._work % _RECORDS_PER_TURN == 0:
            await asyncio.sleep(0)

    async def _is_visible(self, scan: Scan, item: Item) -> bool:
        is_selected = not item.subject.path or (scan.base + item.subject.path).startswith(self._prefix)
        return is_selected and await self._visibility.shows(scan.base, item.subject)

    async def _visible_error(self, item: Item, path: str) -> str:
        """Return the last error if the caller may read the object, because it can describe the object's settings."""
        has_read_route = item.subject.kind not in (Kind.LEASE, Kind.MOUNT)
        if item.last_error and has_read_route and not await self._ctx.allows(Operation.READ, f"/{path}"):
            return HIDDEN_ERROR
        return item.last_error

    async def _to_response(self, scan: Scan, item: Item) -> dict[str, Any]:
        path = (scan.base + item.subject.path).removeprefix(self._ctx.scope.path) or "sys/leases/"
        return {
            "path": path,
            "kind": item.subject.kind.value,
            "reason": item.reason.value,
            "due": "" if item.due is None else rfc3339(item.due),
            "last_error": await self._visible_error(item, path),
            "detail": item.detail,
        }
