"""Saving a snapshot: the number of passes, the file format, and when reading is rate-limited."""

import io
import secrets
from collections.abc import Iterator
from contextlib import aclosing

import msgspec
import pytest
from support.node.memory_home import MemoryHome
from support.node.memory_store import MemoryStore
from support.node.seal_managers import open_node

from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.state_copy import CopiedState
from holdfast.cluster.raft.state_machine import _META, DATA, AppliedMeta, StateMachine
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.records import SEAL_KEY
from holdfast.cluster.snapshot.save import SLICE_RECORDS, Pacer, SnapshotMaker
from holdfast.proto.snapshot_file import MAGIC, STREAMED_FORMAT, SnapshotDamaged, SnapshotReader

RECORDS = 10 * SLICE_RECORDS


class State:
    """A state of `RECORDS` records, which counts the records read from its copies and the pauses of a save."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.home = MemoryHome()
        self.records: dict[bytes, bytes] = {}
        self.read = self.pauses = 0
        self.requests_waiting = False
        self.maker = SnapshotMaker(
            self, node_id="node-1", version="test", runtime=Runtime(), requests_waiting=lambda: self.requests_waiting
        )
        scan = MemoryStore.scan

        def count_reads(store: MemoryStore, start: bytes, end: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
            for entry in scan(store, start, end):
                self.read += start == DATA
                yield entry

        async def count_pause(_pacer: Pacer, _cost_bytes: int) -> None:
            self.pauses += 1

        monkeypatch.setattr(MemoryStore, "scan", count_reads)
        monkeypatch.setattr(Pacer, "took", count_pause)

    async def fill(self) -> None:
        async with open_node() as (consensus, _, _):
            seal = await consensus.get(SEAL_KEY)
        assert seal is not None
        self.records = {b"s%05d" % number: secrets.token_bytes(20) for number in range(RECORDS - 1)}
        self.records[SEAL_KEY] = seal.value
        self.home.store.write([(_META, msgspec.msgpack.encode(AppliedMeta()))])
        self.home.store.write([(DATA + key, bytes(8) + value) for key, value in self.records.items()])

    async def copy_state(self) -> CopiedState:
        return CopiedState(StateMachine(self.home.store).applied, Configuration(), self.home.copy())

    async def save(self) -> bytes:
        return b"".join([part.data async for part in self.maker.make()])


@pytest.fixture
def state(monkeypatch: pytest.MonkeyPatch) -> State:
    return State(monkeypatch)


async def test_the_first_bytes_are_sent_before_any_record_is_read(state: State) -> None:
    await state.fill()
    async with aclosing(state.maker.make()) as parts:
        assert (await anext(parts)).data.startswith(MAGIC)
        assert state.read == 0


async def test_the_state_is_read_once(state: State) -> None:
    await state.fill()
    file = await state.save()
    assert (int.from_bytes(file[len(MAGIC) : len(MAGIC) + 2]), state.read) == (STREAMED_FORMAT, RECORDS)
    assert dict(SnapshotReader(io.BytesIO(file)).records()) == state.records


async def test_a_streamed_file_with_a_missing_part_is_rejected(state: State) -> None:
    await state.fill()
    parts = [part.data async for part in state.maker.make()]
    for missing in range(len(parts)):
        with pytest.raises(SnapshotDamaged):
            SnapshotReader(io.BytesIO(b"".join(parts[:missing] + parts[missing + 1 :]))).verify()


async def test_reading_pauses_only_while_requests_wait(state: State) -> None:
    await state.fill()
    await state.save()
    assert state.pauses == 0
    state.requests_waiting = True
    await state.save()
    assert state.pauses == RECORDS // SLICE_RECORDS
