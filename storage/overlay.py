"""Batches that are kept in memory on top of the stored state, to see their effect without committing them."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.storage.batch import Batch, Record
from holdfast.storage.keys import segment_at
from holdfast.storage.listing import Child
from holdfast.storage.transaction import Reader, Transaction

_UNCOMMITTED = 2**63 - 1
"""The revision of each record in an overlay: later than any real one."""


class Overlay:
    """Uncommitted records by physical key. A folder stays listed if the overlay deletes all its records."""

    def __init__(self) -> None:
        self._records: dict[bytes, Record | None] = {}
        self._segments: dict[bytes, set[bytes]] = defaultdict(set)
        self._folders: set[bytes] = set()

    def apply(self, batch: Batch) -> None:
        """Add the writes of a batch, and ignore its preconditions."""
        for put in batch.puts:
            self._set(put.key, Record(put.value, _UNCOMMITTED))
        for key in batch.deletes:
            self._set(key, None)

    def on_top_of(self, txn: Transaction) -> Transaction:
        """Begin a transaction that reads the state of another, with this overlay. It has no cache."""
        return Transaction(_OverlayReader(self, txn._reader), txn._barrier)  # noqa: SLF001

    async def get(self, stored: Reader, key: bytes) -> Record | None:
        """Return the record under a physical key."""
        return self._records[key] if key in self._records else await stored.get(key)

    async def children(self, stored: Reader, prefix: bytes, after: bytes, limit: int) -> list[Child]:
        """Return up to `limit` children of a physical key."""
        changed = {segment for segment in self._segments.get(prefix, ()) if segment > after}
        page = await stored.children(prefix, after, limit + len(changed))
        listed = {segment: (has_record, has_children) for segment, has_record, has_children in page}
        for segment in changed:
            key = prefix + segment
            has_record, has_children = listed.get(segment, (False, False))
            if key in self._records:
                has_record = self._records[key] is not None
            listed[segment] = has_record, has_children or key in self._folders
        return [(segment, *listed[segment]) for segment in sorted(listed) if any(listed[segment])][:limit]

    def _set(self, key: bytes, record: Record | None) -> None:
        self._records[key] = record
        offset = 1  # after the key's class
        while offset < len(key):
            segment = segment_at(key, offset)
            self._segments[key[:offset]].add(segment)
            if record is not None:
                self._folders.add(key[:offset])
            offset += len(segment)


@dataclass(frozen=True)
class _OverlayReader:
    overlay: Overlay
    stored: Reader

    async def get(self, key: bytes) -> Record | None:
        return await self.overlay.get(self.stored, key)

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return [None if (record := await self.get(key)) is None else record.value for key in keys]

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[Child]:
        return await self.overlay.children(self.stored, prefix, after, limit)
