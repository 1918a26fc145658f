"""Raft liveness and accurate status with slow or stalled disks, networks and processes."""

import asyncio
import random
import threading

import pytest
from support.node.memory_home import MemoryHome
from support.node.memory_store import MemoryStore
from support.virtual.raft_cluster import LoopCluster, LoopLinks, LoopNetwork, until
from support.virtual.raft_machine import SingleMachine, entries_of, member, members, noop, put

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.consensus import ConsensusStatus, Outcome, Role
from holdfast.cluster.raft.entries import Position
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.messages import (
    Append,
    AppendReply,
    PreVote,
    PreVoteReply,
    ReadIndex,
    ReadIndexReply,
    TimeoutNow,
    Vote,
    VoteReply,
)
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.raft.outbox import WAITING_MAX
from holdfast.cluster.raft.progress import Progress
from holdfast.cluster.raft.proposals import Proposals
from holdfast.cluster.raft.reads import QUESTIONS_MAX, ReadRounds
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import (
    Fatal,
    HoldfastError,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    StorageFailed,
    Unavailable,
)

WAIT_S = 20.0


def follower() -> SingleMachine:
    """Return a follower of b that is up to date and in contact."""
    node = SingleMachine()
    heartbeat(node)
    node.prove_contact()
    heartbeat(node)
    return node


def heartbeat(node: SingleMachine) -> None:
    """A heartbeat from b in term 1."""
    node.append([], previous=node.machine.log.last, term=1, commit=1)


def candidate() -> SingleMachine:
    """Return a candidate whose vote requests are pending."""
    node = SingleMachine()
    node.advance(2.0)
    asked = node.take(PreVote, "b")[-1]
    node.hear("b", PreVoteReply(term=0, asked_term=asked.term, granted=True))
    assert node.machine.role is Role.CANDIDATE
    return node


# Reads with high latency


def test_read_index_response_after_retry_interval_is_accepted() -> None:
    node = follower()
    results = node.read()
    first = node.only(ReadIndex, "b").question
    for _ in range(10):
        node.now_s += 0.1
        heartbeat(node)
    again = node.take(ReadIndex, "b")
    assert {message.question for message in again} == {first}
    assert 1 <= len(again) <= 4
    node.hear("b", ReadIndexReply(term=1, question=first, index=1))
    assert results == [1]


def test_repeated_read_index_request_gets_one_response() -> None:
    node = SingleMachine()
    node.lead()
    for _ in range(20):
        node.hear("c", ReadIndex(term=node.machine.term, question=77))
    node.acknowledge("b")
    assert node.only(ReadIndexReply, "c") == ReadIndexReply(
        term=node.machine.term, question=77, index=node.machine.log.last_index
    )
    node.hear("c", ReadIndex(term=node.machine.term, question=77))
    node.acknowledge("b")
    assert len(node.take(ReadIndexReply, "c")) == 1


def test_read_index_requests_do_not_accumulate_before_no_op_commits() -> None:
    node = SingleMachine()
    node.become_leader()
    assert node.machine.leadership is not None
    node.read()
    for _ in range(30):
        node.now_s += 0.1
        stamp = node.take(Append, "b")[-1].round
        node.hear(
            "b", AppendReply(term=node.machine.term, accepted=True, index=1, rejected=0, round=stamp, eligible=True)
        )
    answers: list[int | None] = []
    node.machine.leadership.rounds.ask(("z", 1), answers.append)
    waiting = node.machine.leadership.rounds._waiting
    assert len(waiting) == 2
    rounds = ReadRounds()
    for number in range(QUESTIONS_MAX + 1):
        rounds.ask(("b", number), answers.append)
    assert answers == [None]


def test_abandoned_reads_are_released_while_leaderless() -> None:
    node = SingleMachine()
    for _ in range(100):
        node.machine.read(lambda _: None).resolve(Unavailable("late"))
    assert node.machine.barriers.held == 0
    node = follower()
    barriers = [node.machine.read(lambda _: None) for _ in range(10)]
    node.tick()
    question = node.only(ReadIndex, "b").question
    assert node.machine.barriers.held == 10
    barriers[0].resolve(Unavailable("late"))
    node.hear("b", ReadIndexReply(term=1, question=question, index=5))
    for barrier in barriers[1:]:
        barrier.resolve(Unavailable("late"))
    assert node.machine.barriers.held == 0


# Accuracy of the last contact


def test_heartbeats_buffered_during_pause_do_not_count_as_contact() -> None:
    node = follower()
    assert node.machine.quorum_contact_age_s() == 0.0
    node.now_s += 60.0
    for _ in range(5):
        heartbeat(node)
    assert node.machine.quorum_contact_age_s() >= 60.0
    asked = node.take(ReadIndex, "b")[-1]
    node.hear("b", ReadIndexReply(term=1, question=asked.question - 1, index=1))
    assert node.machine.quorum_contact_age_s() >= 60.0
    node.now_s += 0.1
    node.hear("b", ReadIndexReply(term=1, question=asked.question, index=1))
    assert 0.0 < node.machine.quorum_contact_age_s() < 0.2
    heartbeat(node)
    assert node.machine.quorum_contact_age_s() == 0.0


def test_contact_probe_repeats_until_leader_with_quorum_responds() -> None:
    node = follower()
    node.now_s += 60.0
    heartbeat(node)
    asked = node.only(ReadIndex, "b")
    node.hear("b", ReadIndexReply(term=1, question=asked.question, index=None))
    assert node.take(ReadIndex) == []
    for _ in range(4):
        node.now_s += 0.1
        heartbeat(node)
    assert {message.question for message in node.take(ReadIndex, "b")} == {asked.question}
    assert node.machine.quorum_contact_age_s() >= 60.0
    node.hear("b", ReadIndexReply(term=1, question=asked.question, index=1))
    assert node.machine.quorum_contact_age_s() < 1.0


def test_vote_buffered_during_pause_does_not_elect_candidate() -> None:
    node = candidate()
    term = node.machine.term
    node.now_s += 60.0
    node.hear("b", VoteReply(term=term, granted=True))
    assert node.machine.role is not Role.LEADER
    assert node.machine.quorum_contact_age_s() >= 60.0


def test_new_leader_contact_time_is_vote_request_time() -> None:
    node = candidate()
    node.now_s += 0.2
    node.hear("b", VoteReply(term=node.machine.term, granted=True))
    assert node.machine.role is Role.LEADER
    assert node.machine.quorum_contact_age_s() == pytest.approx(0.2)
    # It still gets the usual time for its first round.
    node.advance(0.2)
    assert node.machine.role is Role.LEADER
    node.advance(0.2)
    assert node.machine.role is Role.FOLLOWER


def test_paused_node_ignores_stale_leadership_transfer() -> None:
    node = follower()
    node.now_s += 1.0
    node.hear("b", TimeoutNow(term=1))
    assert node.machine.role is Role.FOLLOWER
    node = follower()
    node.hear("b", TimeoutNow(term=1))
    assert node.machine.role is Role.CANDIDATE


# Slow disks


def test_node_with_hung_disk_ignores_leadership_transfer() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    first = node.machine.log.last
    node.append([noop(first, term=1)], previous=first, term=1)
    for _ in range(30):
        node.now_s += 0.1
        heartbeat(node)
    node.hear("b", TimeoutNow(term=1))
    assert node.machine.role is Role.FOLLOWER


def test_hung_disk_does_not_accumulate_responses() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    first = node.machine.log.last
    node.append([noop(first, term=1)], previous=first, term=1)
    last = node.machine.log.last
    for stamp in range(2, 1000):  # of a term that is not on the disk yet
        node.hear(
            "b",
            Append(
                term=1,
                prev_index=last.index,
                prev_term=1,
                prev_digest=last.digest,
                commit=0,
                round=stamp,
                trim=0,
                quorum_age_ms=0,
            ),
        )
        assert len(node.machine._outbox._waiting) <= WAITING_MAX
    node.sync()
    node.sync()
    answers = [answer for answer in node.take(AppendReply, "b") if answer.accepted]
    assert answers[-1].round == 999
    assert max(answer.index for answer in answers) == last.index


def test_a_candidacy_outlives_the_sync_of_its_own_vote() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    node.advance(2.0)
    node.hear("b", PreVoteReply(term=0, asked_term=node.take(PreVote, "b")[-1].term, granted=True))
    term = node.machine.term
    for _ in range(15):
        node.advance(0.1)
    assert (node.machine.role, node.machine.term, node.take(Vote)) == (Role.CANDIDATE, term, [])
    node.sync()
    assert node.only(Vote, "b").term == term
    for _ in range(15):  # b's disk is as slow
        node.advance(0.1)
    node.hear("b", VoteReply(term=term, granted=True))
    assert node.machine.role is Role.LEADER


def test_voter_does_not_campaign_while_syncing_vote() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    node.hear("b", Vote(term=4, last_index=9, last_term=0, transfer=False))
    for _ in range(15):
        node.advance(0.1)
    assert node.take(PreVote) == []
    node.sync()
    node.tick()
    assert node.only(VoteReply, "b").granted
    node.advance(0.2)
    assert node.take(PreVote) == []
    node.advance(0.5)
    assert node.take(PreVote) != []


# A leader under load


def test_appends_per_tick_are_bounded() -> None:
    node = SingleMachine(limits=Limits(group_count=1, tick_bytes=100))
    node.lead()
    before = node.machine.log.last_index
    results: list[Outcome | HoldfastError] = []
    for n in range(6):
        node.machine.propose(admit(put(b"k%d" % n, bytes(60))), results.append)
    ends = []
    for _ in range(4):
        node.machine.doTick()
        ends.append(node.machine.log.last_index - before)
    assert ends == [2, 4, 6, 6]


def test_learner_with_small_constant_lag_is_promoted() -> None:
    node = SingleMachine()
    node.lead()
    node.machine.change_members(lambda c: c.with_learner(member("d")), lambda _: None)
    node.tick()
    node.links.up.add("d")
    node.transport.connected("d")
    node.acknowledge("b")
    behind = 1
    for n in range(6):
        node.propose(put(b"k%d" % n, b"v"))
        node.acknowledge("b")
        node.now_s += 0.02
        stamp = node.take(Append, "d")[-1].round
        node.hear(
            "d",
            AppendReply(term=node.machine.term, accepted=True, index=behind, rejected=0, round=stamp, eligible=True),
        )
        assert node.machine.log.configurations.current.promoting == () or behind < node.machine.commit
        behind = node.machine.commit
    assert "d" in node.machine.log.configurations.voters


def test_learner_is_promoted_only_after_fast_catch_up_round() -> None:
    progress = Progress(next=1)
    assert not progress.finished_round_in_time(10, 0.0, within_s=0.3)
    progress.match = 9
    assert not progress.finished_round_in_time(20, 1.0, within_s=0.3)
    progress.match = 10
    assert not progress.finished_round_in_time(20, 1.1, within_s=0.3)  # this round ended, but took 1.1 s
    progress.match = 20
    assert progress.finished_round_in_time(30, 1.3, within_s=0.3)


def test_leader_self_removal_is_reported_despite_slow_local_disk() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    node.become_leader()
    node.acknowledge("b")
    node.acknowledge("c")
    node.sync()
    node.tick()
    results: list[object] = []
    node.machine.change_members(lambda c: c.without("a"), results.append)
    node.tick()
    index = node.machine.log.last_index
    for peer in "bc":
        stamp = node.take(Append, peer)[-1].round
        node.hear(
            peer,
            AppendReply(term=node.machine.term, accepted=True, index=index, rejected=0, round=stamp, eligible=True),
        )
    assert node.machine.commit == index
    assert (results, node.machine.role) == ([], Role.LEADER)
    late = node.propose(put(b"k", b"v"))
    node.sync()
    node.tick()
    assert (results, node.machine.role) == ([index], Role.FOLLOWER)
    assert isinstance(late[0], NotLeader)


def test_unaccepted_proposal_reports_no_change() -> None:
    proposals = Proposals(queue_count=9, queue_bytes=99, group_count=9, group_bytes=99, groups_in_flight=1)
    results: list[object] = []
    queued = proposals.add(b"x", results.append)
    queued.abandon()
    assert isinstance(results.pop(), Overloaded)
    appended = proposals.add(b"y", results.append)
    assert proposals.take_group() == [appended]
    appended.abandon()
    assert isinstance(results.pop(), OutcomeUnknown)


def test_ineligible_leader_accepts_proposals_between_transfer_attempts() -> None:
    node = SingleMachine()
    node.lead()
    node.machine.set_eligible(eligible=False)
    node.tick()
    assert node.take(TimeoutNow, "b") != []
    for _ in range(7):
        node.now_s += 0.1
        node.acknowledge("b")
    results = node.propose(put(b"k", b"v"))
    node.acknowledge("b")
    assert len(results) == 1


# Trimming


def test_retained_log_tail_is_bounded_in_bytes() -> None:
    node = SingleMachine("a", limits=Limits(log_tail_bytes=1000, trim_step_bytes=1000))
    node.tick()
    assert node.machine.ready
    for n in range(40):
        node.propose(put(b"k", bytes(180), request=b"%d" % n))
    node.tick()
    log = node.machine.log
    assert log.base.index > 20
    assert log.size_between(log.base.index, log.last_index) < 3000
    again = node.restarted(journal_kept=99, state_kept=99).machine.log
    assert again.size_between(again.base.index, again.last_index) == log.size_between(log.base.index, log.last_index)


def test_log_tail_is_measured_in_entries_and_bytes() -> None:
    journal = Journal(MemoryStore(), initial=None)
    for entry in entries_of(Position(), *(put(b"k", bytes(100)) for _ in range(10)), term=1):
        journal.append(entry)
    size = journal.size_between(0, 1)
    assert journal.size_between(2, 10) == 8 * size
    assert journal.before_tail(10, count=4, bytes_max=99 * size) == 6
    assert journal.before_tail(10, count=99, bytes_max=3 * size) == 7
    assert journal.before_tail(10, count=99, bytes_max=3 * size + 1) == 7
    assert journal.before_tail(10, count=99, bytes_max=0) == 10
    assert journal.before_tail(8, count=99, bytes_max=3 * size) == 5
    assert journal.before_tail(10, count=99, bytes_max=10 * size) == 0
    assert journal.before_tail(0, count=1, bytes_max=0) == 0
    journal.setCurrentTerm(1, None)
    journal.sync()
    journal.compact(4)
    journal.truncate(10)
    assert journal.before_tail(9, count=99, bytes_max=3 * size) == 6
    assert journal.before_tail(9, count=99, bytes_max=5 * size) == 4
    assert journal.before_tail(2, count=1, bytes_max=0) == 4


def test_member_added_during_compaction_gets_whole_log() -> None:
    node = SingleMachine("a", auto_sync=False, limits=Limits(log_tail=2, trim_step=5))
    for _ in range(4):
        node.tick()
        node.sync()
    assert node.machine.ready
    for n in range(20):
        node.propose(put(b"k%d" % n, b"v"))
    trims: list[object] = []
    while not trims:
        for job in list(node.jobs):
            if job[0] == node.machine.machine.sync:
                trims.append(job)
                node.jobs.remove(job)
        node.sync()
        node.tick()
    assert node.machine.log.base.index == 0
    node.machine.change_members(lambda c: c.with_learner(member("d", voter=False)), lambda _: None)
    job, on_done = trims[0]  # type: ignore[misc]
    job()
    on_done(None)
    assert node.machine.log.base.index == 0
    node.tick()
    node.sync()
    node.tick()
    assert node.machine.log.base.index == 0


# The driver


async def test_listener_exception_stops_node() -> None:
    def broken(_status: ConsensusStatus) -> None:
        raise ValueError("a broken listener")

    cluster = LoopCluster("abc")
    await cluster.start_all()
    try:
        leader = await cluster.leader()
        name = leader.status().node_id
        leader.on_role_change(broken)
        cluster.network.isolate(name)
        await until(lambda: name in cluster.fatal)
        assert isinstance(cluster.fatal[name].__cause__, ValueError)
    finally:
        await cluster.stop()


async def test_stop_or_failure_aborts_leadership_transfer_wait() -> None:
    async def transfer(cluster: LoopCluster) -> tuple[RaftNode, asyncio.Future[str]]:
        leader = await cluster.leader_that_reached()
        target = next(peer for peer in "abc" if peer != leader.status().node_id)
        wait = asyncio.ensure_future(leader.transfer_leadership(target, timeout_s=WAIT_S))
        await asyncio.sleep(0)
        assert not wait.done()
        return leader, wait

    cluster = LoopCluster("abc")
    await cluster.start_all()
    try:
        leader, wait = await transfer(cluster)
        await leader.stop()
        with pytest.raises(Unavailable):
            await asyncio.wait_for(wait, WAIT_S / 2)
    finally:
        await cluster.stop()
    cluster = LoopCluster("abc")
    await cluster.start_all()
    try:
        leader, wait = await transfer(cluster)
        leader._fail(StorageFailed("the disk is gone"))
        with pytest.raises(StorageFailed):
            await asyncio.wait_for(wait, WAIT_S / 2)
    finally:
        await cluster.stop()


class HangingStore(MemoryStore):
    """A store whose syncs can be made to hang."""

    def __init__(self) -> None:
        super().__init__()
        self.free = threading.Event()
        self.free.set()
        self.hangs = False

    def sync(self) -> None:
        if not self.free.is_set():
            self.hangs = True
            self.free.wait()
        super().sync()


def test_stop_does_not_wait_for_a_hung_disk_forever() -> None:
    async def main() -> None:
        store, fatal = HangingStore(), list[Fatal]()
        node = RaftNode(
            member=member("a"),
            initial_members=members("a"),
            journal_store=store,
            state=MemoryHome(),
            links=LoopLinks(LoopNetwork(), "a"),
            runtime=Runtime(rng=random.Random(1), on_fatal=fatal.append),
            timing=Timing(stop_s=0.05),
        )
        await node.start()
        await until(lambda: node.status().ready)
        store.free.clear()
        write = asyncio.ensure_future(node.propose(put(b"k", b"v"), timeout_s=WAIT_S))
        await asyncio.sleep(0)  # propose it now: the sync that hangs may be an earlier one
        await until(lambda: store.hangs)
        with pytest.raises(StorageFailed):
            await node.stop()
        store.free.set()
        with pytest.raises(OutcomeUnknown):
            await write

    asyncio.run(main())  # with the thread that is blocked on the disk


def test_cpu_starved_leader_keeps_leadership() -> None:
    timing = Timing()
    node = SingleMachine(timing=timing)
    node.lead()
    node.advance(timing.election_max_s)
    assert node.machine.role is Role.LEADER
    assert not node.machine.current()  # it serves no read until it regains contact
    node.advance(timing.step_down_s)
    assert node.machine.role is Role.FOLLOWER
