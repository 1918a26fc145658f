"""Saves the state as a snapshot file, by reading a point-in-time copy twice in the background, at a limited rate.

The first pass opens the copy as a separate store and reads every record. It verifies RocksDB's checksums, the position
and the key format, and computes the counts and the SHA-256 for the header. The second pass writes the file and must
produce the same values. Both run in slices in a separate thread, with pauses, because a slice holds the GIL and delays
requests.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Protocol

import structlog

from holdfast.cluster.raft.state_copy import CopiedState
from holdfast.cluster.raft.state_machine import DATA, StateMachine
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.records import SEAL_KEY, decode_config
from holdfast.proto.errors import Corruption, Overloaded, Uninitialized
from holdfast.proto.snapshot_file import (
    BLOCK_BYTES,
    CLASSES,
    SnapshotMember,
    SnapshotMetadata,
    SnapshotWriter,
    encode_record,
)
from holdfast.storage.keys import successor
from holdfast.storage.store import Store

SLICE_RECORDS = 128
"""The maximum number of records in a block. The time per block depends on its records more than its bytes."""

BYTES_PER_S = 16 * 1024 * 1024
"""The rate limit for reading a copy."""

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
    """Creates snapshot files of one node's state, one at a time, reading at most `bytes_per_s`."""

    def __init__(
        self,
        source: CopyState,
        *,
        node_id: str,
        version: str,
        runtime: Runtime,
        bytes_per_s: int = BYTES_PER_S,
    ) -> None:
        self._source = source
        self._node_id = node_id
        self._version = version
        self._runtime = runtime
        self._bytes_per_s = bytes_per_s
        self._busy = False

    async def make(self) -> AsyncGenerator[SnapshotPart, None]:
        """Yield the parts of a file in order. The snapshot is verified if the iterator ends without an error.

        Always close the iterator. Raises Overloaded while another snapshot is being created, and Corruption.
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

    def metadata(self, copied: CopiedState, survey: Survey) -> SnapshotMetadata:
        """Return the file's metadata. Raises Uninitialized."""
        if survey.seal is None:
            raise Uninitialized(
                "the cluster is not initialized, so there is nothing to save: run `holdfast operator init`"
            )
        seal = decode_config(survey.seal)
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
            records=survey.counts,
            content_bytes=survey.size,
            content_sha256=survey.digest.hexdigest(),
        )

    def pacer(self) -> Pacer:
        """Return a rate limiter for one pass."""
        return Pacer(self._bytes_per_s, self._runtime.monotonic)


class Pacer:
    """A rate limiter that sleeps between slices."""

    def __init__(self, bytes_per_s: int, monotonic: Callable[[], float]) -> None:
        self._bytes_per_s = bytes_per_s
        self._monotonic = monotonic
        self._due_s = monotonic()

    async def took(self, cost_bytes: int) -> None:
        """Sleep for the cost of a finished slice. Time lost in a slow slice is not made up."""
        now_s = self._monotonic()
        self._due_s = max(self._due_s, now_s) + cost_bytes / self._bytes_per_s
        await asyncio.sleep(max(0.0, self._due_s - now_s))


class Survey:
    """The counts and digest of one pass over the records."""

    def __init__(self) -> None:
        self.counts = dict.fromkeys(CLASSES.values(), 0)
        self.size = 0
        self.digest = hashlib.sha256()
        self.seal: bytes | None = None

    def add(self, block: Block) -> None:
        """Add a block of records to the snapshot's counts and digest."""
        for name, count in block.counts.items():
            self.counts[name] += count
        self.size += len(block.data)
        self.digest.update(block.data)
        self.seal = block.seal or self.seal


@dataclass(frozen=True)
class Block:
    """A block of encoded records."""

    data: bytes
    counts: dict[str, int]
    seal: bytes | None

    @property
    def cost_bytes(self) -> int:
        """The block's cost for rate limiting."""
        return len(self.data) + RECORD_COST_BYTES * sum(self.counts.values())


class _SnapshotJob:
    """A snapshot file in progress. Only the worker thread uses the copy's store."""

    def __init__(self, copied: CopiedState, maker: SnapshotMaker, worker: ThreadPoolExecutor) -> None:
        self._copied = copied
        self._maker = maker
        self._worker = worker
        self._store: Store | None = None

    async def parts(self) -> AsyncIterator[SnapshotPart]:
        loop = asyncio.get_running_loop()
        await loop.run_in_executor(self._worker, self._open)
        survey = Survey()
        async for block in self._blocks():
            survey.add(block)
        metadata = self._maker.metadata(self._copied, survey)
        writer, again = SnapshotWriter(), Survey()
        expected = survey.size + survey.size // BLOCK_BYTES * 4 + 1024
        yield SnapshotPart(writer.head(metadata), metadata, expected)
        async for block in self._blocks():
            again.add(block)
            yield SnapshotPart(writer.block(block.data), metadata, expected)
        if (again.size, again.counts, again.digest.digest()) != (survey.size, survey.counts, survey.digest.digest()):
            raise Corruption("two readings of the same copy of the state differ: check this node's memory and disk")
        yield SnapshotPart(writer.end(), metadata, expected)
        _log.info("snapshot_file_made", index=metadata.index, size_bytes=writer.size)

    def _open(self) -> None:
        self._store = self._copied.copy.open()
        if StateMachine(self._store).applied != self._copied.at:
            raise Corruption("a copy of the state has a different log position than the state had")

    async def _blocks(self) -> AsyncIterator[Block]:
        loop = asyncio.get_running_loop()
        assert self._store is not None
        pacer, blocks = self._maker.pacer(), _blocks_of(self._store)
        while (block := await loop.run_in_executor(self._worker, next, blocks, None)) is not None:
            yield block
            await pacer.took(block.cost_bytes)

    async def close(self) -> None:
        await asyncio.get_running_loop().run_in_executor(self._worker, self._close)

    def _close(self) -> None:
        if self._store is not None:
            self._store.close()
        self._copied.copy.discard()


def _blocks_of(store: Store) -> Iterator[Block]:
    parts: list[bytes] = []
    counts: dict[str, int] = {}
    size, seal = 0, None
    for stored_key, stored in store.scan(DATA, successor(DATA)):
        key, value = stored_key[len(DATA) :], stored[8:]
        name = CLASSES.get(key[:1])
        if name is None or len(stored) < 8:
            raise Corruption("a record of the state has a key or a value in an unknown format")
        if key == SEAL_KEY:
            seal = value
        parts.append(encode_record(key, value))
        counts[name] = counts.get(name, 0) + 1
        size += len(parts[-1])
        if size >= BLOCK_BYTES or len(parts) >= SLICE_RECORDS:
            yield Block(b"".join(parts), counts, seal)
            parts, counts, size, seal = [], {}, 0, None
    if parts:
        yield Block(b"".join(parts), counts, seal)
