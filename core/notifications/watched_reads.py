"""Watches every record that a computation reads. Unlike in `Transaction.cached`, it may probe, as auth methods do."""

from __future__ import annotations

from collections.abc import Sequence

from holdfast.storage.batch import Record
from holdfast.storage.cache import RecordCache, Watch
from holdfast.storage.transaction import Reader, Transaction


class WatchedReads:
    """A `Reader` for one transaction."""

    def __init__(self, reader: Reader, cache: RecordCache) -> None:
        self._reader = reader
        self._cache = cache
        self._watches: list[Watch] = []

    async def get(self, key: bytes) -> Record | None:
        self._watches.append(self._cache.watch(key))
        return await self._reader.get(key)

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        self._watches.extend(map(self._cache.watch, keys))
        return await self._reader.values(keys)

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[tuple[bytes, bool, bool]]:
        """A listing cannot be watched: see `Transaction.listed`."""
        return await self._reader.children(prefix, after, limit)

    def list_watches(self, txn: Transaction) -> Sequence[Watch] | None:
        """Return the watches of all that the transaction has read, or None if something has changed since."""
        if (cached_keys := txn.relied_on) is None or any(watch.changed for watch in self._watches):
            return None
        return tuple({*self._watches, *map(self._cache.watch, cached_keys)})
