"""A read-only view that fetches the records of many requests at once, for batched reads."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import repeat

from holdfast.storage.barrier import Barrier
from holdfast.storage.cache import EXPANSION, CachedValue, RecordCache
from holdfast.storage.transaction import PARSED_BYTES, Reader
from holdfast.storage.view import CACHED_BYTES_MAX

RECORD_BYTES_MAX = 32 * 1024
"""A larger record is skipped, because a batch is served without yielding."""


class BulkView:
    """Reads below a prefix. A result is None if the record is missing or was skipped, so None proves nothing.

    bytes_max: records are skipped once this much has been decrypted.
    Methods raise like `Transaction.get`, and UnknownTerm if the keyring must be reloaded.
    """

    def __init__(self, reader: Reader, barrier: Barrier, cache: RecordCache, prefix: str, bytes_max: int) -> None:
        self._reader = reader
        self._barrier = barrier
        self._cache = cache
        self._prefix = prefix.removesuffix("/") + "/"
        self._bytes_left = bytes_max
        self._used: list[CachedValue] = []

    async def parsed[T](self, paths: Sequence[str], parse: Callable[[bytes | None], T]) -> list[T | None]:
        """Return `parse` of each record, or of None for a missing one. Results are cached until the record changes.

        parse: as for `Transaction.parsed`. The two do not share results, because these lack a revision.
        """
        found = {path: self._cache.find((self._prefix, path, parse)) for path in dict.fromkeys(paths)}
        if None in found.values():
            found |= await self._load([path for path, cached in found.items() if cached is None], parse)
        self._used += filter(None, found.values())
        return [None if (cached := found[path]) is None else cached.value for path in paths]

    async def get(self, paths: Sequence[str]) -> list[bytes | None]:
        """Return records that change only together with one that `parsed` has returned. They are cached encrypted."""
        uses = Counter(paths)
        keys = [self._barrier.physical(self._prefix + path) for path in uses]
        stored = await self._cache.sealed(keys, self._reader.values, RECORD_BYTES_MAX)
        records = dict(zip(uses, self._decrypt(keys, stored, uses.values()), strict=True))
        return [*map(records.get, paths)]

    @property
    def is_unchanged(self) -> bool:
        """Whether everything that was read is still current, and so belongs to one state."""
        return all(cached.is_valid for cached in self._used)

    async def _load(self, paths: Sequence[str], parse: Callable[[bytes | None], object]) -> dict[str, CachedValue]:
        cache = self._cache
        keys = [self._barrier.physical(self._prefix + path) for path in paths]
        watches = [*map(cache.watch, keys)]  # watch before reading
        stored = await self._reader.values(keys)
        parsed_bytes = getattr(parse, "cached_bytes", PARSED_BYTES)
        loaded = {}
        for path, watch, sealed, record in zip(
            paths, watches, stored, self._decrypt(keys, stored, repeat(1)), strict=True
        ):
            name = self._prefix, path, parse
            if record is None and sealed is not None:
                if len(sealed) > RECORD_BYTES_MAX:
                    cache.keep(name, CachedValue(None, (watch,), of_engine=True))
                continue
            size = len(record or b"")
            loaded[path] = CachedValue(parse(record), (watch,), parsed_bytes + EXPANSION * size, of_engine=True)
            if size <= CACHED_BYTES_MAX and cache.admits(name):
                cache.keep(name, loaded[path])
        return loaded

    def _decrypt(
        self, keys: Sequence[bytes], stored: Sequence[bytes | None], uses: Iterable[int]
    ) -> list[bytes | None]:
        """Decrypt the records that fit the budget. uses: the number of reads that will process each."""
        affordable: list[bytes | None] = []
        for sealed, count in zip(stored, uses, strict=False):
            if not sealed or len(sealed) > RECORD_BYTES_MAX or count * len(sealed) > self._bytes_left:
                affordable.append(None)
            else:
                affordable.append(sealed)
                self._bytes_left -= count * len(sealed)
        return self._barrier.decrypt_all(keys, affordable)
