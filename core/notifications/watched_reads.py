"""Watches all that a computation reads. Unlike in `Transaction.cached`, it may probe and list, as auth methods do."""

from collections.abc import Sequence

from holdfast.storage.batch import Record
from holdfast.storage.cache import RecordCache, Watch
from holdfast.storage.transaction import Reader, Transaction


class WatchedTransaction(Transaction):
    """A transaction whose listings all reach its reader."""

    async def sorted_names(self, path: str) -> None:  # noqa: ARG002
        return None


class WatchedReads:
    """A `Reader` for one `WatchedTransaction`."""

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
        self._watches.append(self._cache.watch_folder(prefix))
        return await self._reader.children(prefix, after, limit)

    def list_watches(self, txn: WatchedTransaction) -> Sequence[Watch] | None:
        """Return the watches of all that the transaction has read, or None if something has changed since."""
        if (cached_keys := txn.relied_on) is None or any(watch.changed for watch in self._watches):
            return None
        return tuple({*self._watches, *map(self._cache.watch, cached_keys)})
