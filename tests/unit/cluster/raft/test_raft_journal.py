"""The Raft journal: durability after power loss, validation at load, and one write per sync."""

from collections.abc import Sequence

import msgspec
import pytest
from support.node.memory_store import MemoryStore
from support.virtual.raft_machine import SingleMachine, entries_of, members, noop, put

from holdfast.cluster.raft import membership
from holdfast.cluster.raft.entries import Entry, Position, encode_entry
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.timing import Limits
from holdfast.proto.errors import Corruption

INITIAL = membership.initial(members("abc"))


class CountingStore(MemoryStore):
    """Counts its writes."""

    writes = 0

    def write(self, puts: Sequence[tuple[bytes, bytes]], deletes: Sequence[bytes] = ()) -> None:
        self.writes += 1
        super().write(puts, deletes)


def filled(store: MemoryStore, count: int) -> Journal:
    journal = Journal(store, initial=INITIAL)
    for entry in entries_of(journal.last, *[put(b"k%d" % n, b"v") for n in range(count)], term=2):
        journal.append(entry)
    journal.setCurrentTerm(2, "b")
    journal.sync()
    return journal


def key(index: int) -> bytes:
    return b"l" + index.to_bytes(8, "big")


def test_new_log_has_initial_members_or_is_empty_before_join() -> None:
    journal = Journal(MemoryStore(), initial=INITIAL)
    assert (journal.last_index, journal.synced, journal.configurations.voters) == (1, 1, ("a", "b", "c"))
    empty = Journal(MemoryStore(), initial=None)
    assert (empty.last_index, empty.last, empty.configurations.voters) == (0, Position(), ())
    assert Journal(MemoryStore(), initial=Configuration()).last_index == 0


def test_initial_members_apply_only_at_first_start() -> None:
    store = MemoryStore()
    Journal(store, initial=INITIAL)
    again = Journal(store.crash(), initial=membership.initial(members("xyz")))
    assert again.configurations.voters == ("a", "b", "c")


def test_entries_term_and_vote_are_durable_only_after_sync() -> None:
    store = MemoryStore()
    journal = filled(store, 3)
    journal.append(noop(journal.last, term=3))
    journal.setCurrentTerm(3, "c")
    assert (journal.synced, journal.is_vote_durable, journal.dirty) == (4, False, True)
    job = journal.begin_sync()
    lost = Journal(store.crash(), initial=INITIAL)
    assert (lost.last_index, lost.getCurrentTerm(), lost.getVotedForNodeId()) == (4, 2, "b")
    store = MemoryStore()
    journal = filled(store, 3)
    journal.append(noop(journal.last, term=3))
    journal.setCurrentTerm(3, "c")
    job = journal.begin_sync()
    assert not journal.is_vote_durable
    job()
    journal.end_sync()
    assert (journal.synced, journal.is_vote_durable, journal.dirty) == (5, True, False)
    kept = Journal(store.crash(), initial=INITIAL)
    assert (kept.last_index, kept.getCurrentTerm(), kept.getVotedForNodeId()) == (5, 3, "c")


def test_truncate_append_term_vote_and_trim_are_one_write() -> None:
    store = CountingStore()
    journal = filled(store, 6)
    before = store.writes
    journal.compact(3)
    journal.truncate(6)
    journal.append(noop(journal.last, term=3))
    journal.setCurrentTerm(3, "a")
    journal.sync()
    assert store.writes == before + 1
    again = Journal(store.crash(), initial=INITIAL)
    assert (again.base.index, again.last_index, again.last.term) == (3, 6, 3)
    assert again.configurations.voters == ("a", "b", "c")
    assert again.configurations.index == 1
    assert again.base == journal.base


def test_truncation_during_sync_lowers_durable_index() -> None:
    journal = filled(MemoryStore(), 3)
    for entry in entries_of(journal.last, put(b"x", b"1"), put(b"y", b"1"), term=2):
        journal.append(entry)
    job = journal.begin_sync()
    journal.truncate(5)
    journal.append(noop(journal.last, term=3))
    job()
    journal.end_sync()
    assert (journal.last_index, journal.synced) == (5, 4)


@pytest.mark.parametrize("victim", [1, 3, 5])
def test_log_gap_raises_corruption(victim: int) -> None:
    store = MemoryStore()
    filled(store, 4)
    store.write([], [key(victim)])
    with pytest.raises(Corruption):
        Journal(store, initial=INITIAL)


def test_altered_entry_is_corruption() -> None:
    for change in ("payload", "digest", "garbage", "beyond"):
        store = MemoryStore()
        journal = filled(store, 4)
        entry = journal.entry(3)
        forged = msgspec.structs.replace(entry, digest=journal.entry(2).digest)
        store.write(
            {
                "payload": [(key(3), encode_entry(msgspec.structs.replace(entry, payload=b"another")))],
                "digest": [(key(3), encode_entry(forged))],
                "garbage": [(key(3), b"\xc1")],
                "beyond": [(key(6), encode_entry(noop(journal.last, term=2)))],
            }[change]
        )
        with pytest.raises(Corruption):
            Journal(store, initial=INITIAL)


def test_a_header_that_does_not_decode_or_is_missing_is_corruption() -> None:
    vote_is_not_utf8 = b"\x95\x01\x05\xa1\x80\xc0\xc0"
    damages = ([(b"m", b"\xc1")], []), ([(b"m", vote_is_not_utf8)], []), ([(b"c", b"\xc1")], []), ([], [b"m"])
    for puts, deletes in damages:
        store = MemoryStore()
        filled(store, 2)
        store.write(puts, deletes)  # type: ignore[arg-type]
        with pytest.raises(Corruption):
            Journal(store, initial=INITIAL)


def test_pysyncobj_log_view_starts_at_base_entry() -> None:
    journal = filled(MemoryStore(), 2)
    assert len(journal) == 4
    assert journal[0] == (b"\x01", 0, 0)
    assert journal[-1][1:] == (3, 2)
    assert journal[1][0][:1] == b"\x02"
    journal.add(b"\x01", 4, 5)
    assert (journal.last_index, journal.last.term) == (4, 5)
    journal.deleteEntriesFrom(4)
    assert journal.last_index == 3
    journal.deleteEntriesTo(2)
    assert journal.base.index == 2
    with pytest.raises(AssertionError):
        journal.clear()


def test_entry_reads_are_limited_by_count_and_bytes() -> None:
    journal = filled(MemoryStore(), 5)
    size = len(journal.entry(2).payload)
    assert [entry.index for entry in journal.between(2, count=3, bytes_max=10_000)] == [2, 3, 4]
    assert [entry.index for entry in journal.between(2, count=9, bytes_max=2 * size)] == [2, 3]
    assert [entry.index for entry in journal.between(6, count=9, bytes_max=0)] == [6]
    assert journal.between(7, count=9, bytes_max=0) == ()
    assert journal.at(7) is None
    assert journal.at(0) == Position()


def test_old_payloads_are_evicted_and_read_from_disk() -> None:
    node = SingleMachine("a", limits=Limits(log_memory_bytes=1000))
    node.tick()
    for number in range(40):
        node.propose(put(b"k", bytes(180), request=b"%d" % number))
    node.tick()
    log = node.machine.log
    held = [log.at(index) for index in range(2, log.last_index + 1)]
    assert 0 < sum(len(entry.payload) for entry in held if isinstance(entry, Entry)) <= 1000
    loaded = Journal(node.journal_store, initial=None).between(1, count=99, bytes_max=1 << 20)
    assert len(loaded) > 40
    assert log.between(1, count=99, bytes_max=1 << 20) == loaded


def test_entries_are_not_unloaded_before_they_are_durable() -> None:
    journal = filled(MemoryStore(), 3)
    (entry,) = entries_of(journal.last, put(b"k", b"v"), term=2)
    journal.append(entry)
    journal.unload(entry.index, retained_bytes=0)
    assert journal.entry(entry.index) == entry


@pytest.mark.parametrize("damage", ["removed", "malformed", "altered", "replaced"])
def test_damaged_unloaded_entry_is_corruption(damage: str) -> None:
    store = MemoryStore()
    journal = filled(store, 3)
    stored = {
        "malformed": b"\xc1",
        "altered": encode_entry(msgspec.structs.replace(journal.entry(3), payload=b"other")),
        "replaced": encode_entry(noop(journal.entry(2), term=2)),
    }
    journal.unload(4, retained_bytes=0)
    if damage == "removed":
        store.write([], [key(3)])
    else:
        store.write([(key(3), stored[damage])])
    with pytest.raises(Corruption, match="log entry 3"):
        journal.between(2, count=3, bytes_max=1000)
