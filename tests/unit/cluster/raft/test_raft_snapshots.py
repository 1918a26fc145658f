"""Raft snapshots on a single node: receiving, installing and sending."""

import hashlib
from dataclasses import replace

import pytest
from support.node.memory_home import MemoryHome, MemoryReception
from support.node.memory_store import MemoryStore
from support.virtual.raft_machine import SingleMachine, entries_of, member, noop, put, raises

from holdfast.cluster.raft import snapshot_receiver
from holdfast.cluster.raft.entries import Position, position
from holdfast.cluster.raft.journal import Journal, Restart
from holdfast.cluster.raft.messages import (
    Append,
    AppendReply,
    MalformedMessage,
    SnapshotChunk,
    SnapshotOffer,
    SnapshotProgress,
)
from holdfast.cluster.raft.snapshot_sender import chunk_checksum
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.raft.timing import Limits
from holdfast.proto.errors import Corruption, Diverged, HoldfastError, NoSpace, StorageFailed
from holdfast.storage.home import StateCopy, digest_of_names

ID = b"i" * 16


class Leader:
    """The state and log of a leader "b" that is far ahead of the node under test, and its snapshot."""

    def __init__(self, node: SingleMachine, *, entries: int = 10, term: int = 3) -> None:
        self.node = node
        self.term = term
        self.home = MemoryHome()
        machine = StateMachine(self.home.store)
        first = Journal(MemoryStore(), initial=node.machine.log.configurations.current).entry(1)
        self.log = [first, noop(first, term=term)]
        for n in range(entries):
            self.log += entries_of(self.log[-1], put(b"k%d" % n, b"v"), term=term)
        machine.apply(self.log)
        self.at = position(self.log[-1])
        self.state_digest = machine.state_digest
        self.copy: StateCopy = self.home.copy()
        self.size = sum(size for _, size in self.copy.files)

    def offer(self, *, attempt: int = 1, at: Position | None = None, identity: bytes = ID) -> None:
        members = self.node.machine.log.configurations.at(1)
        offer = SnapshotOffer(
            term=self.term,
            id=identity,
            attempt=attempt,
            at=at or self.at,
            members=members,
            files=self.copy.files,
            state_digest=self.state_digest,
        )
        self.node.hear("b", offer)

    def digest(self) -> bytes:
        state = digest_of_names(self.copy.files)
        state.update(self.copy.read(0, self.size))
        return state.digest()

    def chunk(self, offset: int, size: int, *, digest: bytes | None = None) -> SnapshotChunk:
        data = self.copy.read(offset, size)
        last = offset + len(data) == self.size
        end = (self.digest() if digest is None else digest) if last else b""
        return SnapshotChunk(
            term=self.term, id=ID, offset=offset, data=data, check=chunk_checksum(offset, data), digest=end
        )

    def send(self, offset: int = 0, until: int | None = None, *, digest: bytes | None = None) -> None:
        for at in range(offset, self.size if until is None else until, 100):
            self.node.hear("b", self.chunk(at, 100, digest=digest))


def test_snapshot_replaces_state_and_log() -> None:
    node = SingleMachine()
    leader = Leader(node)
    leader.offer()
    assert node.only(SnapshotProgress, "b").have == 0
    leader.send()
    assert node.take(SnapshotProgress, "b")[-1].have == leader.size
    machine = node.machine
    assert machine.applied == machine.commit == leader.at.index
    assert (machine.log.base, machine.log.last) == (leader.at, leader.at)
    assert machine.log.synced == leader.at.index
    assert machine.log.announced is None
    assert machine.machine.get(b"k9") is not None
    assert machine.term == leader.term
    leader.log += entries_of(leader.log[-1], put(b"next", b"v"), term=3)
    node.append(leader.log[-1:], previous=leader.log[-2], term=3, commit=leader.at.index + 1)
    assert node.take(AppendReply, "b")[-1].accepted
    assert machine.machine.get(b"next") is not None
    again = node.restarted()
    assert again.machine.log.base == leader.at
    assert again.machine.machine.applied.index >= leader.at.index
    assert again.machine.log.last_index == leader.at.index + 1


def verifying(monkeypatch: pytest.MonkeyPatch) -> tuple[SingleMachine, Leader]:
    """A node that has received a snapshot and has read the first of its records."""
    monkeypatch.setattr(snapshot_receiver, "SLICE_BYTES", 1)
    node = SingleMachine(auto_sync=False)
    leader = Leader(node)
    leader.offer()
    for at in range(0, leader.size, 100):
        node.hear("b", leader.chunk(at, 100))
        node.sync()
    node.sync()
    return node, leader


def test_the_log_is_synced_while_a_snapshot_is_verified(monkeypatch: pytest.MonkeyPatch) -> None:
    node, leader = verifying(monkeypatch)
    first = node.machine.log.entry(1)
    node.append([noop(first, term=4)], previous=first, term=4, sender="c")
    node.sync()
    node.tick()
    node.sync()
    assert node.take(AppendReply, "c")[-1].accepted
    assert node.home.installs == 0, "an answer does not wait until all records are read"
    for _ in range(30):
        node.sync()
        node.tick()
    assert node.home.installs == 1
    assert node.machine.applied == leader.at.index


def test_a_snapshot_that_is_dropped_while_it_is_verified_is_closed_first(monkeypatch: pytest.MonkeyPatch) -> None:
    node, leader = verifying(monkeypatch)
    current = node.machine._receiver._current
    assert current is not None
    assert current.verification is not None
    assert current.verification.gi_frame is not None, "it is under way"
    leader.offer(identity=b"j" * 16)
    node.sync()
    assert current.verification.gi_frame is None
    node.sync()
    assert node.home.installs == 0


def test_snapshot_of_an_earlier_term_is_rejected_with_the_term() -> None:
    node = SingleMachine()
    node.hear(
        "c",
        SnapshotOffer(
            term=9,
            id=ID,
            attempt=1,
            at=Position(5, 4, 0, bytes(16)),
            members=node.machine.log.configurations.at(1),
            files=(),
            state_digest=bytes(16),
        ),
    )
    node.take(SnapshotProgress)
    leader = Leader(node)
    leader.offer()
    assert node.only(SnapshotProgress, "b").term == 9
    node.hear("b", leader.chunk(0, 100))
    assert node.only(SnapshotProgress, "b").term == 9


def test_older_snapshot_is_not_installed() -> None:
    node = SingleMachine()
    leader = Leader(node)
    node.append(leader.log[1:], previous=leader.log[0], term=3, commit=leader.at.index)
    assert node.machine.applied == leader.at.index
    leader.offer(at=position(leader.log[4]))
    leader.offer()
    assert not node.take(SnapshotProgress, "b")
    leader.send()
    assert node.home.installs == 0
    assert node.machine.commit == leader.at.index
    # Nor when the log has been trimmed, so that it cannot be compared any more.
    node.machine.machine.sync()
    node.machine.log.compact(leader.at.index)
    leader.offer(at=position(leader.log[4]))
    assert not node.take(SnapshotProgress, "b")


def test_snapshot_covered_by_log_only_advances_commit_index() -> None:
    node = SingleMachine()
    leader = Leader(node)
    node.append(leader.log[1:], previous=leader.log[0], term=3, commit=0)
    leader.offer()
    assert node.machine.applied == leader.at.index
    assert node.home.installs == 0


def test_snapshot_does_not_commit_unmatched_log_tail() -> None:
    """The log is as long as the snapshot, but comes from another leader."""
    node = SingleMachine()
    leader = Leader(node)
    other = [leader.log[0], noop(leader.log[0], term=2)]
    for n in range(20):
        other += entries_of(other[-1], put(b"other%d" % n, b"v"), term=2)
    node.append(other[1:], previous=other[0], term=2, commit=0, sender="c")
    leader.offer()
    leader.send(until=leader.size - 100)
    assert node.machine.commit == 0 or node.machine.commit < 2
    leader.send(offset=(leader.size - 1) // 100 * 100)
    for at in range(0, leader.size, 100):
        node.hear("b", leader.chunk(at, 100))
    assert node.machine.log.last == leader.at, "the tail of the other leader is gone"
    assert node.machine.machine.get(b"other1") is None


def test_same_position_with_another_digest_is_divergence() -> None:
    node = SingleMachine()
    leader = Leader(node)
    node.append(leader.log[1:], previous=leader.log[0], term=3, commit=0)
    wrong = Position(leader.at.index, leader.at.term, leader.at.cluster_time_ms, bytes(16))
    assert isinstance(raises(lambda: leader.offer(at=wrong)), Diverged)


def test_node_with_failed_disk_stops_acknowledging_chunks() -> None:
    """The worker reports both together when a hung disk recovers."""
    node = SingleMachine(auto_sync=False)
    leader = Leader(node)
    leader.offer()
    node.hear("b", leader.chunk(0, 100))
    node.take(SnapshotProgress)
    node.journal_store.fail_next_sync = True
    (sync, on_synced), (write, on_written) = node.jobs
    with pytest.raises(StorageFailed) as failure:
        sync()
    write()
    on_synced(failure.value)
    on_written(None)
    assert node.take(SnapshotProgress) == []


def test_corrupt_chunk_only_closes_session() -> None:
    node = SingleMachine()
    leader = Leader(node)
    leader.offer()
    good = leader.chunk(0, 100)
    for damaged in (
        SnapshotChunk(term=3, id=ID, offset=0, data=b"x" + good.data[1:], check=good.check),
        SnapshotChunk(term=3, id=ID, offset=0, data=good.data, check=good.check, digest=bytes(32)),
        SnapshotChunk(term=3, id=ID, offset=0, data=b"", check=chunk_checksum(0, b"")),
        SnapshotChunk(
            term=3, id=ID, offset=0, data=bytes(leader.size + 1), check=chunk_checksum(0, bytes(leader.size + 1))
        ),
    ):
        with pytest.raises(MalformedMessage):
            node.hear("b", damaged)
    leader.send()
    assert node.home.installs == 1


def test_digest_mismatch_aborts_install_and_next_offer_restarts() -> None:
    node = SingleMachine()
    leader = Leader(node)
    leader.offer()
    leader.send(digest=hashlib.sha256(b"another").digest())
    assert node.home.installs == 0
    node.take(SnapshotProgress)
    leader.offer(attempt=2)
    assert node.only(SnapshotProgress, "b") == SnapshotProgress(term=3, id=ID, attempt=2, have=0)
    leader.send()
    assert node.home.installs == 1


@pytest.mark.parametrize("kind", [NoSpace, StorageFailed])
@pytest.mark.parametrize("step", ["write", "finish"])
def test_snapshot_write_failure_is_not_fatal_and_is_retried(
    monkeypatch: pytest.MonkeyPatch, kind: type[HoldfastError], step: str
) -> None:
    def refuse(*_: object) -> None:
        raise kind("no room for the snapshot")

    node = SingleMachine()
    leader = Leader(node)
    with monkeypatch.context() as full:
        full.setattr(MemoryReception, step, refuse)
        leader.offer()
        leader.send()
    assert node.machine.failed is None
    assert node.machine.applied < leader.at.index
    leader.offer(attempt=2)
    leader.send()
    assert node.machine.applied == leader.at.index


def test_snapshot_with_wrong_position_is_not_installed() -> None:
    node = SingleMachine()
    leader = Leader(node)
    leader.offer(at=position(leader.log[-2]))
    leader.send()
    assert node.home.installs == 0
    assert node.machine.applied <= 1


def test_reordered_and_duplicate_chunks_are_ignored() -> None:
    node = SingleMachine()
    leader = Leader(node)
    leader.offer()
    node.hear("b", leader.chunk(100, 100))
    for at in range(0, leader.size, 100):
        node.hear("b", leader.chunk(at, 100))
        node.hear("b", leader.chunk(at, 100))
    assert node.home.installs == 1


def test_repeated_offer_returns_received_offset() -> None:
    node = SingleMachine()
    leader = Leader(node)
    leader.offer()
    leader.send(until=200)
    node.transport.disconnected("b")
    node.transport.connected("b")
    node.take(SnapshotProgress)
    leader.offer(attempt=2)
    assert node.only(SnapshotProgress, "b") == SnapshotProgress(term=3, id=ID, attempt=2, have=200)
    leader.send(offset=200)
    assert node.home.installs == 1


def test_log_ahead_of_snapshot_is_retained() -> None:
    node = SingleMachine()
    leader = Leader(node)
    leader.offer()
    leader.send(until=100)
    node.append(leader.log[1:], previous=leader.log[0], term=3, commit=leader.at.index)
    leader.send(offset=100)
    assert node.home.installs == 0
    assert node.machine.applied == leader.at.index
    assert node.machine.log.base.index == 0


def test_stores_are_swapped_only_when_idle() -> None:
    node = SingleMachine(auto_sync=False)
    leader = Leader(node)
    leader.offer()
    leader.send()
    waited = appended = False
    while node.home.installs == 0:
        assert node.jobs, "something is still to come"
        current = node.machine._receiver._current
        if current is not None and current.have == leader.size and not appended:
            # While the snapshot is verified the leader's entries come, and a sync of the log begins.
            node.append(leader.log[1:3], previous=leader.log[0], term=3)
            appended = True
        job, on_done = node.jobs.pop(0)
        job()
        on_done(None)
        busy = bool(node.jobs)
        waited |= busy and node.machine._receiver.ready is not None
        node.tick(times=1)
        assert not (busy and node.home.installs), "a job was still to run"
    assert waited
    assert node.machine.applied == leader.at.index


@pytest.mark.parametrize("exchanged", [False, True])
def test_restart_during_install_finds_old_or_new_state(*, exchanged: bool) -> None:
    node = SingleMachine()
    leader = Leader(node)
    step = "after" if exchanged else "before"

    class SimulatedCrash(BaseException):
        pass

    def die(reached: str) -> None:
        if reached == step:
            raise SimulatedCrash

    node.home.on_step = die
    leader.offer()
    with pytest.raises(SimulatedCrash):
        leader.send()
    again = node.restarted()
    assert again.machine.log.announced is None
    if exchanged:
        assert (again.machine.log.base, again.machine.applied) == (leader.at, leader.at.index)
    else:
        assert (again.machine.log.base.index, again.machine.applied) == (0, 0)
    assert again.machine.term == leader.term
    assert Journal(again.journal_store, initial=None).announced is None, "what was found out is durable"


def test_unannounced_snapshot_state_raises_corruption() -> None:
    node = SingleMachine()
    leader = Leader(node)
    assert isinstance(
        raises(lambda: SingleMachine(journal_store=node.journal_store, state_store=leader.home.store)), Corruption
    )


def test_journal_reset_after_snapshot_preserves_term_and_vote() -> None:
    store = MemoryStore()
    node = SingleMachine(journal_store=store)
    journal = Journal(store, initial=None)
    journal.setCurrentTerm(7, "c")
    at = Position(50, 6, 9, b"d" * 16)
    members = journal.configurations.at(1)
    journal.append(entries_of(journal.last, put(b"k", b"v"), term=7)[0])
    journal.announce_restart(Restart(at, members))
    journal.sync()
    assert Journal(store, initial=None).announced == Restart(at, members)
    journal.restart()
    journal.sync()
    again = Journal(store.crash(), initial=None)
    assert (again.base, again.last_index, again.announced) == (at, 50, None)
    assert (again.getCurrentTerm(), again.getVotedForNodeId()) == (7, "c")
    assert again.configurations.current == node.machine.log.configurations.current
    assert again.size_between(50, 50) == 0


# The sender

SENDING = Limits(log_tail=2, trim_step=2, log_lag=4, snapshot_chunk_bytes=200, snapshot_window_bytes=400)


def sending() -> SingleMachine:
    """Return a leader, "a", that has compacted the entries that c needs."""
    node = SingleMachine(limits=SENDING)
    node.lead()
    for _ in range(30):
        keep_contact(node, 0.2)
    for n in range(12):
        node.propose(put(b"k%d" % n, b"v" * 50))
        node.acknowledge("b")
    assert node.machine.log.base.index > 2
    node.take(object)
    return node


def need(node: SingleMachine) -> None:
    """Have c report that its log has only the first entry."""
    leadership = node.machine.leadership
    assert leadership is not None
    node.hear(
        "c",
        AppendReply(
            term=node.machine.term,
            accepted=False,
            index=2,
            rejected=node.machine.log.last_index,
            round=leadership._round,
            eligible=True,
        ),
    )
    node.tick()


def keep_contact(node: SingleMachine, seconds: float) -> None:
    """Advance time while b acknowledges."""
    node.now_s += seconds
    node.acknowledge("b")


def test_lagging_member_is_offered_snapshot_and_sent_a_window() -> None:
    node = sending()
    need(node)
    offer = node.take(SnapshotOffer, "c")[-1]
    assert offer.at == node.machine.machine.applied
    assert not node.take(SnapshotChunk), "nothing is sent before the member has said what it has"
    node.hear("c", SnapshotProgress(term=offer.term, id=offer.id, attempt=offer.attempt, have=0))
    for _ in range(5):
        keep_contact(node, 0.05)
    chunks = node.take(SnapshotChunk, "c")
    assert [chunk.offset for chunk in chunks] == [0, 200], "the window is full"
    node.hear("c", SnapshotProgress(term=offer.term, id=offer.id, attempt=offer.attempt, have=200))
    keep_contact(node, 0.05)
    assert [chunk.offset for chunk in node.take(SnapshotChunk, "c")] == [400]


def test_received_chunks_are_not_resent() -> None:
    node = sending()
    need(node)
    offer = node.take(SnapshotOffer, "c")[-1]
    size = sum(length for _, length in offer.files)
    have = 0
    node.hear("c", SnapshotProgress(term=offer.term, id=offer.id, attempt=offer.attempt, have=0))
    while have < 600:
        keep_contact(node, 0.05)
        for chunk in node.take(SnapshotChunk, "c"):
            have = chunk.offset + len(chunk.data)
            node.hear("c", SnapshotProgress(term=offer.term, id=offer.id, attempt=offer.attempt, have=have))
    node.transport.disconnected("c")
    node.tick()
    node.transport.connected("c")
    node.tick()
    need(node)
    again = node.take(SnapshotOffer, "c")[-1]
    assert again.id == offer.id
    assert again.attempt > offer.attempt
    node.take(SnapshotChunk)
    node.hear("c", SnapshotProgress(term=offer.term, id=offer.id, attempt=again.attempt, have=600))
    keep_contact(node, 0.05)
    assert min(chunk.offset for chunk in node.take(SnapshotChunk, "c")) == 600
    assert size > 600


def test_stalled_transfer_is_offered_again() -> None:
    node = sending()
    need(node)
    first = node.take(SnapshotOffer, "c")[-1]
    for _ in range(30):
        keep_contact(node, 0.05)
    later = node.take(SnapshotOffer, "c")
    assert {offer.id for offer in later} == {first.id}
    assert later[-1].attempt > first.attempt


def test_transfer_respects_rate_limit() -> None:
    node = sending()
    sender = node.machine._sender
    assert sender is not None
    sender._timing = replace(sender._timing, snapshot_bytes_per_s=1000)
    sender._limits = replace(sender._limits, snapshot_window_bytes=10**6)
    need(node)
    offer = node.take(SnapshotOffer, "c")[-1]
    node.hear("c", SnapshotProgress(term=offer.term, id=offer.id, attempt=offer.attempt, have=0))
    began_s = node.now_s
    for _ in range(20):
        keep_contact(node, 0.04)
    sent = sum(len(chunk.data) for chunk in node.take(SnapshotChunk, "c"))
    assert 200 < sent <= 1000 * (node.now_s - began_s) + 2 * 200


def test_apply_pauses_during_checkpoint() -> None:
    node = sending()
    sender = node.machine._sender
    assert sender is not None
    before = node.machine.applied
    sender.copier.copying = True
    node.propose(put(b"meanwhile", b"v"))
    node.acknowledge("b")
    assert node.machine.commit > before
    assert node.machine.applied == before
    sender.copier.copying = False
    node.tick()
    assert node.machine.applied > before


def test_a_member_that_has_lost_acknowledged_entries_is_sent_no_snapshot() -> None:
    node = sending()
    need(node)
    node.take(SnapshotOffer)
    leadership = node.machine.leadership
    assert leadership is not None
    leadership.progress["c"].lost_entries = True
    for _ in range(30):
        keep_contact(node, 0.05)
    assert not node.take(SnapshotOffer)


def test_log_is_retained_for_receiver_until_it_leaves() -> None:
    node = sending()
    need(node)
    offer = node.take(SnapshotOffer, "c")[-1]
    for n in range(SENDING.log_lag):
        node.propose(put(b"more%d" % n, b"v"))
        node.acknowledge("b")
    assert node.machine.log.base.index <= offer.at.index
    node.transport.disconnected("c")
    for _ in range(110):
        keep_contact(node, 0.2)
    for n in range(4):
        node.propose(put(b"end%d" % n, b"v"))
        node.acknowledge("b")
    assert node.machine.log.base.index > offer.at.index


class FakeReceiver:
    """A member of `sending()` that receives snapshots, or only responds to offers."""

    def __init__(self, node: SingleMachine, name: str = "c", *, stuck: bool = False) -> None:
        self.node = node
        self.name = name
        self.stuck = stuck
        self.have = 0
        self.offers: list[SnapshotOffer] = []

    def answer(self, *, chunks: int = 1000) -> None:
        """Request a snapshot, respond to offers, and receive the given number of chunks."""
        node = self.node
        for message in node.take(Append, self.name)[-1:]:
            node.hear(
                self.name,
                AppendReply(
                    term=message.term,
                    accepted=False,
                    index=2,
                    rejected=message.prev_index,
                    round=message.round,
                    eligible=True,
                ),
            )
        for offer in node.take(SnapshotOffer, self.name):
            if not self.offers or self.offers[-1].id != offer.id:
                self.have = 0
            self.offers.append(offer)
            self._tell()
        for chunk in node.take(SnapshotChunk, self.name)[:chunks]:
            if not self.stuck and chunk.offset == self.have:
                self.have += len(chunk.data)
                self._tell()

    def _tell(self) -> None:
        offer = self.offers[-1]
        self.node.hear(self.name, SnapshotProgress(term=offer.term, id=offer.id, attempt=offer.attempt, have=self.have))

    @property
    def whole(self) -> bool:
        return bool(self.offers) and self.have == sum(size for _, size in self.offers[-1].files)


@pytest.mark.parametrize("stuck", [True, False], ids=["its disk hangs", "its link is slow"])
def test_the_log_keeps_its_limits_while_a_member_is_sent_a_snapshot(stuck: bool) -> None:
    node = sending()
    need(node)
    member = FakeReceiver(node, stuck=stuck)
    log = node.machine.log
    for n in range(300):
        node.propose(put(b"k%d" % (n % 12), b"v"))
        keep_contact(node, 0.05)
        member.answer(chunks=int(n % 20 == 0))
        assert log.last_index - log.base.index <= SENDING.log_lag + SENDING.log_tail + SENDING.trim_step
    assert len({offer.id for offer in member.offers}) > 1


def test_offer_response_does_not_count_as_progress_or_pin_snapshot() -> None:
    """The snapshot uses disk space and prevents log compaction."""
    node = sending()
    need(node)
    member = FakeReceiver(node, stuck=True)
    for _ in range(450):
        keep_contact(node, 0.05)
        member.answer()
    assert len({offer.id for offer in member.offers}) > 1


def test_snapshot_is_retained_during_verification() -> None:
    node = sending()
    need(node)
    member = FakeReceiver(node)
    for _ in range(600):
        keep_contact(node, 0.05)
        member.answer()
    assert member.whole
    assert len({offer.id for offer in member.offers}) == 1


def test_snapshot_rate_limit_is_lifted_near_log_retention_limit() -> None:
    node = sending()
    sender = node.machine._sender
    assert sender is not None
    sender._timing = replace(sender._timing, snapshot_bytes_per_s=1)
    need(node)
    member = FakeReceiver(node)
    for _ in range(20):
        keep_contact(node, 0.05)
        member.answer()
    assert not member.whole
    for n in range(SENDING.log_lag - 1):
        node.propose(put(b"more%d" % n, b"v"))
    for _ in range(20):
        keep_contact(node, 0.05)
        member.answer()
    assert member.whole


def test_snapshot_transfers_are_queued_with_voters_first() -> None:
    node = sending()
    machine = node.machine
    names = ("d", "e", "f")
    for name in names:
        machine.change_members(lambda c, name=name: c.with_learner(member(name, voter=name == "e")), lambda _: None)
        node.tick()
        node.acknowledge("b")
    for name in ("c", *names):
        node.links.up.add(name)
        node.transport.connected(name)
    node.transport.disconnected("c")
    taking = {name: FakeReceiver(node, name, stuck=name == "d") for name in names}
    first: list[str] = []
    for _ in range(400):
        keep_contact(node, 0.05)
        for name, one in taking.items():
            one.answer()
            if one.offers and name not in first:
                first.append(name)
    assert taking["e"].whole
    assert taking["f"].whole
    assert first == ["d", "e", "f"]


def test_deposed_leader_stops_snapshot_transfer() -> None:
    node = sending()
    need(node)
    offer = node.take(SnapshotOffer, "c")[-1]
    node.hear("c", SnapshotProgress(term=offer.term + 1, id=offer.id, attempt=offer.attempt, have=0))
    assert node.machine.leadership is None
    assert node.machine._sender is None
    node.hear("c", SnapshotProgress(term=offer.term, id=offer.id, attempt=offer.attempt, have=0))
    assert not node.take(SnapshotChunk)
