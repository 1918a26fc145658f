"""The leader lease: vote holds, and reads without a quorum round."""

from support.virtual.raft_machine import SingleMachine, put

from holdfast.cluster.raft.lease import CLOCK_ERROR, lease_s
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
from holdfast.cluster.raft.timing import Timing
from holdfast.proto.errors import Unavailable

HELD_MS = 300
HELD_S = Timing().election_min_s


def leader() -> SingleMachine:
    """Return a leader that is in contact with b."""
    node = SingleMachine()
    node.lead()
    node.advance(0.04)
    node.acknowledge("b", votes_held_ms=HELD_MS)
    assert node.machine.current()
    return node


def votes(node: SingleMachine) -> list[bool]:
    """Return the pre-vote and vote results for a candidate with a much later term."""
    node.hear("c", PreVote(term=99, last_index=99, last_term=98))
    node.hear("c", Vote(term=99, last_index=99, last_term=98, transfer=False))
    return [reply.granted for reply in (*node.take(PreVoteReply), *node.take(VoteReply))]


# Voters


def test_voter_withholds_votes_during_leader_lease() -> None:
    node = SingleMachine()
    node.append([], previous=node.machine.log.last, term=1)
    node.hear("c", PreVoteReply(term=5, asked_term=5, granted=False))  # a later term, in which no leader is known
    assert (node.machine.term, node.machine.leader_id) == (5, "")
    node.now_s += HELD_S - 0.001
    assert votes(node) == [False]
    node.now_s += 0.002
    assert votes(node) == [True, True]


def test_voter_withholds_votes_after_restart() -> None:
    node = SingleMachine()
    node.append([], previous=node.machine.log.last, term=1)
    node = node.restarted(just_started=True)
    node.now_s += HELD_S - 0.001
    assert votes(node) == [False]
    node.now_s += 0.002
    assert votes(node) == [True, True]


def test_sole_voter_does_not_wait_after_restart() -> None:
    node = SingleMachine("a", just_started=True)
    node.tick()
    assert node.machine.leadership is not None


def test_voter_reports_vote_hold_duration() -> None:
    node = SingleMachine()
    node.append([], previous=node.machine.log.last, term=1)
    assert node.only(AppendReply, "b").votes_held_ms == HELD_MS


# The leader


def test_lease_expires_before_any_vote_within_clock_drift_bound() -> None:
    node = leader()
    sent_s = node.machine.leadership.progress["b"].contact_s  # type: ignore[union-attr]
    slow, fast = 1 - CLOCK_ERROR, 1 + CLOCK_ERROR
    assert lease_s(HELD_S) / slow <= HELD_S / fast + 1e-9
    node.now_s = sent_s + lease_s(HELD_S) - 0.001
    assert node.machine.current()
    node.now_s += 0.002
    assert not node.machine.current()


def test_older_voter_without_vote_hold_grants_no_lease() -> None:
    node = SingleMachine()
    node.lead()
    node.advance(0.04)
    node.acknowledge("b")
    assert not node.machine.current()
    node.acknowledge("c", votes_held_ms=HELD_MS)
    assert node.machine.current()


def test_no_lease_for_rest_of_term_after_leadership_transfer() -> None:
    node = leader()
    node.machine.transfer("b")
    assert node.machine.current()
    node.tick()
    node.only(TimeoutNow, "b")
    assert not node.machine.current()
    for _ in range(20):
        node.advance(0.04)
        node.acknowledge("b", votes_held_ms=HELD_MS)
    assert node.machine.leadership is not None
    assert not node.machine.leadership.transferring
    assert not node.machine.current()


def test_lease_read_waits_for_commit_index_to_be_applied() -> None:
    """A follower may have shown it to a client already."""
    node = leader()
    node.auto_sync = False
    node.propose(put(b"k", b"v"))
    append = node.take(Append)[-1]
    written = node.machine.log.last_index
    for peer in "bc":
        node.hear(
            peer,
            AppendReply(
                term=node.machine.term,
                accepted=True,
                index=written,
                rejected=0,
                round=append.round,
                eligible=True,
                votes_held_ms=HELD_MS,
            ),
        )
    assert (node.machine.commit, node.machine.applied) == (written, written - 1)
    assert not node.machine.current()
    read = node.read()
    assert read == []
    node.sync()
    node.tick()
    assert read == [written]
    assert node.machine.current()


def test_non_voting_leader_has_no_lease() -> None:
    """It may be removed already, and the voters that are left may elect one of them without it."""
    node = leader()
    node.acknowledge("c")
    node.machine.change_members(lambda configuration: configuration.without("a"), lambda _: None)
    node.advance(0.04)
    append = node.take(Append, "b")[-1]
    held = AppendReply(
        term=node.machine.term,
        accepted=True,
        index=append.prev_index,
        rejected=0,
        round=append.round,
        eligible=True,
        votes_held_ms=HELD_MS,
    )
    for peer in "bc":
        node.hear(peer, held)
    assert node.machine.leadership is not None
    assert not node.machine.current()


def test_stopping_node_has_no_lease() -> None:
    node = leader()
    node.machine.fail_all(lambda: Unavailable("the node ends"))
    assert not node.machine.current()


def test_lease_serves_follower_reads_but_not_contact_probes() -> None:
    node = leader()
    node.hear("c", ReadIndex(term=node.machine.term, question=7))
    assert node.only(ReadIndexReply, "c").index == node.machine.commit
    node.hear("c", ReadIndex(term=node.machine.term, question=8, round=True))
    assert node.take(ReadIndexReply) == []
    node.acknowledge("b")
    assert node.only(ReadIndexReply, "c").question == 8


def test_reads_without_leader_lease_need_quorum_round() -> None:
    node = SingleMachine(timing=Timing(leader_lease=False))
    node.lead()
    node.advance(0.04)
    node.acknowledge("b", votes_held_ms=HELD_MS)
    assert not node.machine.current()
    read = node.read()
    assert read == []
    node.acknowledge("b", votes_held_ms=HELD_MS)
    assert read == [node.machine.applied]


# Versions
