"""The state machine: one write for each chunk, preconditions, request records and their window, fatal entries."""

from collections.abc import Iterator, Sequence

import msgspec
import pytest
from support.node.memory_store import MemoryStore
from support.virtual.raft_machine import entries_of, members, put

from holdfast.cluster.raft import membership
from holdfast.cluster.raft.consensus import SCAN_BYTES_MAX, Applied, Conflicted, Duplicate
from holdfast.cluster.raft.entries import Kind, follow
from holdfast.cluster.raft.state_machine import (
    PRUNING_INTERVAL_MS,
    PRUNING_STEP,
    REQUEST_WINDOW_MS,
    AppliedMeta,
    StateMachine,
)
from holdfast.proto.errors import Corruption, Fatal
from holdfast.storage.batch import Batch, Change, Precondition, Put, Record, Replicated, RequestRecord


class CountingStore(MemoryStore):
    """Counts its writes and records where scans begin."""

    writes = 0

    def __init__(self) -> None:
        super().__init__()
        self.scanned_from: list[bytes] = []

    def scan(self, start: bytes, end: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        self.scanned_from.append(start)
        return super().scan(start, end)

    def write(self, puts: Sequence[tuple[bytes, bytes]], deletes: Sequence[bytes] = ()) -> None:
        self.writes += 1
        super().write(puts, deletes)


def test_chunk_writes_data_and_position_atomically() -> None:
    store = CountingStore()
    machine = StateMachine(store)
    entries = entries_of(machine.applied, put(b"a", b"1"), put(b"b", b"2"), Batch(deletes=(b"a",)), term=1)
    chunk = machine.apply(entries)
    assert store.writes == 1
    assert chunk.outcomes == [[Applied(1)], [Applied(2)], [Applied(3)]]
    assert sorted(chunk.changed) == [b"a", b"b"]
    assert machine.get(b"a") is None
    again = StateMachine(store.crash(unsynced_kept=1))
    assert (again.applied, again.state_digest) == (machine.applied, machine.state_digest)
    assert again.get(b"b") == Record(b"2", 2)
    assert StateMachine(MemoryStore()).applied.index == 0


def test_apply_is_independent_of_chunking() -> None:
    batches = [put(b"k", b"%d" % n, revision=n % 3, request=b"r%d" % (n % 4)) for n in range(12)]
    whole, pieces = StateMachine(MemoryStore()), StateMachine(MemoryStore())
    entries = entries_of(whole.applied, *batches, term=1)
    together = whole.apply(entries).outcomes
    apart = [pieces.apply([entry]).outcomes[0] for entry in entries]
    assert together == apart
    assert whole.state_digest == pieces.state_digest
    assert whole.get(b"k") == pieces.get(b"k")


def test_batch_is_atomic() -> None:
    machine = StateMachine(MemoryStore())
    batch = Batch(
        puts=(Put(b"a", b"1"),), deletes=(b"b",), preconditions=(Precondition(b"c", 0), Precondition(b"b", 9))
    )
    entries = entries_of(machine.applied, put(b"b", b"1"), batch, term=1)
    assert machine.apply(entries).outcomes == [[Applied(1)], [Conflicted(b"b")]]
    assert machine.get(b"a") is None
    assert machine.get(b"b") is not None


def test_conflicted_request_id_is_not_recorded() -> None:
    machine = StateMachine(MemoryStore())
    entries = entries_of(
        machine.applied, put(b"k", b"1", revision=5, request=b"r"), put(b"k", b"1", request=b"r"), term=1
    )
    assert machine.apply(entries).outcomes == [[Conflicted(b"k")], [Applied(2)]]


def test_request_id_expires_after_idempotency_window() -> None:
    store = MemoryStore()
    machine = StateMachine(store)
    first = entries_of(machine.applied, put(b"k", b"1", request=b"r"), term=1, time_ms=1000)
    machine.apply(first)
    edge = entries_of(first[-1], put(b"k", b"2", request=b"r"), term=1, time_ms=1000 + REQUEST_WINDOW_MS)
    assert machine.apply(edge).outcomes == [[Duplicate(b"response to r")]]
    assert machine.duplicate_of(b"r") == b"response to r"
    late = entries_of(edge[-1], put(b"k", b"3", request=b"r"), term=1, time_ms=1001 + REQUEST_WINDOW_MS)
    assert machine.apply(late).outcomes == [[Applied(3)]]
    # The old record's expiry index entry is removed; the renewed record stays.
    after = entries_of(late[-1], put(b"x", b"y"), term=1, time_ms=1001 + REQUEST_WINDOW_MS + PRUNING_INTERVAL_MS)
    machine.apply(after)
    assert machine.duplicate_of(b"r") == b"response to r"
    assert len(list(store.scan(b"t", b"u"))) == 1
    gone = entries_of(after[-1], put(b"x", b"z"), term=1, time_ms=2000 + 2 * REQUEST_WINDOW_MS)
    machine.apply(gone)
    assert list(store.scan(b"r", b"u")) == []


@pytest.mark.parametrize(("added", "pause_ms", "scans"), [(0, PRUNING_INTERVAL_MS, 100), (1, 1, 7), (40, 1, 100)])
def test_the_request_ids_of_a_burst_are_removed_in_steps_that_outpace_new_ones(
    added: int, pause_ms: int, scans: int
) -> None:
    store = CountingStore()
    machine = StateMachine(store)
    burst = [put(b"k", b"1", request=b"old-%d" % number) for number in range(200)]
    machine.apply(entries_of(machine.applied, *burst, term=1, time_ms=1000))
    remaining = [len(burst)]
    for step in range(100):
        writes = [put(b"k", b"2", request=b"new-%d-%d" % (step, number)) for number in range(added)]
        time_ms = 2 * REQUEST_WINDOW_MS + step * pause_ms
        machine.apply(entries_of(machine.applied, put(b"k", b"2"), *writes, term=1, time_ms=time_ms))
        remaining.append(len(list(MemoryStore.scan(store, b"rold", b"rolf"))))
    assert remaining[0] - remaining[1] == max(PRUNING_STEP, 2 * added)
    assert (remaining[-1], len(store.scanned_from)) == (0, scans)


def test_apply_does_not_rescan_expired_request_ids() -> None:
    store = CountingStore()
    machine = StateMachine(store)
    last = machine.applied
    for number in range(10):
        time_ms = 1000 + number * REQUEST_WINDOW_MS * 2
        entries = entries_of(last, put(b"k", b"1", request=b"%d" % number), term=1, time_ms=time_ms)
        machine.apply(entries)
        last = entries[-1]
    assert len(store.scanned_from) == 9
    assert store.scanned_from == sorted(set(store.scanned_from))


def test_expired_request_ids_are_removed_at_chunk_end() -> None:
    store = MemoryStore()
    machine = StateMachine(store)
    first = entries_of(machine.applied, put(b"k", b"1", request=b"a"), term=1, time_ms=1000)
    late = entries_of(first[-1], put(b"k", b"2", request=b"b"), term=1, time_ms=REQUEST_WINDOW_MS * 3)
    machine.apply([*first, *late])
    machine.apply(entries_of(late[-1], put(b"k", b"3"), term=1, time_ms=REQUEST_WINDOW_MS * 3 + PRUNING_INTERVAL_MS))
    assert len(list(store.scan(b"t", b"u"))) == 1


def test_idempotency_window_applies_within_chunk() -> None:
    machine = StateMachine(MemoryStore())
    first = entries_of(machine.applied, put(b"k", b"1", request=b"r"), term=1, time_ms=0)
    late = entries_of(first[-1], put(b"k", b"2", request=b"r"), term=1, time_ms=REQUEST_WINDOW_MS + 1)
    assert machine.apply([*first, *late]).outcomes == [[Applied(1)], [Applied(2)]]


def test_an_entry_that_does_not_decode_is_fatal_and_changes_nothing() -> None:
    machine = StateMachine(MemoryStore())
    for payload in (b"", b"\xc1", b"\x91\x01", b"\x91\x91\x01"):
        entry = follow(machine.applied, term=1, cluster_time_ms=0, kind=Kind.BATCHES, payload=payload)
        with pytest.raises(Fatal):
            machine.apply([entry])
    assert machine.applied.index == 0


def test_index_gap_is_fatal() -> None:
    machine = StateMachine(MemoryStore())
    entries = entries_of(machine.applied, put(b"a", b"1"), put(b"b", b"2"), term=1)
    with pytest.raises(Fatal):
        machine.apply(entries[1:])


def test_memberships_are_stored_with_data() -> None:
    store = MemoryStore()
    machine = StateMachine(store)
    payload = membership.encode(membership.initial(members("abc")))
    machine.apply([follow(machine.applied, term=0, cluster_time_ms=0, kind=Kind.MEMBERSHIP, payload=payload)])
    assert store.get(b"c") == payload


def test_a_header_that_does_not_decode_or_is_missing_is_corruption() -> None:
    for puts, deletes in (([(b"m", b"\xc1")], []), ([], [b"m"])):
        store = MemoryStore()
        machine = StateMachine(store)
        machine.apply(entries_of(machine.applied, put(b"a", b"1"), term=1))
        store.write(puts, deletes)  # type: ignore[arg-type]
        with pytest.raises(Corruption):
            StateMachine(store)


def test_unsupported_state_version_is_rejected_with_hint_and_unchanged() -> None:
    store = MemoryStore()
    store.write([(b"m", msgspec.msgpack.encode(AppliedMeta(format=1)))])
    before = list(store.scan(b"", b"\xff"))
    with pytest.raises(Corruption, match="written by another version, in format 1"):
        StateMachine(store)
    assert list(store.scan(b"", b"\xff")) == before


def test_paginated_scan_returns_exactly_all_records() -> None:
    machine = StateMachine(MemoryStore())
    batches = [put(b"s%d" % n, b"v", request=b"r%d" % n) for n in range(5)] + [put(b"l", b"x" * SCAN_BYTES_MAX)]
    machine.apply(entries_of(machine.applied, *batches, term=1))
    whole = machine.scan(b"", 100)
    assert [key for key, _ in whole] == [b"l"]  # stops at the byte limit
    assert [key for key, _ in machine.scan(b"l", 3)] == [b"s0", b"s1", b"s2"]
    assert machine.scan(b"s2", 3) == [(b"s3", Record(b"v", 4)), (b"s4", Record(b"v", 5))]
    assert machine.scan(b"s4", 3) == []


def test_replicated_records_keep_revisions_and_local_writes_exceed_them() -> None:
    machine = StateMachine(MemoryStore())
    changes = (Change(70, (Put(b"a", b"1"), Put(b"b", b"1"))), Change(90, (Put(b"a", b"2"),), (b"b",)))
    replicated = Batch(puts=(Put(b"own", b"x"),), replicated=Replicated(changes, revision=95))
    entries = entries_of(machine.applied, put(b"own", b"w"), replicated, put(b"a", b"3", revision=90), term=1)
    whole = machine.apply(entries)
    assert whole.outcomes == [[Applied(1)], [Applied(95)], [Applied(96)]]
    assert sorted(whole.changed) == [b"a", b"b", b"own"]
    assert (machine.get(b"a"), machine.get(b"b"), machine.get(b"own")) == (Record(b"3", 96), None, Record(b"x", 95))
    pieces = StateMachine(MemoryStore())
    assert [pieces.apply([entry]).outcomes[0] for entry in entries] == whole.outcomes
    assert pieces.state_digest == machine.state_digest
    assert StateMachine(machine.store).last_revision == 96


def test_replicated_request_id_is_deduplicated() -> None:
    machine = StateMachine(MemoryStore())
    change = Change(9, (Put(b"k", b"1"),), request=RequestRecord(b"r", b"done"))
    entries = entries_of(
        machine.applied, Batch(replicated=Replicated((change,), revision=9)), put(b"k", b"2", request=b"r"), term=1
    )
    assert machine.apply(entries).outcomes == [[Applied(9)], [Duplicate(b"done")]]


def test_replicated_restored_records_have_restore_revision() -> None:
    """Its restored records are stored with revision 0, whatever chunk brings them here."""
    machine = StateMachine(MemoryStore())
    copied = Batch(replicated=Replicated((Change(0, (Put(b"k", b"1"),)),), revision=80, restored_at=60))
    entries = entries_of(machine.applied, copied, put(b"k", b"2", revision=60), put(b"new", b"1", revision=0), term=1)
    assert machine.apply(entries).outcomes == [[Applied(80)], [Applied(81)], [Applied(82)]]
