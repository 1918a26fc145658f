"""Range preconditions: how a listing becomes one, and how a replica checks it without any encryption key.

A precondition describes what the listing saw, and the check lists the range again. It therefore depends on nothing but
the current keys, and has the same result on every replica, after a restart or a snapshot, and in another cluster.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence

from holdfast.storage.batch import FewerNames, RangePrecondition
from holdfast.storage.listing import Child, KeyScanner, children

RANGE_NAMES_MAX = 50_000
"""The most names that the range preconditions of one batch may cover. It bounds the time to apply the batch."""

_TAG_END = 18
"""Where the tag of a segment ends: two bytes of length are followed by the 16-byte synthetic IV of the name."""

_FINGERPRINT_BYTES = 17
_KINDS = {(True, False): b"r", (False, True): b"f", (True, True): b"b"}


def fingerprints(listed: Sequence[Child]) -> bytes:
    """Return 17 bytes for each child: the tag of its name, and whether it is a record, a folder or both."""
    return b"".join([segment[2:_TAG_END].ljust(16) + _KINDS[record, folder] for segment, record, folder in listed])


def names_covered(precondition: RangePrecondition) -> int:
    """Return the most children that the check of a range precondition reads."""
    if isinstance(precondition, FewerNames):
        return precondition.limit
    return len(precondition.names) // _FINGERPRINT_BYTES + precondition.to_end


def range_holds(precondition: RangePrecondition, store: KeyScanner, base: bytes) -> bool:
    """Return whether a range precondition holds. base: the store's prefix for the table of records."""
    limit = names_covered(precondition)
    if isinstance(precondition, FewerNames):
        return len(children(store, base, precondition.prefix, b"", limit)) < limit
    return fingerprints(children(store, base, precondition.prefix, precondition.after, limit)) == precondition.names


class KeyOverlay:
    """The keys of a store as they will be after some changes.

    base: the store's prefix for the table of records.
    changes: the new value of each physical key, or None for a deletion. Keys may be added later, but not removed.
    """

    def __init__(self, store: KeyScanner, base: bytes, changes: Mapping[bytes, bytes | None]) -> None:
        self._store = store
        self._base = base
        self._changes = changes
        self._sorted: list[bytes] = []

    def keys(self, start: bytes, end: bytes | None, limit: int) -> list[bytes]:
        """Return the first `limit` keys of a range."""
        if len(self._sorted) != len(self._changes):
            self._sorted = sorted(self._base + key for key in self._changes)
        found: list[bytes] = []
        page_size = limit
        while True:
            stored = self._store.keys(start, end, page_size)
            first = bisect_left(self._sorted, start)
            changed = [key for key in self._sorted[first : first + page_size] if end is None or key < end]
            # Beyond the end of a full page, that source's keys are not known yet.
            last = min((page[-1] for page in (stored, changed) if len(page) == page_size), default=None)
            found += (key for key in sorted({*stored, *changed}) if (last is None or key <= last) and self._has(key))
            if last is None or len(found) >= limit:
                return found[:limit]
            start, page_size = last + b"\x00", 2 * page_size

    def _has(self, key: bytes) -> bool:
        return self._changes.get(key[len(self._base) :], b"") is not None
