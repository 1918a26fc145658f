"""Deletes the data of disabled mounts and deleted namespaces, a page at a time.

The write that disables a mount or deletes a namespace also lists its storage prefix in the table's `dropping`. The
prefix is removed from that list once it is empty, so the work survives crashes and leader changes.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Protocol

import structlog

from holdfast.core.background.mount_index import MountIndex, Tables
from holdfast.core.leases import obligations, repointing
from holdfast.core.leases.expiration import any_left
from holdfast.core.leases.retention import RetentionScan
from holdfast.core.leases.revocation_jobs import end_mount
from holdfast.core.leases.store import LEASES_PREFIX, load_indexed
from holdfast.core.mounts.scope import LOCAL_NAMESPACES, RETAINED, Scope, retained_prefix
from holdfast.core.mounts.table import LOCAL_MOUNTS, MOUNTS_NAME, MountTable, encode_next_table
from holdfast.core.namespaces.table import TABLE_PATH, build_next_namespaces, stored_namespaces
from holdfast.core.plugin.helpers.deleted_connections import LOCAL_INDEX, SHARED_INDEX
from holdfast.core.plugin.names import all_names, paced
from holdfast.core.plugin.walking import walk
from holdfast.core.scheduling.throttle import throttle
from holdfast.storage.inconsistency import (
    isolated,
)
from holdfast.storage.paths import local_path
from holdfast.storage.transaction import Transaction

PIECE = 200
"""The number of records deleted per step."""

SCOPES_PIECE = 100
"""The number of namespaces with disabled mounts that are examined per step."""

log = structlog.stdlib.get_logger(__name__)


async def scopes_after(txn: Transaction, path: str | None, count: int) -> list[Scope]:
    """Return up to `count` namespaces after `path`, in path order. The root namespace comes first."""
    return [scope for scope in (await stored_namespaces(txn)).scopes() if path is None or scope.path > path][:count]


class RemovedMounts(Protocol):
    """Tells a primary which disabled mounts still have leases on its performance secondaries."""

    def begin_scan(self) -> Callable[[Collection[str]], None]:
        """On a secondary: return a function to call, after a scan, with the removed mounts that still have leases."""
        ...

    def still_needed(self, mounts: Collection[str], removed_at: int) -> bool:
        """On the primary: return whether a secondary may still have leases from these removed mounts.

        mounts: their UUIDs. removed_at: the revision by which they were removed.
        """
        ...


class GarbageCollector:
    """Deletes the data of disabled mounts and deleted namespaces, visiting each table that lists such data in turn.

    Its in-memory state is disposable, so it can restart at any time.
    """

    def __init__(self, index: MountIndex, removed_mounts: RemovedMounts | None = None) -> None:
        self._index = index
        self._clean: Tables | None = None
        """On a secondary: the namespace and mount tables as of the last scan that found no local data left to delete.
        """
        self._retention = RetentionScan()
        index.on_clear(self._clear)
        self._removed_mounts = removed_mounts
        self._removed_at: dict[str, int] = {}
        self._removed_at_primary: set[str] = set()
        self._after: str | None = None
        self._revoking: set[str] = set()
        self._obligated: set[str] = set()
        self.dropped = 0
        """The number of mounts fully deleted. Their tokens may need sweeping."""
        self.is_waiting = False
        """Whether the last `step` saw data that it must delete later, for example once a secondary has reported."""

    async def step(self, txn: Transaction) -> bool:
        """Delete one page of the data of disabled mounts and deleted namespaces. Return whether more may be ready."""
        tables = await self._index.tables()
        self.is_waiting = bool(tables.dropping or tables.namespaces.dropping)
        if await repointing.list_next_page(txn):
            return True
        for index in (SHARED_INDEX, LOCAL_INDEX):
            if await self._collect_connections(txn, index):
                return True
        async with isolated(txn):
            if tables.namespaces.dropping and await self._collect_namespaces(txn):
                return True
        scopes = [scope for scope in tables.dropping if self._after is None or scope.path > self._after][:SCOPES_PIECE]
        for scope in scopes:
            if await self._collect_mounts(txn, scope):
                return True
            self._after = scope.path
        if len(scopes) < SCOPES_PIECE:
            self._after = None
        return self._after is not None

    async def step_own(self, txn: Transaction) -> bool:
        """Run one collection step on a secondary: delete local data of namespaces and mounts that the primary has
        removed.
        """
        await self._revoke_leases_of_removed(txn)
        tables = await self._index.tables()
        if await repointing.list_next_page(txn) or await self._collect_connections(txn, LOCAL_INDEX):
            return True
        if tables is self._clean:
            return False
        clean, known = True, {scope.uuid for scope in tables.scopes}
        for uuid in await _names(txn, LOCAL_NAMESPACES):
            if uuid in known:
                continue
            below, clean = f"{LOCAL_NAMESPACES}/{uuid}", False
            if any(namespace.uuid == uuid for namespace in (await stored_namespaces(txn)).by_path.values()):
                return False  # created during this scan
            has_leases = await self._has_leases(txn, await _names(txn, f"{below}/{LOCAL_MOUNTS}"))
            if not await _keep_obligations_below(txn, below) and not has_leases:
                await remove_below(txn, below, PIECE)
                return True
        async for scope in paced(tables.scopes):
            if scope in tables.unreadable:
                continue
            below, table = scope.local(LOCAL_MOUNTS), tables.mounts.get(scope)
            known = set() if table is None else {mount.uuid for mount in table.mounts.values()}
            for uuid in await _names(txn, below):
                if uuid in known:
                    continue
                clean, record = False, await txn.get(scope.shared(MOUNTS_NAME))
                if record is not None and any(
                    mount.uuid == uuid for mount in MountTable.decode(record).mounts.values()
                ):
                    return False  # enabled during this scan
                has_leases = await self._has_leases(txn, [uuid])
                if not await obligations.keep_all(txn, f"{below}/{uuid}") and not has_leases:
                    await _remove_mount_records(txn, scope, f"{below}/{uuid}")
                    return True
        self._clean = tables if clean else None
        return False

    def _clear(self) -> None:
        self._clean = None
        self._retention.clear()
        self._removed_at.clear()  # a restore can bring a removed mount back
        self._revoking.clear()
        self._obligated.clear()

    async def _collect_connections(self, txn: Transaction, index: str) -> bool:
        """Delete the retained connections that no cluster's leases need. Return whether there were any."""
        needed, unneeded = await txn.unchecked(self._retention.step(txn, index))
        self.is_waiting |= bool(needed or unneeded)
        released = 0
        for name, retention in unneeded.items():
            path = f"{index}/{name}"
            if released >= PIECE or await txn.get(path) is None:
                break
            if not self._secondaries_need(txn, path, path, [name]):
                self._retention.release(txn, index, name, retention)
                released += 1
        return bool(released)

    async def _revoke_leases_of_removed(self, txn: Transaction) -> None:
        """On a secondary: revoke this cluster's leases of the mounts that the primary is removing, and report which of
        them, and which deleted connections, still have leases."""
        report = None if self._removed_mounts is None else self._removed_mounts.begin_scan()
        removed: set[str] = set()
        tables = await self._index.tables()  # after `begin_scan`, so that they are at least as new as the report says
        for prefix in tables.namespaces.dropping:
            removed.update(await _mounts_below(txn, prefix))
        for scope in tables.dropping:
            removed.update(prefix.rpartition("/")[2] for prefix in tables.mounts[scope].dropping)
        leased = [uuid for uuid in sorted(removed) if await self._has_leases(txn, [uuid])]
        connections, _ = await txn.unchecked(self._retention.step(txn, SHARED_INDEX))
        self.dropped += len(removed - self._removed_at_primary)
        self._removed_at_primary = removed
        if report is not None and not tables.unreadable and await txn.unchanged():
            report([*leased, *connections])

    def _secondaries_need(self, txn: Transaction, table: str, prefix: str, uuids: Sequence[str]) -> bool:
        """Return whether the records below a prefix must stay for a secondary. table: the path of the record that
        lists the prefix as removed."""
        if self._removed_mounts is None or not prefix.startswith("shared/"):
            return False
        first_seen = prefix not in self._removed_at
        removed_at = self._removed_at.setdefault(prefix, txn.revisions[txn.physical(table)])
        if not self._removed_mounts.still_needed(uuids, removed_at):
            del self._removed_at[prefix]
            return False
        self.dropped += first_seen  # the sweep of this cluster's tokens does not wait for the secondaries
        return True

    async def _collect_namespaces(self, txn: Transaction) -> bool:
        table = await stored_namespaces(txn)
        if not table.dropping:
            return False
        for prefix in table.dropping:
            uuids = await _mounts_below(txn, prefix)
            has_leases = await self._has_leases(txn, uuids) or self._secondaries_need(txn, TABLE_PATH, prefix, uuids)
            if await _keep_obligations_below(txn, prefix) or has_leases:
                continue
            if not await remove_below(txn, prefix, PIECE):
                others = [other for other in table.dropping if other != prefix]
                txn.put(TABLE_PATH, (await build_next_namespaces(txn, table.by_path, others)).encode())
                log.info("namespace_dropped", left=len(others))
            return True
        return False

    async def _collect_mounts(self, txn: Transaction, scope: Scope) -> bool:
        table_path = scope.shared(MOUNTS_NAME)
        record = await txn.get(table_path)
        table = None if record is None else MountTable.decode(record)
        if table is None:
            return False
        for prefix in table.dropping:
            uuids = [prefix.rpartition("/")[2]]
            has_leases = await self._has_leases(txn, uuids) or self._secondaries_need(txn, table_path, prefix, uuids)
            if await self._keep_obligations(txn, prefix) or has_leases:  # second, because a revocation can add one
                continue
            if not await _remove_mount_records(txn, scope, prefix):
                others = [other for other in table.dropping if other != prefix]
                txn.put(table_path, await encode_next_table(txn, scope, table.mounts, others))
                self.dropped += 1
                log.info("mount_dropped", left=len(others))
            return True
        return False

    async def _keep_obligations(self, txn: Transaction, prefix: str) -> bool:
        if not await obligations.keep_all(txn, prefix):
            self._obligated.discard(prefix)
            return False
        self.dropped += prefix not in self._obligated  # the sweep of an auth method's tokens does not wait
        self._obligated.add(prefix)
        return True

    async def _has_leases(self, txn: Transaction, uuids: Sequence[str]) -> bool:
        """Return whether removed mounts still have leases, whose revocation needs the mounts' data.

        Also starts one revocation job per mount. For an auth method, the job revokes the leases that its tokens own.
        Those leases do not count in the result, so they do not delay the deletion of the auth method's data.
        """
        left = False
        for uuid in uuids:
            has_leases = await any_left(txn, f"mount/{uuid}")
            left = left or has_leases
            for ref in await txn.list(f"{LEASES_PREFIX}/mount/{uuid}", limit=1) if has_leases else ():
                async with isolated(txn):  # reports an index entry that would keep the mount's data forever
                    await txn.unchecked(load_indexed(txn.view(LEASES_PREFIX), f"mount/{uuid}/{ref}"))
            if not has_leases and not await any_left(txn, f"auth/{uuid}"):
                self._revoking.discard(uuid)
            elif uuid not in self._revoking and await end_mount(txn, uuid):
                self._revoking.add(uuid)
        return left


async def _keep_obligations_below(txn: Transaction, prefix: str) -> bool:
    """Queue the obligations of a deleted namespace's mounts, and return whether there are any."""
    folder = f"{prefix}/{LOCAL_MOUNTS}"
    kept = [await obligations.keep_all(txn, f"{folder}/{uuid}") async for uuid in paced(await _names(txn, folder))]
    return any(kept)


async def _names(txn: Transaction, path: str) -> list[str]:
    return [name.removesuffix("/") for name in await all_names(txn, path)]


async def _mounts_below(txn: Transaction, prefix: str) -> list[str]:
    """Return the UUIDs of a deleted namespace's mounts, including disabled ones, while its mount table exists.

    Storage that a restore has retained is in no table, and counts too.
    """
    stored = await _names(txn, f"{prefix}/{LOCAL_MOUNTS}")
    record = await txn.get(f"{prefix}/core/{MOUNTS_NAME}")
    if record is None:
        return stored
    table = MountTable.decode(record)
    disabled = (gone.rpartition("/")[2] for gone in table.dropping)
    return list(dict.fromkeys((*table.by_uuid, *disabled, *stored)))


async def _remove_mount_records(txn: Transaction, scope: Scope, prefix: str) -> int:
    """Remove a page of a disabled mount's records, and return their number. Its RETAINED folder is moved first."""
    retained = await walk(txn, f"{prefix}/{RETAINED}", limit=PIECE)
    for name in retained:
        if (record := await txn.get(f"{prefix}/{RETAINED}/{name}")) is not None:
            txn.put(f"{retained_prefix(scope, prefix)}/{RETAINED}/{name}", record)
            txn.delete(f"{prefix}/{RETAINED}/{name}")
    # A replicated mount may have local records too (`local_storage`).
    return len(retained) or await remove_below(txn, prefix, PIECE) or await remove_below(txn, local_path(prefix), PIECE)


async def remove_below(txn: Transaction, path: str, count: int) -> int:
    """Delete up to `count` records below a path, and return the number deleted."""
    removed = 0
    for index, name in enumerate(await txn.list(path, limit=count), 1):
        if removed >= count:
            break
        await throttle(index)
        below = f"{path}/{name.removesuffix('/')}"
        if name.endswith("/"):
            removed += await remove_below(txn, below, count - removed)
        else:
            txn.delete(below)
            removed += 1
    return removed
