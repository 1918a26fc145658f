"""A record that every request depends on, decrypted and parsed again only when it has changed.

For what is asked before a transaction begins: it shows what this node has applied, and is no precondition of anything.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Reader, Transaction

T = TypeVar("T")

CACHED_RECORDS_MAX = 4096


class CachedRecords(Generic[T]):
    """Values of records by their path. parse: what a record says; None stands for one that is not there."""

    def __init__(self, reader: Reader, parse: Callable[[bytes | None], T]) -> None:
        self._reader = reader
        self._parse = parse
        self._values: dict[str, tuple[int, T]] = {}
        self._forgotten = 0

    async def get(self, path: str, barrier: Barrier) -> T:
        """What the record at a path says. Raises what `parse` raises, and Sealed."""
        forgotten = self._forgotten
        record = await self._reader.get(barrier.physical(path))
        revision = 0 if record is None else record.revision
        known = self._values.get(path)
        if known is not None and known[0] == revision:
            return known[1]
        value = self._parse(None if record is None else await Transaction(self._reader, barrier).get(path))
        if forgotten == self._forgotten:  # else it may be of a state that was replaced meanwhile
            if len(self._values) >= CACHED_RECORDS_MAX:
                self._values.clear()
            self._values[path] = revision, value
        return value

    def forget(self) -> None:
        """Drop what was decrypted."""
        self._values.clear()
        self._forgotten += 1

    def __repr__(self) -> str:
        return f"<CachedRecords {len(self._values)}>"
