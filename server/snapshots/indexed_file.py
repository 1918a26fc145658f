"""Random access to the records of a snapshot file, which are still encrypted.

The records are sorted, so an index of each block's first key is enough, and nothing has to be unpacked.
"""

import asyncio
import hashlib
import os
import weakref
from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from holdfast.proto.errors import Corruption
from holdfast.proto.snapshot_file import SnapshotReader, split_block
from holdfast.storage.batch import Record
from holdfast.storage.keys import segment_at, successor
from holdfast.storage.listing import Child

_CACHED_BLOCKS_MAX = 16


class _Block(NamedTuple):
    """The location and the SHA-256 of a block of records."""

    offset: int
    size: int
    digest: bytes


class IndexedFile:
    """A verified snapshot file as a `Reader` for transactions. It stays readable after the file is deleted."""

    def __init__(self, path: Path) -> None:
        """Verify and index a file. Blocks. Raises SnapshotDamaged and OSError."""
        self._descriptor = os.open(path, os.O_RDONLY)
        weakref.finalize(self, os.close, self._descriptor)  # requests may still be reading when the file is evicted
        self._first_keys: list[bytes] = []
        self._blocks: list[_Block] = []
        self._cache: OrderedDict[int, tuple[list[bytes], list[bytes]]] = OrderedDict()
        with os.fdopen(self._descriptor, "rb", closefd=False) as file:
            reader, end = SnapshotReader(file), 0
            for key, _ in reader.records():
                if reader.size != end:  # the reader has just read the block that begins with this record
                    end, block = reader.size, reader.block
                    self._first_keys.append(key)
                    self._blocks.append(_Block(end - len(block), len(block), hashlib.sha256(block).digest()))

    async def get(self, key: bytes) -> Record | None:
        """Return the record under a physical key, or None."""
        found = await self._seek(key)
        return Record(found[1], 1) if found is not None and found[0] == key else None

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values under several physical keys."""
        return [None if (record := await self.get(key)) is None else record.value for key in keys]

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[Child]:
        """Return the encrypted segments below a physical key, as `storage.listing.children` does."""
        listed: list[Child] = []
        cursor = successor(prefix + after) if after else prefix + b"\x00"
        while len(listed) < limit and cursor and (found := await self._seek(cursor)) and found[0].startswith(prefix):
            try:
                child = prefix + segment_at(found[0], len(prefix))
            except ValueError:
                raise Corruption("a key in the snapshot is malformed") from None
            below = await self._seek(child + b"\x00")
            listed.append((child[len(prefix) :], found[0] == child, below is not None and below[0].startswith(child)))
            cursor = successor(child)
        return listed

    async def _seek(self, key: bytes) -> tuple[bytes, bytes] | None:
        """Return the first record whose key is not smaller than `key`, or None."""
        first = max(bisect_right(self._first_keys, key) - 1, 0)
        for number in range(first, min(first + 2, len(self._blocks))):
            keys, values = await self._load_block(number)
            if (index := bisect_left(keys, key)) < len(keys):
                return keys[index], values[index]
        return None

    async def _load_block(self, number: int) -> tuple[list[bytes], list[bytes]]:
        if number in self._cache:
            records = self._cache.pop(number)
        else:
            records = await asyncio.to_thread(self._read_block, self._blocks[number])
        self._cache[number] = records
        if len(self._cache) > _CACHED_BLOCKS_MAX:
            self._cache.popitem(last=False)
        return records

    def _read_block(self, block: _Block) -> tuple[list[bytes], list[bytes]]:
        try:
            data = os.pread(self._descriptor, block.size, block.offset)
        except OSError as error:
            raise Corruption(f"the snapshot file cannot be read ({error.strerror})") from error
        if hashlib.sha256(data).digest() != block.digest:
            raise Corruption("the snapshot file has changed since it was verified")
        records = list(split_block(data))
        return [key for key, _ in records], [value for _, value in records]
