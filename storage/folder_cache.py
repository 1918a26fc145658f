"""The names of large folders in alphabetical order, in memory only.

Stored names are encrypted and therefore unordered, so sorting needs a scan of the whole folder. The result is cached.
An apply records which children of a cached folder it touched, and the next listing checks only those, so a folder that
is written constantly is not scanned again.
"""

import asyncio
import heapq
from bisect import bisect_left
from collections import OrderedDict
from collections.abc import Sequence
from itertools import islice
from typing import TYPE_CHECKING

from holdfast.storage.keys import ancestors_of, segment_at

if TYPE_CHECKING:
    from holdfast.storage.barrier import Barrier
    from holdfast.storage.transaction import Reader

CACHED_BYTES_MAX = 32 * 1024 * 1024
"""The memory for cached names: about 400,000 names of 20 characters. The least recently listed folder is evicted."""

TOUCHED_MAX = 1000
"""A folder is evicted when more of its children than this have changed since it was last listed."""

BATCH = 200
"""How many names are read in one turn of the event loop. A folder with fewer names is not cached."""

_SORT_RUN = 10_000
_NAME_OVERHEAD_BYTES = 60


class _Folder:
    """The cached listing of one folder.

    names: the sorted names; None until the first scan ends. The list is replaced and never modified, because callers
        retain it.
    """

    def __init__(self) -> None:
        self.names: list[str] | None = None
        self.size = 0
        self.touched: set[bytes] = set()
        self.lock = asyncio.Lock()


class FolderCache:
    """The sorted folders of one node. `RecordCache` owns it, and calls `applied` and `forget`."""

    def __init__(self, bytes_max: int = CACHED_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._folders: OrderedDict[bytes, _Folder] = OrderedDict()

    def applied(self, changed: Sequence[bytes]) -> None:
        """Record which children of the cached folders may have been created or deleted."""
        if not self._folders:
            return
        for key in changed:
            for parent in ancestors_of(key):
                if (folder := self._folders.get(parent)) is not None:
                    folder.touched.add(segment_at(key, len(parent)))
                    if len(folder.touched) > TOUCHED_MAX:
                        del self._folders[parent]

    def clear(self) -> None:
        """Drop all names."""
        self._folders.clear()

    async def names(self, reader: Reader, barrier: Barrier, parent: bytes) -> Sequence[str]:
        """Return the sorted names directly below a physical key. Names that have children end in "/".

        The result reflects every apply before the call.
        """
        if parent not in self._folders:
            children = await reader.children(parent, b"", BATCH)
            if len(children) < BATCH:
                return sorted(_decrypt(barrier, parent, children))
        while True:
            folder = self._folders.setdefault(parent, _Folder())  # watch before reading
            self._folders.move_to_end(parent)
            async with folder.lock:
                if self._folders.get(parent) is not folder:  # evicted during the wait, so it has missed changes
                    continue
                try:
                    return await _refresh(folder, reader, barrier, parent)
                finally:
                    if folder.names is None or folder.size > self._bytes_max:
                        self._folders.pop(parent, None)
                    self._evict()

    def _evict(self) -> None:
        size = sum(folder.size for folder in self._folders.values())
        while size > self._bytes_max:
            size -= self._folders.popitem(last=False)[1].size

    def __len__(self) -> int:
        return len(self._folders)

    def __repr__(self) -> str:
        return f"<FolderCache folders={len(self._folders)}>"


async def _refresh(folder: _Folder, reader: Reader, barrier: Barrier, parent: bytes) -> Sequence[str]:
    """Bring a folder up to date. After an error or a cancellation, its names are None."""
    names, touched = folder.names, folder.touched
    folder.names, folder.touched = None, set()
    if names is None:
        names, folder.size = await _scan(reader, barrier, parent)
    elif touched:
        names = names.copy()
        for count, segment in enumerate(touched, 1):
            name, key = barrier.open_segment(parent, segment), parent + segment
            folder.size += _set_listed(names, name, listed=await reader.get(key) is not None)
            folder.size += _set_listed(names, f"{name}/", listed=bool(await reader.children(key, b"", 1)))
            if count % BATCH == 0:
                await asyncio.sleep(0)
    folder.names = names
    return names


async def _scan(reader: Reader, barrier: Barrier, parent: bytes) -> tuple[list[str], int]:
    """Return a folder's sorted names and their size. One call of `sorted` would block the event loop for too long."""
    runs: list[list[str]] = [[]]
    after, size = b"", 0
    while children := await reader.children(parent, after, BATCH):
        names = _decrypt(barrier, parent, children)
        after, size = children[-1][0], size + sum(map(len, names)) + len(names) * _NAME_OVERHEAD_BYTES
        if len(runs[-1]) >= _SORT_RUN:
            runs[-1].sort()
            runs.append([])
        runs[-1] += names
        await asyncio.sleep(0)
    runs[-1].sort()
    merged, result = heapq.merge(*runs), list[str]()
    while part := list(islice(merged, _SORT_RUN)):
        result += part
        await asyncio.sleep(0)
    return result, size


def _decrypt(barrier: Barrier, parent: bytes, children: Sequence[tuple[bytes, bool, bool]]) -> list[str]:
    listed: list[str] = []
    names = barrier.open_segments(parent, [segment for segment, _, _ in children])
    for name, (_, has_record, has_children) in zip(names, children, strict=True):
        if has_record:
            listed.append(name)
        if has_children:
            listed.append(f"{name}/")
    return listed


def _set_listed(names: list[str], name: str, *, listed: bool) -> int:
    """Insert or remove a name in a sorted list, and return the change in size."""
    index = bisect_left(names, name)
    if listed == (names[index : index + 1] == [name]):
        return 0
    if listed:
        names.insert(index, name)
        return len(name) + _NAME_OVERHEAD_BYTES
    del names[index]
    return -len(name) - _NAME_OVERHEAD_BYTES
