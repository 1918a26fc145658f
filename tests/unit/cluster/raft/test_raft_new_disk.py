"""Voting rules for a node with a new log, which is either bootstrapping or has a replaced disk."""

from msgspec import structs
from structlog.testing import capture_logs
from support.virtual.raft_machine import HISTORY, SingleMachine, entries_of, member, members, noop, put

from holdfast.cluster.raft import membership
from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.raft.entries import Kind, Position, follow
from holdfast.cluster.raft.messages import Append, AppendReply, PreVote, PreVoteReply, TimeoutNow, Vote, VoteReply
from holdfast.cluster.raft.vote_rules import may_campaign, may_vote


def fresh(cluster: str = "abc") -> SingleMachine:
    """Return a node with a new log whose election timeout has passed. Its sent messages are discarded."""
    node = SingleMachine(cluster, fresh=True)
    node.advance(2.0)
    node.advance(0.1)  # past the period in which it appears to have been paused
    node.links.sent.clear()
    return node


def test_new_disk_denies_vote_to_candidate_with_commits_across_restart() -> None:
    node = fresh()
    with capture_logs() as lines:
        for _ in range(2):
            node.hear("c", PreVote(term=8, last_index=9, last_term=7, address="c.test:8201", founding=False))
            assert not node.only(PreVoteReply, "c").granted
            node.hear(
                "c", Vote(term=8, last_index=9, last_term=7, transfer=False, address="c.test:8201", founding=False)
            )
            assert node.only(VoteReply, "c") == VoteReply(term=8, granted=False)
            node = node.restarted(fresh=True)
            node.advance(2.0)
            node.links.sent.clear()
    said = [line for line in lines if line["event"] == "new_disk_does_not_vote"]
    assert len(said) == 2
    assert "remove-peer" in said[0]["advice"]


def test_bootstrapping_nodes_vote_for_each_other_durably() -> None:
    node = fresh()
    node.hear("c", PreVote(term=8, last_index=1, last_term=0, address="c.test:8201", founding=True))
    reply = node.only(PreVoteReply, "c")
    assert (reply.granted, reply.founded) == (True, False)
    assert not node.machine.log.log_complete, "a pre-vote promises nothing"
    node.hear("c", Vote(term=8, last_index=1, last_term=0, transfer=False, address="c.test:8201", founding=True))
    assert node.only(VoteReply, "c").granted
    again = node.restarted(fresh=True)
    assert again.machine.log.log_complete
    again.advance(2.0)
    again.links.sent.clear()
    again.machine.log.bind_history(HISTORY)  # the founding has succeeded
    again.hear("c", Vote(term=9, last_index=2, last_term=8, transfer=False, address="c.test:8201", founding=False))
    assert again.only(VoteReply, "c").granted


def test_bootstrap_is_abandoned_when_voter_knows_of_commit() -> None:
    node = SingleMachine(fresh=True)
    node.advance(2.0)
    asked = node.take(PreVote, "b")[-1]
    assert asked.founding
    node.take(PreVote)
    node.hear("c", PreVoteReply(term=0, asked_term=asked.term, granted=False, founded=True))
    node.hear("b", PreVoteReply(term=0, asked_term=asked.term, granted=True))
    assert node.machine.role is Role.FOLLOWER
    node.advance(2.0)
    assert {message.term for message in node.take(PreVote)} == {0}
    assert node.restarted(fresh=True).machine.log.founded


def test_new_disk_learns_of_commit_before_receiving_entries() -> None:
    node = fresh()
    first = node.machine.log.entry(1)
    heartbeat = Append(
        term=3, prev_index=9, prev_term=3, prev_digest=bytes(16), commit=1, round=1, trim=0, quorum_age_ms=0
    )
    node.hear("b", heartbeat)
    assert not node.machine.log.founded, "the founding entry alone says nothing"
    node.hear("b", structs.replace(heartbeat, commit=5))
    assert node.machine.log.founded
    assert (node.machine.commit, node.machine.log.last_index) == (0, first.index)


def test_candidate_stops_bootstrapping_after_pre_vote_reveals_commit() -> None:
    node = fresh()
    node.hear("b", Vote(term=1, last_index=1, last_term=0, transfer=False, address="", founding=True))
    node.advance(2.0)
    asked = node.take(PreVote, "b")[-1]
    assert asked.founding
    node.hear("b", PreVoteReply(term=1, asked_term=asked.term, granted=True, founded=True))
    assert not node.only(Vote, "c").founding


def test_leadership_transfer_does_not_bootstrap() -> None:
    node = fresh()
    first = node.machine.log.last
    node.append([noop(first, term=1)], previous=first, term=1)
    node.hear("b", TimeoutNow(term=1))
    vote = node.only(Vote, "c")
    assert vote.transfer
    assert not vote.founding


def test_a_new_disk_votes_once_it_holds_an_entry_of_its_leaders_own_term() -> None:
    node = fresh()
    first = node.machine.log.last
    (old,) = entries_of(first, put(b"k", b"v"), term=2)
    node.append([old], previous=first, term=3, commit=3)
    assert not node.machine.log.log_complete
    node.hear("b", TimeoutNow(term=3))
    assert node.machine.role is Role.FOLLOWER
    assert node.only(AppendReply, "b").index == 2, "it acknowledges what it has"
    own = noop(old, term=3)
    node.append([own], previous=old, term=3, commit=3)
    assert node.machine.log.log_complete
    again = node.restarted(fresh=True)
    assert again.machine.log.log_complete
    again.advance(2.0)
    again.links.sent.clear()
    again.hear("c", Vote(term=3, last_index=9, last_term=3, transfer=False, address="", founding=False))
    assert not again.only(VoteReply, "c").granted, "the disk before may have voted in the leader's term"
    again.hear("c", Vote(term=4, last_index=9, last_term=3, transfer=False, address="", founding=False))
    assert again.only(VoteReply, "c").granted


def test_rolled_back_disk_does_not_vote_until_it_has_acknowledged_entries() -> None:
    node = SingleMachine()
    first = node.machine.log.last
    own = noop(first, term=3)
    lost = entries_of(own, put(b"k", b"1"), put(b"k", b"2"), term=3)
    node.append([own], previous=first, term=3, commit=2)
    node.take(AppendReply)
    last = lost[-1]
    node.hear(
        "b",
        Append(
            term=3,
            prev_index=last.index,
            prev_term=last.term,
            prev_digest=last.digest,
            commit=last.index,
            round=2,
            trim=0,
            quorum_age_ms=0,
            acknowledged_before_loss=last.index,
        ),
    )
    reply = node.only(AppendReply, "b")
    assert (reply.accepted, reply.owes) == (False, last.index)

    def restarted() -> tuple[SingleMachine, bool]:
        """The node after a loss of power, and whether it would vote."""
        again = node.restarted(fresh=True)
        again.advance(2.0)
        again.links.sent.clear()
        again.hear("c", PreVote(term=4, last_index=9, last_term=3, address="", founding=False))
        return again, again.only(PreVoteReply, "c").granted

    node, votes = restarted()
    assert not votes
    node.append(lost[:1], previous=own, term=3, commit=2)
    node, votes = restarted()
    assert not votes, "it has an entry of the leader's term, and not yet all"
    node.append(lost[1:], previous=lost[0], term=3, commit=2)
    assert restarted()[1]


def test_rolled_back_disk_votes_after_entry_from_later_leader() -> None:
    """A later leader has all committed entries. Others that the disk acknowledged may be permanently lost."""
    node = SingleMachine()
    first = node.machine.log.last
    node.hear(
        "b",
        Append(
            term=3,
            prev_index=9,
            prev_term=3,
            prev_digest=first.digest,
            commit=1,
            round=2,
            trim=0,
            quorum_age_ms=0,
            acknowledged_before_loss=9,
        ),
    )
    assert not node.machine.log.log_complete
    node.append([noop(first, term=4)], previous=first, term=4, sender="c")
    assert node.machine.log.log_complete


def test_a_new_disk_that_is_behind_does_not_campaign() -> None:
    node = fresh()
    first = node.machine.log.last
    node.append(entries_of(first, put(b"k", b"v"), term=2), previous=first, term=3, commit=1)
    node.advance(2.0)
    assert {message.term for message in node.take(PreVote)} == {0}
    assert node.machine.role is Role.FOLLOWER


def test_node_with_empty_log_does_not_vote() -> None:
    node = SingleMachine("bc", node_id="a", fresh=True)
    for founding in (False, True):
        node.hear("b", PreVote(term=8, last_index=1, last_term=0, address="b.test:8201", founding=founding))
        assert not node.only(PreVoteReply, "b").granted
        node.hear(
            "b", Vote(term=8, last_index=1, last_term=0, transfer=False, address="b.test:8201", founding=founding)
        )
        assert not node.only(VoteReply, "b").granted


def test_learner_log_is_complete_before_promotion() -> None:
    """Promotion requires all committed entries, which include at least the leader's no-op."""
    node = SingleMachine("bc", node_id="a", fresh=True)
    payload = membership.encode(membership.initial([*members("bc"), member("a", voter=False)]))
    first = follow(Position(), term=0, cluster_time_ms=0, kind=Kind.MEMBERSHIP, payload=payload)
    own = noop(first, term=1)
    node.hear(
        "b",
        Append(
            term=1,
            prev_index=0,
            prev_term=0,
            prev_digest=Position().digest,
            commit=2,
            round=1,
            trim=0,
            quorum_age_ms=0,
            entries=(first, own),
        ),
    )
    assert node.machine.log.log_complete


def test_a_leader_knows_of_its_first_commit() -> None:
    node = SingleMachine(fresh=True)
    node.become_leader()
    assert not node.machine.log.founded
    node.acknowledge("b")
    assert node.machine.log.founded
    assert node.restarted(fresh=True).machine.log.founded


def test_new_disk_voting_rules() -> None:
    assert may_vote(log_complete=True, founded=True, last_index=9, founding=False)
    assert may_vote(log_complete=False, founded=False, last_index=1, founding=True)
    assert not may_vote(log_complete=False, founded=False, last_index=1, founding=False)
    assert not may_vote(log_complete=False, founded=True, last_index=1, founding=True)
    assert not may_vote(log_complete=False, founded=False, last_index=0, founding=True)
    assert may_campaign(log_complete=True, founded=True, last_index=9)
    assert may_campaign(log_complete=False, founded=False, last_index=1)
    assert not may_campaign(log_complete=False, founded=True, last_index=1)
    assert not may_campaign(log_complete=False, founded=False, last_index=2)
