"""An in-memory Store for tests and the simulator, which models power loss and failed syncs.

`crash` returns a store with all synced writes and a prefix of the unsynced ones. As in a write-ahead log, each write is
atomic.
"""

import weakref
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

from holdfast.proto.errors import StorageFailed
from holdfast.storage.store import check_key, check_write

type _Change = tuple[Sequence[tuple[bytes, bytes]], Sequence[bytes]]


class MemoryStore:
    """A Store in memory.

    fail_next_sync: the next `sync` raises StorageFailed and makes nothing durable. The store then rejects every call,
    because a node must not continue with it.
    """

    def __init__(self) -> None:
        self._table: dict[bytes, bytes] = {}
        self._order: list[bytes] = []
        self._durable: dict[bytes, bytes] = {}
        self._unsynced: list[_Change] = []
        self._scans: weakref.WeakSet[_Scan] = weakref.WeakSet()
        self._closed = False
        self._failed = False
        self.fail_next_sync = False

    def get(self, key: bytes) -> bytes | None:
        """See Store."""
        self._check_usable()
        check_key(key)
        return self._table.get(key)

    def get_all(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """See Store."""
        return [self.get(key) for key in keys]

    def scan(self, start: bytes, end: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        """See Store."""
        self._check_usable()
        scan = _Scan(self._order, self._table, bisect_left(self._order, start), end)
        self._scans.add(scan)
        return self._entries(scan)

    def keys(self, start: bytes, end: bytes | None, limit: int) -> list[bytes]:
        """See Store."""
        return [key for key, _ in islice(self.scan(start, end), limit)]

    def _entries(self, scan: _Scan) -> Iterator[tuple[bytes, bytes]]:
        while True:
            self._check_usable()
            entry = scan.take()
            if entry is None:
                return
            yield entry

    def seek(self, start: bytes, end: bytes | None = None) -> tuple[bytes, bytes] | None:
        """See Store."""
        self._check_usable()
        index = bisect_left(self._order, start)
        if index == len(self._order):
            return None
        key = self._order[index]
        return (key, self._table[key]) if end is None or key < end else None

    def write(self, puts: Sequence[tuple[bytes, bytes]], deletes: Sequence[bytes] = ()) -> None:
        """See Store."""
        self._check_usable()
        check_write(puts, deletes)
        self._detach_scans()
        change = (tuple(puts), tuple(deletes))
        self._unsynced.append(change)
        known = len(self._table)
        self._order.extend(dict.fromkeys(key for key, _ in puts if key not in self._table))
        _apply(self._table, change)
        if len(self._order) > known:
            self._order.sort()  # two runs: close to one pass
        for key in dict.fromkeys(deletes):
            index = bisect_left(self._order, key)
            if index < len(self._order) and self._order[index] == key:
                del self._order[index]
        assert len(self._order) == len(self._table)

    def delete_range(self, start: bytes, end: bytes) -> None:
        """See Store."""
        self._check_usable()
        doomed = self._order[bisect_left(self._order, start) : bisect_left(self._order, end)]
        self._detach_scans()
        self._unsynced.append(((), tuple(doomed)))
        for key in doomed:
            del self._table[key]
        first = bisect_left(self._order, start)
        del self._order[first : first + len(doomed)]

    def sync(self) -> None:
        """See Store."""
        self._check_usable()
        if self.fail_next_sync:
            self._failed = True
            raise StorageFailed("the disk refused to make writes durable: replace it and start the node again")
        changes, self._unsynced = self._unsynced, []
        for change in changes:
            _apply(self._durable, change)

    def checkpoint(self, path: str) -> None:
        """Writes the entries to a file in the new folder `path`; `restore` reads it back."""
        self._check_usable()
        folder = Path(path)
        folder.mkdir()
        encoded = (part for entry in self.scan(b"") for item in entry for part in (len(item).to_bytes(4, "big"), item))
        (folder / "entries").write_bytes(b"".join(encoded))

    @classmethod
    def restore(cls, path: str) -> MemoryStore:
        """The store that `checkpoint` wrote, all of it durable."""
        data = (Path(path) / "entries").read_bytes()
        items: list[bytes] = []
        offset = 0
        while offset < len(data):
            end = offset + 4 + int.from_bytes(data[offset : offset + 4], "big")
            items.append(data[offset + 4 : end])
            offset = end
        return cls.of(dict(zip(items[::2], items[1::2], strict=True)))

    def close(self) -> None:
        """See Store. `reopened` gives the store that a clean start finds."""
        self._closed = True

    def reopened(self) -> MemoryStore:
        """Return the store as it is after a process restart without a power loss."""
        return self.crash(unsynced_kept=len(self._unsynced))

    def crash(self, *, unsynced_kept: int = 0) -> MemoryStore:
        """Simulate a power loss: close this store, and return one that has only `unsynced_kept` unsynced writes."""
        survivor = dict(self._durable)
        for change in self._unsynced[:unsynced_kept]:
            _apply(survivor, change)
        self._closed = True
        return MemoryStore.of(survivor)

    @property
    def count(self) -> int:
        """The number of entries."""
        return len(self._table)

    @property
    def size_bytes(self) -> int:
        """The total size of the entries."""
        return sum(map(len, self._order)) + sum(map(len, self._table.values()))

    @property
    def unsynced_writes(self) -> int:
        """The number of writes that a power loss could discard."""
        return len(self._unsynced)

    @property
    def durable(self) -> dict[bytes, bytes]:
        """The synced entries."""
        return dict(self._durable)

    @classmethod
    def of(cls, entries: dict[bytes, bytes]) -> MemoryStore:
        """A store with these entries, all of them durable."""
        store = cls()
        store._table = dict(entries)
        store._durable = entries
        store._order = sorted(entries)
        return store

    def _detach_scans(self) -> None:
        for scan in list(self._scans):
            scan.detach()
        self._scans.clear()

    def _check_usable(self) -> None:
        if self._failed:
            raise StorageFailed("an earlier sync failed, so what is durable is unknown: start the node again")
        if self._closed:
            raise StorageFailed("the store is closed")


class _Scan:
    """An iterator with snapshot isolation.

    Before the store changes, `detach` copies the remaining entries. A store without an open scan copies nothing.
    """

    def __init__(self, order: list[bytes], table: dict[bytes, bytes], index: int, end: bytes | None) -> None:
        self._order = order
        self._table = table
        self._index = index
        self._end = end

    def take(self) -> tuple[bytes, bytes] | None:
        if self._index >= len(self._order):
            return None
        key = self._order[self._index]
        if self._end is not None and key >= self._end:
            return None
        self._index += 1
        return key, self._table[key]

    def detach(self) -> None:
        stop = len(self._order) if self._end is None else bisect_left(self._order, self._end)
        self._order = self._order[self._index : stop]
        self._table = {key: self._table[key] for key in self._order}
        self._index = 0


def _apply(table: dict[bytes, bytes], change: _Change) -> None:
    puts, deletes = change
    table.update(puts)
    for key in deletes:
        table.pop(key, None)
