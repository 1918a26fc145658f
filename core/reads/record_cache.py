"""Caches records that every request needs, decrypting and parsing them again only after a change.

For use outside transactions: values reflect this node's applied state and do not become preconditions.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Reader, Transaction

T = TypeVar("T")

CACHED_RECORDS_MAX = 4096


class CachedRecords(Generic[T]):
    """Parsed records by path. parse: converts a record, or None for a missing record, to its value."""

    def __init__(self, reader: Reader, parse: Callable[[bytes | None], T]) -> None:
        self._reader = reader
        self._parse = parse
        self._values: dict[str, tuple[int, T]] = {}
        self._generation = 0

    async def get(self, path: str, barrier: Barrier) -> T:
        """Return the parsed record at a path. Raises Sealed and the errors of `parse`."""
        generation = self._generation
        record = await self._reader.get(barrier.physical(path))
        revision = 0 if record is None else record.revision
        cached = self._values.get(path)
        if cached is not None and cached[0] == revision:
            return cached[1]
        value = self._parse(None if record is None else await Transaction(self._reader, barrier).get(path))
        if generation == self._generation:  # otherwise the state may have been replaced meanwhile
            if len(self._values) >= CACHED_RECORDS_MAX:
                self._values.clear()
            self._values[path] = revision, value
        return value

    def clear(self) -> None:
        """Clear the cache."""
        self._values.clear()
        self._generation += 1

    def __repr__(self) -> str:
        return f"<CachedRecords {len(self._values)}>"
