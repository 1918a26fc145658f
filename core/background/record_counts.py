"""Counts the records below storage folders. After the first count, only the changed keys are looked up."""

from array import array
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Sequence
from typing import Any

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.background.mount_index import MountIndex
from holdfast.storage.transaction import Reader

CHANGED_MAX = 20_000
"""The limit on the changed keys of all folders. The folder that exceeds it is listed again."""


_PAGE = 125

_BUCKETS = 16
"""Keeps an insertion cheap in a folder of a million records."""


class _Folder:
    """A folder's keys as 64-bit hashes, because an apply does not report whether a changed record is new."""

    def __init__(self) -> None:
        self.changed: set[bytes] = set()
        self._buckets: defaultdict[int, array[int]] = defaultdict(lambda: array("q"))

    def count(self) -> int:
        return sum(map(len, self._buckets.values()))

    def update(self, key: bytes, *, exists: bool) -> None:
        digest = hash(key)
        bucket = self._buckets[digest % _BUCKETS]
        index = bisect_left(bucket, digest)
        existed = index < len(bucket) and bucket[index] == digest
        if exists and not existed:
            bucket.insert(index, digest)
        elif existed and not exists:
            del bucket[index]


class _GroupedFolder(_Folder):
    """Also keeps the group of each key, because a deleted record no longer tells it."""

    def __init__(self) -> None:
        super().__init__()
        self.sizes: Counter[Any] = Counter()
        self._groups: defaultdict[int, list[Hashable]] = defaultdict(list)
        """In the order of the hashes."""
        self._instances: dict[Hashable, Hashable] = {}
        """One object for each group, so that a key costs only a reference."""

    def find_group(self, key: bytes) -> Hashable | None:
        digest = hash(key)
        bucket = self._buckets[digest % _BUCKETS]
        index = bisect_left(bucket, digest)
        return self._groups[digest % _BUCKETS][index] if index < len(bucket) and bucket[index] == digest else None

    def set_group(self, key: bytes, group: Hashable | None) -> None:
        """Add or move a key, or remove it if the group is None."""
        digest = hash(key)
        bucket = self._buckets[digest % _BUCKETS]
        groups = self._groups[digest % _BUCKETS]
        index = bisect_left(bucket, digest)
        if index < len(bucket) and bucket[index] == digest:
            del bucket[index]
            self.sizes[groups.pop(index)] -= 1
        if group is not None:
            bucket.insert(index, digest)
            groups.insert(index, self._instances.setdefault(group, group))
            self.sizes[group] += 1


class RecordCounts:
    """Counts for one task. Call `MountIndex.tables` before using it: that detects a restore or a new leader term."""

    def __init__(self, consensus: Consensus, index: MountIndex) -> None:
        self._folders: dict[bytes, _Folder] = {}
        self._grouped: dict[bytes, _GroupedFolder] = {}
        """The last complete count of each grouped folder. It outlasts an overflow of the changed keys."""
        self._lengths: set[int] = set()
        """The lengths of the folders' keys, so that the cost of a write does not grow with their number."""
        self._used: set[bytes] = set()
        self._changed_count = 0
        consensus.subscribe(self._applied)
        index.on_clear(self._clear)

    async def count(self, reader: Reader, parent: bytes) -> int:
        """Return the number of records at any depth below a storage key."""
        self._lengths.add(len(parent))
        self._used.add(parent)
        try:
            if (folder := self._folders.get(parent)) is None:
                folder = self._folders[parent] = _Folder()  # watch before reading
                async for key in _keys_below(reader, parent):
                    folder.update(key, exists=True)
            else:
                for key in self._take_changed(folder):
                    folder.update(key, exists=await reader.get(key) is not None)
        except BaseException:
            self._drop(parent)
            raise
        return folder.count()

    async def count_groups[G: Hashable](
        self, reader: Reader, parent: bytes, read_group: Callable[[bytes], Awaitable[G | None]]
    ) -> Counter[G]:
        """Return the number of records in each group. Do not also call `count` for the same folder.

        read_group: returns the group of a key, or None if it has no record. A folder that is listed again keeps the
            groups of its known keys.
        """
        self._lengths.add(len(parent))
        self._used.add(parent)
        known = self._grouped.get(parent) or _GroupedFolder()
        folder = known
        try:
            if parent in self._folders:
                for key in self._take_changed(folder):
                    folder.set_group(key, await read_group(key))
            else:
                folder = self._folders[parent] = _GroupedFolder()  # watch before reading
                async for key in _keys_below(reader, parent):
                    group = known.find_group(key)
                    folder.set_group(key, await read_group(key) if group is None else group)
        except BaseException:
            self._drop(parent)
            raise
        self._grouped[parent] = folder
        return +folder.sizes

    def drop_unused(self) -> None:
        """Drop the folders that were not counted since the previous call, such as those of disabled mounts."""
        for parent in self._folders.keys() - self._used:
            self._drop(parent)
        for parent in self._grouped.keys() - self._used:
            del self._grouped[parent]
        self._used.clear()

    def _take_changed(self, folder: _Folder) -> set[bytes]:
        changed = folder.changed
        folder.changed = set()
        self._changed_count -= len(changed)
        return changed

    def _drop(self, parent: bytes) -> None:
        if (folder := self._folders.pop(parent, None)) is not None:
            self._take_changed(folder)

    def _clear(self) -> None:
        self._folders.clear()
        self._grouped.clear()
        self._changed_count = 0

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        for length in self._lengths:
            for key in changed:
                folder = self._folders.get(key[:length])
                if folder is not None and len(key) > length and key not in folder.changed:
                    folder.changed.add(key)
                    self._changed_count += 1
                    if self._changed_count > CHANGED_MAX:
                        self._drop(key[:length])


async def _keys_below(reader: Reader, parent: bytes) -> AsyncIterator[bytes]:
    after = b""
    while True:
        page = await reader.children(parent, after, _PAGE)
        for segment, has_record, is_folder in page:
            if has_record:
                yield parent + segment
            if is_folder:
                async for key in _keys_below(reader, parent + segment):
                    yield key
        if len(page) < _PAGE:
            return
        after = page[-1][0]
