"""Saves the state as a snapshot file, by reading a point-in-time copy in the background.

The copy is opened as a separate store and read in slices in a separate thread, which verifies RocksDB's checksums, the
position and the key format. A slice holds the GIL and delays requests, so slices are short and rate-limited while
requests are in progress.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice
from typing import Protocol

import structlog

from holdfast.cluster.raft.state_copy import CopiedState
from holdfast.cluster.raft.state_machine import DATA, StateMachine
from holdfast.cluster.replication import undo
from holdfast.cluster.replication.records import BOOKMARK_KEY, REPLICATION_STATE_KEY
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.records import SEAL_KEY, decode_config
from holdfast.proto.errors import Corruption, Overloaded, Unavailable, Uninitialized
from holdfast.proto.snapshot_file import (
    BLOCK_BYTES,
    CLASSES,
    STREAMED_FORMAT,
    SnapshotMember,
    SnapshotMetadata,
    SnapshotWriter,
    encode_record,
    unknown_totals,
)
from holdfast.storage.keys import successor
from holdfast.storage.store import Store

SLICE_RECORDS = 128
"""The most records read in one step while saving a snapshot. Their number affects the time more than their size."""

IDLE_SLICES = 4
"""While the node has no requests in progress, a snapshot reads this many times SLICE_RECORDS in one step."""

BYTES_PER_S = 16 * 1024 * 1024
"""The rate limit for reading a copy while requests are in progress."""

RECORD_COST_BYTES = 512
"""Added to each record's size for rate limiting."""

_log = structlog.stdlib.get_logger(__name__)


class CopyState(Protocol):
    """The source of state copies."""

    async def copy_state(self) -> CopiedState:
        """Return a copy of the state at a known position. Raises Conflict."""
        ...


@dataclass(frozen=True)
class SnapshotPart:
    """A part of a snapshot file: the header, a block or the trailer. `expected_bytes` estimates the file's size."""

    data: bytes
    metadata: SnapshotMetadata
    expected_bytes: int


class SnapshotMaker:
    """Creates snapshot files of one node's state, one at a time.

    requests_waiting: returns whether the node has requests in progress. Only then is reading limited to `bytes_per_s`.
    """

    def __init__(
        self,
        source: CopyState,
        *,
        node_id: str,
        version: str,
        runtime: Runtime,
        bytes_per_s: int = BYTES_PER_S,
        requests_waiting: Callable[[], bool] = lambda: True,
    ) -> None:
        self._source = source
        self._node_id = node_id
        self._version = version
        self._runtime = runtime
        self._bytes_per_s = bytes_per_s
        self.requests_waiting = requests_waiting
        self._busy = False

    async def make(self) -> AsyncGenerator[SnapshotPart]:
        """Yield the parts of a file in order. The snapshot is verified if the iterator ends without an error.

        Always close the iterator. Raises Overloaded while another snapshot is being created, Unavailable on a
        secondary during a full copy, and Corruption.
        """
        if self._busy:
            raise Overloaded("this node is already saving a snapshot: wait until it is done, or use another node")
        self._busy = True
        worker = ThreadPoolExecutor(1, thread_name_prefix="snapshot")
        try:
            copied = await self._source.copy_state()
            job = _SnapshotJob(copied, self, worker)
            try:
                async for part in job.parts():
                    yield part
            finally:
                await job.close()
        finally:
            worker.shutdown(wait=False)
            self._busy = False

    def metadata(self, copied: CopiedState, seal_record: bytes | None) -> SnapshotMetadata:
        """Return the file's metadata, without the totals of its records. Raises Uninitialized."""
        if seal_record is None:
            raise Uninitialized(
                "the cluster is not initialized, so there is nothing to save: run `holdfast operator init`"
            )
        seal = decode_config(seal_record)
        return SnapshotMetadata(
            cluster_id=seal.cluster_id,
            cluster_name=seal.cluster_name,
            key_set=seal.set_id.hex(),
            index=copied.at.index,
            term=copied.at.term,
            cluster_time_ms=copied.at.cluster_time_ms,
            created=datetime.fromtimestamp(int(self._runtime.wall_clock()), UTC).isoformat().replace("+00:00", "Z"),
            version=self._version,
            node_id=self._node_id,
            members=tuple(
                SnapshotMember(m.node_id, m.cluster_address, m.api_address, m.voter) for m in copied.members.members
            ),
            **unknown_totals(),
        )

    def pacer(self) -> Pacer:
        """Return a rate limiter for reading the snapshot's records."""
        return Pacer(self._bytes_per_s, self._runtime.monotonic)


class Pacer:
    """A rate limiter that sleeps between slices."""

    def __init__(self, bytes_per_s: int, monotonic: Callable[[], float]) -> None:
        self._bytes_per_s = bytes_per_s
        self._monotonic = monotonic
        self._due_s = monotonic()

    async def took(self, cost_bytes: int) -> None:
        """Sleep long enough after reading a slice of records to meet the rate limit. Time lost to a slow read is not
        made up.
        """
        now_s = self._monotonic()
        self._due_s = max(self._due_s, now_s) + cost_bytes / self._bytes_per_s
        await asyncio.sleep(max(0.0, self._due_s - now_s))


@dataclass(frozen=True)
class Block:
    """A block of encoded records."""

    data: bytes
    records: int

    @property
    def cost_bytes(self) -> int:
        """The block's cost for rate limiting."""
        return len(self.data) + RECORD_COST_BYTES * self.records


class _SnapshotJob:
    """A snapshot file in progress. Only the worker thread uses the copy's store."""

    def __init__(self, copied: CopiedState, maker: SnapshotMaker, worker: ThreadPoolExecutor) -> None:
        self._copied = copied
        self._maker = maker
        self._worker = worker
        self._store: Store | None = None

    async def parts(self) -> AsyncIterator[SnapshotPart]:
        expected = sum(size for _, size in self._copied.copy.files)
        seal = await asyncio.get_running_loop().run_in_executor(self._worker, self._open)
        metadata, writer = self._maker.metadata(self._copied, seal), SnapshotWriter()
        yield SnapshotPart(writer.head(metadata, STREAMED_FORMAT), metadata, expected)
        async for block in self._blocks():
            yield SnapshotPart(writer.block(block.data), metadata, expected)
        yield SnapshotPart(writer.end(), metadata, expected)
        _log.info("snapshot_file_made", index=metadata.index, size_bytes=writer.size)

    def _open(self) -> bytes | None:
        """Open the copy and return its seal record, or None if the cluster is not initialized."""
        self._store = self._copied.copy.open()
        machine = StateMachine(self._store)
        if machine.applied != self._copied.at:
            raise Corruption("the copy of the state for the snapshot is not at the log position at which it was taken")
        if undo.unfinished_copy(*machine.values([REPLICATION_STATE_KEY, BOOKMARK_KEY])) is not None:
            raise Unavailable(
                "this secondary is receiving a copy of its primary's data, so a snapshot would be inconsistent: retry"
                " when the copy has finished"
            )
        seal = machine.get(SEAL_KEY)
        return None if seal is None else seal.value

    async def _blocks(self) -> AsyncIterator[Block]:
        loop = asyncio.get_running_loop()
        assert self._store is not None
        pacer = self._maker.pacer()
        records = await loop.run_in_executor(self._worker, self._store.scan, DATA, successor(DATA))
        while True:
            busy = self._maker.requests_waiting()
            block = await loop.run_in_executor(self._worker, _read_block, records, 1 if busy else IDLE_SLICES)
            if not block.data:
                return
            yield block
            if busy:
                await pacer.took(block.cost_bytes)

    async def close(self) -> None:
        await asyncio.get_running_loop().run_in_executor(self._worker, self._close)

    def _close(self) -> None:
        if self._store is not None:
            self._store.close()
        self._copied.copy.discard()


def _read_block(records: Iterator[tuple[bytes, bytes]], slices: int) -> Block:
    """Encode the next records as a block of at most `slices` slices. The block is empty after the last record."""
    parts: list[bytes] = []
    size = 0
    for stored_key, stored in islice(records, slices * SLICE_RECORDS):
        key = stored_key[len(DATA) :]
        if key[:1] not in CLASSES or len(stored) < 8:
            raise Corruption(
                "a stored record has a key or a value in an unknown format, so the snapshot cannot be saved"
            )
        parts.append(encode_record(key, stored[8:]))
        size += len(parts[-1])
        if size >= slices * BLOCK_BYTES:
            break
    return Block(b"".join(parts), len(parts))
