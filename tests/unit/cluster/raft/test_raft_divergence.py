"""Divergence detection: digest comparison, stopping diverged nodes, and scrubbing."""

import pytest
from support.node.memory_store import MemoryStore
from support.virtual.raft_machine import SingleMachine, entries_of, put, raises

from holdfast.cluster.raft.divergence import SAMPLES_KEPT, Comparison, FollowerComparison, StateMark
from holdfast.cluster.raft.messages import Append, AppendReply
from holdfast.cluster.raft.scrub import STEP_BYTES, Scrub
from holdfast.cluster.raft.state_machine import DATA, DIGESTS_KEPT, StateMachine
from holdfast.cluster.raft.timing import Timing
from holdfast.proto.errors import Corruption, Diverged
from holdfast.storage.batch import Batch

RIGHT, WRONG = b"r" * 16, b"w" * 16


def mark(index: int, digest: bytes = RIGHT) -> StateMark:
    return StateMark(index, digest)


def test_majority_digest_is_agreed() -> None:
    comparison = Comparison("a")
    comparison.take(mark(5), "abc")
    assert comparison.agreed == StateMark()
    assert not comparison.reported("b", mark(5), "abc")
    assert comparison.agreed == mark(5)


def test_leader_stops_when_majority_digest_differs() -> None:
    comparison = Comparison("a")
    comparison.take(mark(5, WRONG), "abc")
    assert comparison.reported("b", mark(5), "abc")
    error = raises(lambda: comparison.reported("c", mark(5), "abc"))
    assert isinstance(error, Diverged)
    assert "remove-peer" in error.message
    assert comparison.agreed == StateMark(), "it tells nobody that its state is right"


def test_tied_digests_decide_nothing() -> None:
    comparison = Comparison("a")
    comparison.take(mark(5), "abc")
    assert comparison.reported("b", mark(5, WRONG), "abc")
    assert comparison.agreed == StateMark()
    assert comparison.differing("abc") == ["b"]
    comparison.reported("c", mark(5), "abc")
    assert comparison.agreed == mark(5)


def test_non_voter_is_compared_but_not_counted() -> None:
    comparison = Comparison("a")
    comparison.take(mark(5, WRONG), "ab")
    comparison.reported("x", mark(5), "ab")
    comparison.reported("y", mark(5), "ab")
    assert comparison.agreed == StateMark()


def test_late_reports_and_other_indexes_are_handled() -> None:
    comparison = Comparison("a")
    for index in range(1, SAMPLES_KEPT + 2):
        comparison.take(mark(index), "abc")
    assert not comparison.reported("b", mark(1, WRONG), "abc"), "too old to be remembered"
    assert not comparison.reported("b", mark(99, WRONG), "abc"), "never asked for"
    comparison.reported("b", mark(2), "abc")
    assert comparison.agreed == mark(2)
    comparison.reported("c", mark(7), "abc")
    comparison.reported("c", mark(3), "abc")
    assert comparison.agreed == mark(7), "what is agreed does not go back"


def test_follower_reports_latest_applied_digest_sample() -> None:
    reporting = FollowerComparison()
    assert reporting.due(100) == 0
    for index in (5, 9, 12):
        reporting.received(mark(index), StateMark())
    assert [reporting.due(applied) for applied in (4, 5, 11, 12)] == [0, 5, 9, 12]


def test_member_with_divergent_digest_stops() -> None:
    reporting = FollowerComparison()
    reporting.received(mark(5), mark(5))
    reporting.compare(mark(4, WRONG))
    reporting.compare(mark(5))
    assert reporting.compared_index == 5
    reporting.received(mark(6), mark(6))
    assert isinstance(raises(lambda: reporting.compare(mark(6, WRONG))), Diverged)


# In the machine


def test_follower_reports_digest_and_stops_only_if_majority_differs() -> None:
    node = SingleMachine()
    first = node.machine.log.entry(1)
    entries = entries_of(first, put(b"k", b"v"), term=1)

    def heartbeat(sample: StateMark, agreed: StateMark) -> None:
        last = entries[-1]
        node.hear(
            "b",
            Append(
                term=1,
                prev_index=last.index,
                prev_term=1,
                prev_digest=last.digest,
                commit=last.index,
                round=2,
                trim=0,
                quorum_age_ms=0,
                sample=sample,
                agreed=agreed,
            ),
        )

    node.append(entries, previous=first, term=1, commit=2)
    own = node.machine.machine.state_digest
    node.take(AppendReply)
    heartbeat(mark(2, WRONG), StateMark())
    assert node.only(AppendReply, "b").state == mark(2, own), "the leader alone does not decide"
    heartbeat(mark(2, own), mark(2, own))
    heartbeat(mark(2), mark(1))
    error = raises(
        lambda: (
            heartbeat(mark(2), mark(3, WRONG))
            or node.append(entries_of(entries[-1], put(b"k", b"w"), term=1), previous=entries[-1], term=1, commit=3)
        )
    )
    assert isinstance(error, Diverged), "what is agreed waits until this node has come so far"


def test_diverged_node_does_not_restart_with_same_data() -> None:
    node = SingleMachine(auto_sync=False)
    node.machine.machine._store.write([(DATA + b"added", bytes(8) + b"never written")])
    assert isinstance(raises(lambda: node.advance(0.1)), Corruption)
    disk = node.journal_store.crash(unsynced_kept=0)
    refused = raises(lambda: SingleMachine(journal_store=disk))
    assert isinstance(refused, Diverged)
    assert "remove-peer" in refused.message


def test_node_restarts_after_stop_without_divergence() -> None:
    node = SingleMachine()
    first = node.machine.log.entry(1)
    node.append(entries_of(first, put(b"k", b"v"), term=1), previous=first, term=1, commit=2)
    other = entries_of(first, put(b"k", b"w"), term=2)
    assert isinstance(raises(lambda: node.append(other, previous=first, term=2)), Diverged)
    SingleMachine(journal_store=node.journal_store.crash(unsynced_kept=0), state_store=node.state_store)


def go_on(node: SingleMachine, seconds: float = 1.1) -> Append:
    """Advance the leader with b, and return its latest message to b."""
    for _ in range(int(seconds / 0.1)):
        node.advance(0.1)
        node.acknowledge("b")
    node.advance(0.05)
    return node.take(Append, "b")[-1]


def test_leader_samples_and_publishes_agreed_digest() -> None:
    node = SingleMachine()
    node.lead()
    node.propose(put(b"k", b"v"))
    node.acknowledge("b")
    latest = go_on(node)
    sample, stamp = latest.sample, latest.round
    assert sample == mark(node.machine.applied, node.machine.machine.state_digest)
    last = node.machine.log.last_index
    node.hear(
        "b",
        AppendReply(
            term=node.machine.term, accepted=True, index=last, rejected=0, round=stamp, eligible=True, state=sample
        ),
    )
    node.advance(0.05)
    assert node.take(Append, "c")[-1].agreed == sample
    contrary = mark(sample.index, WRONG)
    node.hear(
        "c",
        AppendReply(
            term=node.machine.term, accepted=True, index=last, rejected=0, round=stamp, eligible=True, state=contrary
        ),
    )
    go_on(node)
    assert node.machine.leadership is not None, "one follower's other state stops that follower, not the leader"


def test_leader_stops_when_both_followers_have_different_digest() -> None:
    node = SingleMachine()
    node.lead()
    latest = go_on(node)
    last = node.machine.log.last_index
    contrary = mark(latest.sample.index, WRONG)
    reply = AppendReply(
        term=node.machine.term, accepted=True, index=last, rejected=0, round=latest.round, eligible=True, state=contrary
    )
    node.hear("b", reply)
    assert isinstance(raises(lambda: node.hear("c", reply)), Diverged)


# The digest of a state


def test_incremental_digest_matches_records() -> None:
    store = MemoryStore()
    machine = StateMachine(store)
    batches = [put(b"a", b"1"), put(b"b", b"2"), Batch(deletes=(b"a", b"x")), put(b"b", b"3", revision=1)]
    machine.apply(entries_of(machine.applied, *batches, term=1))
    read = Scrub(machine, Timing(), 0.0)
    read.step(0.0)
    assert read.scrubbed_index == 4
    again = StateMachine(MemoryStore())
    again.apply(entries_of(again.applied, *batches[:2], term=1))
    assert again.content != machine.content


def test_recent_digests_are_retained() -> None:
    machine = StateMachine(MemoryStore())
    entries = entries_of(machine.applied, *[Batch()] * (DIGESTS_KEPT + 10), term=1)
    machine.apply(entries)
    assert machine.digest_at(DIGESTS_KEPT + 10) == machine.state_digest
    assert machine.digest_at(11) is not None
    assert machine.digest_at(10) is None


# Scrubbing


def filled(count: int, size: int = 100) -> tuple[MemoryStore, StateMachine]:
    store = MemoryStore()
    machine = StateMachine(store)
    machine.apply(entries_of(machine.applied, *[put(b"k%04d" % n, bytes(size)) for n in range(count)], term=1))
    return store, machine


@pytest.mark.parametrize("damage", ["altered", "lost", "added", "moved"])
def test_scrub_detects_record_altered_on_disk(damage: str) -> None:
    store, machine = filled(40)
    stored = store.get(DATA + b"k0007")
    assert stored is not None
    if damage == "altered":
        store.write([(DATA + b"k0007", stored[:-1] + b"\x01")])
    elif damage == "lost":
        store.write([], [DATA + b"k0007"])
    elif damage == "added":
        store.write([(DATA + b"k9999", stored)])
    else:
        other = store.get(DATA + b"k0008")
        assert other is not None
        store.write([(DATA + b"k0007", other), (DATA + b"k0008", stored)])
    with pytest.raises(Corruption, match="were altered"):
        Scrub(machine, Timing(), 0.0).step(0.0)


def test_scrub_is_incremental_and_rate_limited_during_writes() -> None:
    _, machine = filled(2000)
    scrub = Scrub(machine, Timing(scrub_bytes_per_s=STEP_BYTES), 0.0)
    now_s, steps = 0.0, 0
    while not scrub.scrubbed_index:
        before = scrub._budget_bytes
        scrub.step(now_s)
        steps += scrub._budget_bytes < before
        machine.apply(entries_of(machine.applied, put(b"k0001", b"new"), term=1))
        now_s += 0.1
    assert scrub.scrubbed_index == 2000, "the state of one moment is read"
    read_bytes = 2000 * (5 + 108 + 256)
    assert steps == read_bytes // STEP_BYTES
    assert now_s > read_bytes / STEP_BYTES - 2


def test_scrub_runs_periodically_or_on_suspicion() -> None:
    store, machine = filled(3)
    scrub = Scrub(machine, Timing(), 0.0)
    scrub.step(0.0)
    store.write([(DATA + b"k0001", b"altered-record")])
    scrub.step(80_000.0)
    scrub.expedite(80_000.0)
    with pytest.raises(Corruption):
        scrub.step(80_001.0)
    later = Scrub(machine, Timing(), 0.0)
    later._due_s = 100.0
    later.step(99.0)
    with pytest.raises(Corruption):
        later.step(100.0)


def test_abandoned_scrub_restarts() -> None:
    _, machine = filled(2000)
    scrub = Scrub(machine, Timing(), 0.0)
    scrub.step(0.0)
    store, _ = filled(3)
    scrub.abandon()
    machine.adopt(store)
    scrub.step(10.0)
    assert scrub.scrubbed_index == 3
