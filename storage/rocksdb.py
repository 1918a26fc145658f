"""The RocksDB store. Only this module uses rocksdict (0.3.29, RocksDB 9.8.4), and it works around these behaviours:

- `put`, `write`, `get` and iteration hold the GIL, and a synced write holds it through the fsync. Writes are therefore
  unsynced, and `sync` calls `flush_wal(True)`, which releases the GIL, from any thread.
- Iterators end silently at corruption unless `status()` is called, so it is called after every scan and seek.
  `items()`, `keys()` and `values()` never call it; only `keys()` is used, followed by a check with another iterator.
- A live iterator keeps the directory locked after `close()` and reads freed memory, so `close` drops iterators first.
- An iterator's upper bound is stored in its ReadOptions and dangles once they are freed, which ends a scan at an
  arbitrary key. The options are therefore kept alive with the iterator.
- An existing database uses the options in its own file unless options are also passed for its column family. That file
  has no Bloom filter, so after a restart every read of a missing key would go to the disk.
- An invalid `delete_range` fails and makes the database reject all further operations, so it is never passed on.
- Some damage to the write-ahead log is replayed as a shorter log, or loops forever. `wal.py` checks for it first.
- Errors are plain Exceptions with RocksDB's status as text. Only this module parses that text.

Recovery mode. After a power loss, the last record of the write-ahead log may be incomplete; it was not synced, so
startup drops it. A record inside the log that fails its checksum may have been acknowledged, so startup fails. This is
`tolerate_corrupted_tail_records`; RocksDB's default, `point_in_time`, would silently drop everything after the damage.
The cost is that startup also fails if the file system leaves a hole of zeros in an unsynced tail; the node is then
rebuilt from its peers.
"""

import shutil
import weakref
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO

from rocksdict import (
    AccessType,
    BlockBasedIndexType,
    BlockBasedOptions,
    Cache,
    Checkpoint,
    DBCompressionType,
    DBRecoveryMode,
    Options,
    Rdict,
    RdictIter,
    ReadOptions,
    WriteBatch,
)

from holdfast.common.file_kinds import exists
from holdfast.common.files import sync_directory
from holdfast.proto.errors import Corruption, FailedPrecondition, HoldfastError, StorageFailed
from holdfast.storage import folder, wal
from holdfast.storage.store import check_key, check_write

WRITE_BUFFER_BYTES = 6 * 1024 * 1024
"""The memtable size. A store holds twice this in memory while it flushes a memtable."""

WRITE_BUFFERS_MAX = 5
"""The number of memtables at which writes wait for a flush. Only a burst on a slow disk needs more than two."""

LEVEL_0_FILES = 10
"""The number of flushed memtables that start a compaction. Each compaction rewrites level 1, so it should be rare."""

MEMTABLE_FILTER_SHARE = 0.02
"""The size of a memtable's Bloom filter, as a share of the memtable. Most reads are for keys that it does not hold."""

BLOCK_CACHE_BYTES = 8 * 1024 * 1024
"""The block cache, index and filter blocks included. The operating system's page cache does the rest."""

METADATA_BLOCK_BYTES = 4096
"""Indexes and filters are partitioned into blocks of this size. Unpartitioned, those of a large table fit in no cache
shard and are reread on every read, so the cost of a read would grow with the store.
"""

INDEX_RESTART_INTERVAL = 16
"""An index stores one key in this many in full, and delta-encodes the others. Most of a key is its parent's prefix, so
indexes shrink to a tenth and stay cached: with a million secrets, a read needs one disk block instead of three.
"""

_LEFT_OPEN: list[Rdict] = []
"""Databases whose directory was removed or replaced. They are never closed, as that could damage its new contents."""


class RocksStore:
    """A Store in a directory, created with `open`. Only `sync` and `flush` may run in another thread."""

    def __init__(self, database: Rdict, path: Path, lock: BinaryIO, *, read_only: bool = False) -> None:
        """Wrap an open RocksDB database. Callers use `open` instead."""
        self._database = database
        self._lock = lock
        self._read_only = read_only
        self._path = path
        self._held = folder.DirectoryIdentity(path / folder.MARK, lock)
        self._scans: weakref.WeakSet[_Scan] = weakref.WeakSet()
        self._closed = False
        self._sync_failed = False

    @classmethod
    def open(cls, path: Path, *, read_only: bool = False) -> RocksStore:
        """Open or create the store in a directory. Blocks while the write-ahead log is replayed.

        read_only: leave the database's files as they are. The store must exist.

        Raises FailedPrecondition if another process has it open or the directory is not ours, Corruption if its files
        are damaged, and StorageFailed on a disk error.
        """
        held, lock = folder.prepare(path)
        try:
            wal.check_logs(path)
            options = _options(create=not held)
            access = AccessType.read_only() if read_only else AccessType.read_write()
            database = Rdict(str(path), options, {"default": options}, access)
        except HoldfastError:
            lock.close()
            raise
        except Exception as error:
            lock.close()
            raise _opening_error(path, error) from error
        return cls(database, path, lock, read_only=read_only)

    def get(self, key: bytes) -> bytes | None:
        if self._closed or self._sync_failed:
            self._check_usable()
        check_key(key)
        try:
            value: bytes | None = self._database.get(key)
        except Exception as error:
            raise _error(self._path, error) from error
        return value

    def get_all(self, keys: Sequence[bytes]) -> list[bytes | None]:
        self._check_usable()
        if keys:
            check_key(min(keys, key=len))
            check_key(max(keys, key=len))
        try:
            values: Any = self._database.get(list(keys))
        except Exception as error:
            raise _error(self._path, error) from error
        return list(values)

    def scan(self, start: bytes, end: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        scan = _Scan(self._path, *self._iterator(start, end))
        self._scans.add(scan)
        return _entries(scan)

    def keys(self, start: bytes, end: bytes | None, limit: int) -> list[bytes]:
        """Return up to `limit` keys. rocksdict's key iterator ends silently at damage, so a seek verifies the end."""
        self._check_usable()
        options = _until(end)
        try:
            iterator: Any = self._database.keys(from_key=start, read_opt=options)
            keys: list[bytes] = list(islice(iterator, limit))
        except Exception as error:
            raise _error(self._path, error) from error
        if len(keys) < limit and self.seek(keys[-1] + b"\x00" if keys else start, end) is not None:
            raise _error(self._path, Exception("Corruption: keys were skipped"))
        return keys

    def seek(self, start: bytes, end: bytes | None = None) -> tuple[bytes, bytes] | None:
        iterator, _options = self._iterator(start, end)
        try:
            if iterator.valid():
                return iterator.key(), iterator.value()
            iterator.status()
        except Exception as error:
            raise _error(self._path, error) from error
        return None

    def write(self, puts: Sequence[tuple[bytes, bytes]], deletes: Sequence[bytes] = ()) -> None:
        self._check_usable()
        check_write(puts, deletes)
        batch = WriteBatch(raw_mode=True)
        for key, value in puts:
            batch.put(key, value)
        for key in deletes:
            batch.delete(key)
        try:
            self._database.write(batch)
        except Exception as error:
            raise _error(self._path, error) from error

    def delete_range(self, start: bytes, end: bytes) -> None:
        self._check_usable()
        if start >= end:
            return
        try:
            self._database.delete_range(start, end)
        except Exception as error:
            raise _error(self._path, error) from error

    def sync(self) -> None:
        """Make all writes durable. After a failure the store rejects every operation, because the kernel may have
        dropped the dirty pages, and a second fsync would then succeed without writing them.
        """
        self._check_usable()
        self.check_folder()
        try:
            self._database.flush_wal(True)
        except Exception as error:
            self._sync_failed = True
            raise _error(self._path, error) from error

    def flush(self) -> None:
        """Write the memtable out as a table. Blocks; releases the GIL; may run in another thread."""
        self._check_usable()
        self.check_folder()
        try:
            self._database.flush()
        except Exception as error:
            raise _error(self._path, error) from error

    def checkpoint(self, path: str) -> None:
        """Flush the memtable and hard-link the tables. The checkpoint is complete and durable once it has its name."""
        self._check_usable()
        self.check_folder()
        target = Path(path)
        building = target.with_name(target.name + ".building")
        try:
            if exists(target):
                raise FileExistsError(f"the checkpoint directory {target} already exists")
            shutil.rmtree(building, ignore_errors=True)  # left by an interrupted attempt
            Checkpoint(self._database).create_checkpoint(str(building))
            folder.write_mark(building)
            building.rename(target)
            sync_directory(target.parent)
        except Exception as error:
            raise _error(self._path, error) from error

    def close(self) -> None:
        """Close the store. Open scans raise at their next step. Idempotent."""
        if self._closed:
            return
        self._closed = True
        for scan in list(self._scans):
            scan.drop()
        with self._lock:
            self.check_folder()
            if self._read_only:
                del self._database  # rocksdict's `close` would try to flush it
                return
            try:
                if not self._sync_failed:
                    self._database.flush_wal(True)
            except Exception as error:
                raise _error(self._path, error) from error
            finally:
                self._database.close()

    def check_folder(self) -> None:
        """Raise StorageFailed if the directory is no longer the one that was opened.

        The database is then never closed, because closing writes and removes files by name and would damage the store
        that is now in that directory.
        """
        try:
            self._held.check()
        except StorageFailed:
            self._sync_failed = True
            _LEFT_OPEN.append(self._database)
            raise

    def __repr__(self) -> str:
        return f"<RocksStore {self._path}{' closed' if self._closed else ''}>"

    def _iterator(self, start: bytes, end: bytes | None) -> tuple[RdictIter, ReadOptions]:
        """Return an iterator positioned at `start`, and the options that must outlive it."""
        self._check_usable()
        options = _until(end)
        try:
            iterator = self._database.iter(options)
            iterator.seek(start)
        except Exception as error:
            raise _error(self._path, error) from error
        return iterator, options

    def _check_usable(self) -> None:
        if self._closed:
            raise StorageFailed(f"the store in {self._path} is closed")
        if self._sync_failed:
            raise StorageFailed(f"a sync of the store in {self._path} failed: restart the node")


class _Scan:
    """A scan's position. `drop` releases the iterator and the files that it pins."""

    def __init__(self, path: Path, iterator: RdictIter, options: ReadOptions) -> None:
        self._path = path
        self._iterator: RdictIter | None = iterator
        self._options = options
        self._started = False

    def take(self) -> tuple[bytes, bytes] | None:
        iterator = self._iterator
        if iterator is None:
            raise StorageFailed("the store was closed during a scan")
        try:
            if self._started:
                iterator.next()
            self._started = True
            if iterator.valid():
                return iterator.key(), iterator.value()
            iterator.status()
        except Exception as error:
            raise _error(self._path, error) from error
        return None

    def drop(self) -> None:
        self._iterator = None


def _entries(scan: _Scan) -> Iterator[tuple[bytes, bytes]]:
    try:
        while (entry := scan.take()) is not None:
            yield entry
    finally:
        scan.drop()


def _until(end: bytes | None) -> ReadOptions:
    options = ReadOptions()
    if end is not None:
        # The bound also stops a seek from scanning tombstones beyond the range.
        options.set_iterate_upper_bound(end)
    return options


def _opening_error(path: Path, error: Exception) -> HoldfastError:
    if str(error).startswith(("IO error: While lock file", "IO error: lock hold by")):
        return FailedPrecondition(
            f"the store in {path} is open in another process: stop that process, or use another directory"
        )
    return _error(path, error)


def _error(path: Path, error: Exception) -> HoldfastError:
    """Map a rocksdict error to a HoldfastError. RocksDB's text names files and offsets, never contents."""
    if str(error).startswith("Corruption"):
        return Corruption(
            f"the store in {path} is damaged ({error}): move the directory aside and rebuild this node from its peers"
        )
    return StorageFailed(
        f"the store in {path} failed ({error}): check the disk and the directory, then restart the node"
    )


def _options(*, create: bool) -> Options:
    table = BlockBasedOptions()
    table.set_block_cache(Cache(BLOCK_CACHE_BYTES))
    table.set_cache_index_and_filter_blocks(True)
    table.set_pin_l0_filter_and_index_blocks_in_cache(True)
    table.set_bloom_filter(10, False)
    table.set_index_type(BlockBasedIndexType.two_level_index_search())
    table.set_partition_filters(True)
    table.set_metadata_block_size(METADATA_BLOCK_BYTES)
    table.set_index_block_restart_interval(INDEX_RESTART_INTERVAL)
    table.set_pin_top_level_index_and_filter(True)
    options = Options(raw_mode=True)
    options.create_if_missing(create)
    options.set_block_based_table_factory(table)
    options.set_paranoid_checks(True)
    options.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
    options.set_write_buffer_size(WRITE_BUFFER_BYTES)
    options.set_max_write_buffer_number(WRITE_BUFFERS_MAX)
    options.set_level_zero_file_num_compaction_trigger(LEVEL_0_FILES)
    options.set_level_zero_slowdown_writes_trigger(5 * LEVEL_0_FILES)  # RocksDB's default proportions
    options.set_level_zero_stop_writes_trigger(9 * LEVEL_0_FILES)
    options.set_memtable_whole_key_filtering(True)
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_SHARE)
    options.set_max_background_jobs(2)
    options.set_max_open_files(256)
    options.set_compression_type(DBCompressionType.none())  # ciphertext does not compress
    options.set_keep_log_file_num(4)
    options.set_max_log_file_size(1024 * 1024)
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    return options
