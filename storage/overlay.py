"""Batches that are kept in memory on top of the stored state, to see their effect without committing them."""

from bisect import bisect_right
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
        self._sorted: dict[bytes, list[bytes]] = {}
        """The `_segments` of each prefix that was listed since it last got another."""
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
        found: list[Child] = []
        while len(found) < limit:
            page = await stored.children(prefix, after, limit)
            changed = self._list_changed(prefix, after, limit)
            listed = {segment: (has_record, has_children) for segment, has_record, has_children in page}
            segments = sorted({*listed, *changed})[:limit]  # both lists are complete up to the last of these
            for segment in segments:
                key = prefix + segment
                has_record, has_children = listed.get(segment, (False, False))
                if key in self._records:
                    has_record = self._records[key] is not None
                has_children = has_children or key in self._folders
                if has_record or has_children:
                    found.append((segment, has_record, has_children))
            if len(segments) < limit:
                break
            after = segments[-1]
        return found[:limit]

    def _list_changed(self, prefix: bytes, after: bytes, limit: int) -> list[bytes]:
        if prefix not in self._segments:
            return []
        if prefix not in self._sorted:
            self._sorted[prefix] = sorted(self._segments[prefix])
        start = bisect_right(self._sorted[prefix], after)
        return self._sorted[prefix][start : start + limit]

    def _set(self, key: bytes, record: Record | None) -> None:
        self._records[key] = record
        offset = 1  # after the key's class
        while offset < len(key):
            segment = segment_at(key, offset)
            if segment not in (segments := self._segments[key[:offset]]):
                segments.add(segment)
                self._sorted.pop(key[:offset], None)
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
