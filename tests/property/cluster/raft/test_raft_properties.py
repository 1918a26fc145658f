"""Raft's codecs and state machines, each against a minimal reference model."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.node.memory_store import MemoryStore
from support.pytest_plugins.examples import examples
from support.virtual.raft_machine import entries_of, members, noop, put

from holdfast.cluster.raft import membership, messages
from holdfast.cluster.raft.append_entries import accept
from holdfast.cluster.raft.entries import Entry, Position
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.messages import Append, MalformedMessage
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.proto.errors import Diverged
from holdfast.storage.batch import Batch, Precondition, Put, RequestRecord

INITIAL = membership.initial(members("abc"))


@settings(deadline=None, max_examples=examples(300))
@given(st.binary(max_size=200))
def test_arbitrary_bytes_decode_or_are_malformed(payload: bytes) -> None:
    try:
        message = messages.decode(payload)
    except MalformedMessage:
        return
    assert messages.decode(messages.encode(message)) == message


@settings(deadline=None, max_examples=examples(200))
@given(st.data())
def test_corrupt_byte_in_append_entries_is_detected_or_harmless(data: st.DataObject) -> None:
    """A corrupted message that still decodes never appends an entry that the leader lacks."""
    journal = Journal(MemoryStore(), initial=INITIAL)
    first = journal.last
    entries = entries_of(first, put(b"k", b"v"), put(b"l", b"w"), term=1)
    append = Append(
        term=1,
        prev_index=1,
        prev_term=0,
        prev_digest=first.digest,
        commit=0,
        round=1,
        trim=0,
        quorum_age_ms=0,
        entries=entries,
    )
    wire = bytearray(messages.encode(append))
    wire[data.draw(st.integers(0, len(wire) - 1))] ^= data.draw(st.integers(1, 255))
    try:
        message = messages.decode(bytes(wire))
        if isinstance(message, Append):
            accept(journal, 0, message)
    except MalformedMessage, Diverged:
        return
    for index in range(2, journal.last_index + 1):
        assert journal.entry(index) == entries[index - 2]


KEYS = st.sampled_from([b"a", b"b", b"c"])
BATCH = st.builds(
    Batch,
    puts=st.lists(st.builds(Put, KEYS, st.binary(max_size=3)), max_size=2, unique_by=lambda p: p.key).map(tuple),
    preconditions=st.lists(st.builds(Precondition, KEYS, st.integers(0, 6)), max_size=2).map(tuple),
    request=st.none() | st.builds(RequestRecord, st.sampled_from([b"r", b"s"]), st.binary(max_size=2)),
)


@settings(deadline=None, max_examples=examples(200))
@given(st.lists(BATCH, min_size=1, max_size=12), st.lists(st.integers(1, 4), min_size=12, max_size=12))
def test_the_outcomes_do_not_depend_on_chunks_or_crashes(batches: list[Batch], cuts: list[int]) -> None:
    whole = StateMachine(MemoryStore())
    entries = entries_of(whole.applied, *batches, term=1)
    expected = whole.apply(entries)
    store = MemoryStore()
    for cut in cuts:
        machine = StateMachine(store)
        rest = entries[machine.applied.index :]
        if rest:
            at = machine.applied.index
            assert machine.apply(rest[:cut]).outcomes == expected.outcomes[at : at + cut]
            store = store.crash(unsynced_kept=store.unsynced_writes if cut % 2 else 0)
    machine = StateMachine(store)
    if rest := entries[machine.applied.index :]:
        machine.apply(rest)
    assert machine.state_digest == whole.state_digest
    assert [machine.get(key) for key in (b"a", b"b", b"c")] == [whole.get(key) for key in (b"a", b"b", b"c")]


STEP = st.tuples(
    st.sampled_from(["append", "truncate", "compact", "sync", "begin", "end", "crash", "term", "unload"]),
    st.integers(0, 9),
)


@settings(deadline=None, max_examples=examples(200))
@given(st.lists(STEP, max_size=40))
def test_journal_matches_list_model_and_crash_keeps_synced_entries(steps: list[tuple[str, int]]) -> None:
    store = MemoryStore()
    journal = Journal(store, initial=INITIAL)
    model: list[Entry | Position] = [Position(), journal.entry(1)]
    term, job = 0, None
    durable: tuple[list[Entry | Position], int] = (list(model), 0)
    in_flight = durable
    for step, number in steps:
        base, last = model[0].index, model[-1].index
        if step == "append":
            (entry,) = entries_of(model[-1], put(b"k", bytes(number)), term=term)
            entry = entry if number else noop(model[-1], term=term)
            journal.append(entry)
            model.append(entry)
        elif step == "truncate" and last > base:
            at = base + 1 + number % (last - base)
            journal.truncate(at)
            del model[at - base :]
        elif step == "compact" and journal.synced > base:
            to = base + 1 + number % (journal.synced - base)
            journal.compact(to)
            trimmed = model[to - base]
            model = [
                Position(trimmed.index, trimmed.term, trimmed.cluster_time_ms, trimmed.digest),
                *model[to - base + 1 :],
            ]
        elif step == "unload":
            journal.unload(last, retained_bytes=5 * number)
        elif step == "term":
            term += 1
            journal.setCurrentTerm(term, None)
        elif step == "begin" and job is None:
            job, in_flight = journal.begin_sync(), (list(model), term)
        elif step in ("end", "sync") and job is not None:
            job()
            journal.end_sync()
            job, durable = None, in_flight
        elif step == "sync":
            journal.sync()
            durable = (list(model), term)
        elif step == "crash":
            store = store.crash()
            journal, job = Journal(store, initial=INITIAL), None
            model, term = list(durable[0]), max(durable[1], durable[0][-1].term)
        assert journal.base == model[0]
        assert [journal.entry(index) for index in range(journal.base.index + 1, journal.last_index + 1)] == model[1:]
        assert journal.synced <= journal.last_index


@pytest.mark.parametrize("kind", ["short", "equal", "conflicting"])
def test_append_makes_follower_log_match_leader(kind: str) -> None:
    leader = Journal(MemoryStore(), initial=INITIAL)
    for entry in entries_of(leader.last, *[put(b"k%d" % n, b"v") for n in range(5)], term=3):
        leader.append(entry)
    follower = Journal(MemoryStore(), initial=INITIAL)
    if kind == "equal":
        for index in range(2, 7):
            follower.append(leader.entry(index))
    elif kind == "conflicting":
        for entry in entries_of(follower.last, *[put(b"x%d" % n, b"v") for n in range(9)], term=2):
            follower.append(entry)
    next_index = leader.last_index + 1
    for _ in range(10):
        previous = leader.at(next_index - 1)
        assert previous is not None
        entries = leader.between(next_index, count=9, bytes_max=10_000)
        append = Append(
            term=3,
            prev_index=previous.index,
            prev_term=previous.term,
            prev_digest=previous.digest,
            commit=0,
            round=1,
            trim=0,
            quorum_age_ms=0,
            entries=entries,
        )
        verdict = accept(follower, 0, append)
        if verdict.accepted:
            break
        assert verdict.index < next_index, "every rejection makes progress"
        next_index = verdict.index
    assert follower.last == leader.last
