"""Keeps the folders of the leases' time indexes in memory, because listing one passes the tombstones below it.

Each folder above the slots is listed from storage once. A commit adds the folders of its keys, and a folder that is
found empty is removed. A listing therefore has every folder with a lease, and may have some without.
"""

from collections.abc import Sequence

from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Record
from holdfast.storage.keys import KeyClass, ancestors_of, segment_at
from holdfast.storage.listing import Child
from holdfast.storage.transaction import LIST_LIMIT_MAX, Reader, Transaction

_SLOT_DEPTHS = {f"{LEASES_PREFIX}/due": 4, f"{LEASES_PREFIX}/revoke": 5}

_CLUSTER = KeyClass.CLUSTER.value


class SlotReader:
    """A `Reader` of the local state. Its owner passes every commit to `applied`, and calls `clear` in each new term."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._roots: tuple[bytes, ...] = ()
        self._folders: dict[bytes, set[bytes]] = {}
        """The encrypted names in each folder, by storage key."""
        self._changes = 0
        """A listing is remembered only if this stays the same while it is read."""

    def transaction(self, barrier: Barrier) -> Transaction:
        """Begin a transaction that uses this reader."""
        self._roots = self._roots or tuple(map(barrier.physical, _SLOT_DEPTHS))
        return Transaction(self, barrier)

    async def get(self, key: bytes) -> Record | None:
        return await self._reader.get(key)

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return await self._reader.values(keys)

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[Child]:
        if not prefix.startswith(self._roots):
            return await self._reader.children(prefix, after, limit)
        changes = self._changes
        if prefix not in self._folders and self._is_above_slots(prefix):
            whole = await self._reader.children(prefix, b"", LIST_LIMIT_MAX)
            if changes == self._changes and len(whole) < LIST_LIMIT_MAX:
                self._folders[prefix] = {segment for segment, _, _ in whole}
        if prefix in self._folders:
            page = [(segment, False, True) for segment in sorted(self._folders[prefix]) if segment > after][:limit]
        else:
            page = await self._reader.children(prefix, after, limit)
        if not page and not after and changes == self._changes:
            self._remove(prefix)
        return page

    def applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        """Add the folders of a commit's keys. A restore names only the cluster's own records."""
        for key in changed if self._roots else ():
            if key.startswith(self._roots):
                self._changes += 1
                for parent in self._folders.keys() & ancestors_of(key):
                    self._folders[parent].add(segment_at(key, len(parent)))
            elif key.startswith(_CLUSTER):
                self.clear()

    def clear(self) -> None:
        """Forget all folders."""
        self._changes += 1
        self._roots = ()
        self._folders.clear()

    def _is_above_slots(self, folder: bytes) -> bool:
        return any(
            folder.startswith(root) and sum(len(parent) >= len(root) for parent in ancestors_of(folder)) < depth
            for root, depth in zip(self._roots, _SLOT_DEPTHS.values(), strict=True)
        )

    def _remove(self, folder: bytes) -> None:
        """Remove an empty folder, and the folders that had nothing else."""
        while folder not in self._roots:
            self._folders.pop(folder, None)
            *_, parent = ancestors_of(folder)
            if parent not in self._folders:
                return
            self._folders[parent].discard(folder[len(parent) :])
            if self._folders[parent]:
                return
            folder = parent
