"""Removing what was taken out of use, a page at a time: what disabled mounts and removed namespaces kept.

Whatever takes something out of use notes its prefix in the table that it took it from, in the same write. The note goes
when nothing is left, so a crash or another leader loses no work and leaves nothing behind.
"""

from __future__ import annotations

from collections.abc import Sequence

import structlog

from holdfast.core.background.throttle import make_way
from holdfast.core.leases.expiration import any_left
from holdfast.core.leases.revocation_jobs import end_mount
from holdfast.core.mounts.scope import LOCAL_NAMESPACES, Scope
from holdfast.core.mounts.table import LOCAL_MOUNTS, MOUNTS_NAME, MountTable
from holdfast.core.namespaces.table import NAMESPACES_MAX, TABLE_PATH, Namespaces, stored_namespaces
from holdfast.core.plugin.names import all_names
from holdfast.storage.transaction import Transaction

PIECE = 200
"""How many records one piece removes."""

SCOPES_PIECE = 100
"""How many namespaces' mount tables one piece looks at."""

log = structlog.stdlib.get_logger(__name__)


async def scopes_after(txn: Transaction, path: str | None, count: int) -> list[Scope]:
    """Up to `count` namespaces in the order of their paths, from the one after a path on; the root is the first."""
    table = await stored_namespaces(txn)
    paths = sorted(found for found in ("", *table.by_path) if path is None or found > path)[:count]
    return [scope for scope in map(table.scope, paths) if scope is not None]


class GarbageCollector:
    """Goes round the tables. What it remembers is where it was; it may begin anew at any time."""

    def __init__(self) -> None:
        self._after: str | None = None
        self._told: set[str] = set()
        self.dropped = 0
        """How many mounts are gone: tokens may have ended with them."""

    async def step(self, txn: Transaction) -> bool:
        """Remove a page. Returns whether there may be more at once."""
        if await self._of_namespaces(txn):
            return True
        scopes = await scopes_after(txn, self._after, SCOPES_PIECE)
        for scope in scopes:
            if await self._of_mounts(txn, scope):
                return True
            self._after = scope.path
        if len(scopes) < SCOPES_PIECE:
            self._after = None
        return self._after is not None

    async def step_own(self, txn: Transaction) -> bool:
        """The same on a secondary, whose tables are its primary's: remove a page of what namespaces and local mounts
        kept here that are gone there."""
        known = {namespace.uuid for namespace in (await stored_namespaces(txn)).by_path.values()}
        for uuid in await _names(txn, LOCAL_NAMESPACES):
            below = f"{LOCAL_NAMESPACES}/{uuid}"
            if uuid in known or await self._leases_left(txn, await _names(txn, f"{below}/{LOCAL_MOUNTS}")):
                continue
            await remove_below(txn, below, PIECE)
            return True
        for scope in await scopes_after(txn, None, NAMESPACES_MAX + 1):
            below = scope.local(LOCAL_MOUNTS)
            for uuid in await _names(txn, below):
                record = await txn.get(scope.shared(MOUNTS_NAME))
                mounts = () if record is None else MountTable.decode(record).mounts.values()
                if any(uuid == mount.uuid for mount in mounts) or await self._leases_left(txn, [uuid]):
                    continue
                await remove_below(txn, f"{below}/{uuid}", PIECE)
                return True
        return False

    async def _of_namespaces(self, txn: Transaction) -> bool:
        table = await stored_namespaces(txn)
        if not table.dropping:
            return False
        for prefix in table.dropping:
            if await self._leases_left(txn, await _mounts_below(txn, prefix)):
                continue
            if not await remove_below(txn, prefix, PIECE):
                others = [other for other in table.dropping if other != prefix]
                txn.put(TABLE_PATH, Namespaces(table.by_path, others).encode())
                log.info("namespace_dropped", left=len(others))
            return True
        return False

    async def _of_mounts(self, txn: Transaction, scope: Scope) -> bool:
        place = scope.shared(MOUNTS_NAME)
        record = await txn.get(place)
        table = None if record is None else MountTable.decode(record)
        if table is None:
            return False
        for prefix in table.dropping:
            if await self._leases_left(txn, [prefix.rpartition("/")[2]]):
                continue
            if not await remove_below(txn, prefix, PIECE):
                others = [other for other in table.dropping if other != prefix]
                txn.put(place, MountTable(table.mounts, others).encode())
                self.dropped += 1
                log.info("mount_dropped", left=len(others))
            return True
        return False

    async def _leases_left(self, txn: Transaction, uuids: Sequence[str]) -> bool:
        """Whether mounts that are gone have leases yet, whose engines need their records. Has them taken back, once;
        and those of holders that came of an auth method, too, whose records no engine needs for it."""
        left = False
        for uuid in uuids:
            given = await any_left(txn, f"mount/{uuid}")
            left = left or given
            if not given and not await any_left(txn, f"auth/{uuid}"):
                self._told.discard(uuid)
            elif uuid not in self._told and await end_mount(txn, uuid):
                self._told.add(uuid)
        return left


async def _names(txn: Transaction, path: str) -> list[str]:
    return [name.removesuffix("/") for name in await all_names(txn, path)]


async def _mounts_below(txn: Transaction, prefix: str) -> list[str]:
    """The ids of the mounts of a namespace that was removed, those disabled before among them, as long as there is a
    record of them."""
    record = await txn.get(f"{prefix}/core/{MOUNTS_NAME}")
    if record is None:
        return []
    table = MountTable.decode(record)
    return [mount.uuid for mount in table.mounts.values()] + [gone.rpartition("/")[2] for gone in table.dropping]


async def remove_below(txn: Transaction, path: str, count: int) -> int:
    """Delete up to `count` records below a path. Returns how many."""
    removed = 0
    for turn, name in enumerate(await txn.list(path, limit=count), 1):
        if removed >= count:
            break
        await make_way(turn)
        below = f"{path}/{name.removesuffix('/')}"
        if name.endswith("/"):
            removed += await remove_below(txn, below, count - removed)
        else:
            txn.delete(below)
            removed += 1
    return removed
