"""Raft safety: a directed test for each step of pysyncobj that is overridden."""

import pytest
from support.virtual.raft_machine import SingleMachine, entries_of, member, members, noop, put, raises

from holdfast.cluster.raft import membership
from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.autopilot import AutopilotConfig
from holdfast.cluster.raft.consensus import Applied, Conflicted, Duplicate, Role
from holdfast.cluster.raft.entries import Kind, Position, follow
from holdfast.cluster.raft.messages import (
    Append,
    AppendReply,
    Commit,
    FitnessReport,
    MalformedMessage,
    PreVote,
    PreVoteReply,
    ReadIndex,
    ReadIndexReply,
    TimeoutNow,
    Vote,
    VoteReply,
)
from holdfast.proto.errors import Conflict, Corruption, Diverged, FailedPrecondition, NotLeader, OutcomeUnknown

BATCHES = [put(b"k%d" % n, b"v%d" % n) for n in range(6)]


def follower_with(count: int, *, term: int = 1, commit: int = 0, **options: bool) -> SingleMachine:
    """A follower of b whose log holds entry 1 and `count` more."""
    node = SingleMachine(**options)
    first = node.machine.log.last
    node.append(entries_of(first, *BATCHES[:count], term=term), previous=first, term=term, commit=commit)
    node.prove_contact()
    return node


# AppendEntries


def test_entries_that_match_are_never_truncated_by_an_older_append() -> None:
    node = follower_with(4)
    log = node.machine.log
    before = [log.entry(index) for index in range(1, 6)]
    node.append([log.entry(2)], previous=log.entry(1), term=1)
    node.append([], previous=log.entry(1), term=1)
    assert [log.entry(index) for index in range(1, 6)] == before
    assert node.take(AppendReply)[-1].accepted


def test_term_conflict_truncates_log_suffix() -> None:
    node = follower_with(4, commit=3)
    log = node.machine.log
    other = noop(log.entry(4), term=2)
    node.append([other], previous=log.entry(4), term=2)
    assert (log.last_index, log.last.term) == (5, 2)
    assert node.take(AppendReply)[-1] == AppendReply(
        term=2, accepted=True, index=5, rejected=0, round=1, eligible=True, votes_held_ms=300, fitness=FitnessReport()
    )


def test_a_conflict_with_a_committed_entry_stops_the_node() -> None:
    node = follower_with(3, commit=3)
    log = node.machine.log
    assert isinstance(
        raises(lambda: node.append([noop(log.entry(2), term=2)], previous=log.entry(2), term=2)), Diverged
    )
    assert log.last_index == 4


def test_commit_index_never_exceeds_last_matched_index() -> None:
    node = follower_with(4)
    log = node.machine.log
    node.append([], previous=log.entry(2), term=1, commit=5)
    assert node.machine.commit == 2


def test_a_different_digest_at_the_same_index_and_term_is_divergence() -> None:
    node = follower_with(2)
    at = node.machine.log.entry(3)
    foreign = Position(at.index, at.term, at.cluster_time_ms, b"\x01" * 16)
    error = raises(lambda: node.append([], previous=foreign, term=1))
    assert isinstance(error, Diverged)
    assert "rebuild" in error.message


@pytest.mark.parametrize("sends_entry", [True, False])
def test_node_with_commits_that_the_leader_lacks_names_older_disks(sends_entry: bool) -> None:
    node = follower_with(4)
    log = node.machine.log
    node.append([], previous=log.entry(5), term=1, commit=5)
    other = noop(log.entry(2), term=2)
    entries, previous = ([other], log.entry(2)) if sends_entry else ([], other)
    error = raises(lambda: node.append(entries, previous=previous, term=2))
    assert isinstance(error, Diverged)
    assert "up to 5 that the leader lacks" in error.message
    assert "older disks" in error.message


def test_initial_member_mismatch_is_detected_on_first_append() -> None:
    node = SingleMachine("abc")
    foreign = SingleMachine("abd", node_id="d").machine.log
    error = raises(lambda: node.append([foreign.entry(1)], previous=Position(), term=1, sender="d"))
    assert isinstance(error, Diverged)
    assert "initial_members" in error.message


def test_entries_that_break_the_digest_chain_are_rejected_before_anything_changes() -> None:
    node = follower_with(2)
    log = node.machine.log
    stranger = entries_of(Position(3, 1, 0, b"\x07" * 16), BATCHES[4], term=2)
    with pytest.raises(MalformedMessage):
        node.append(stranger, previous=log.entry(3), term=2)
    assert log.last_index == 3


def test_short_log_returns_next_index_hint() -> None:
    node = follower_with(1)
    node.take(AppendReply)
    node.append([], previous=Position(9, 1, 0, bytes(16)), term=1)
    assert node.only(AppendReply, "b") == AppendReply(
        term=1, accepted=False, index=3, rejected=9, round=1, eligible=True, votes_held_ms=300, fitness=FitnessReport()
    )


def test_a_conflict_skips_the_whole_term_but_nothing_committed() -> None:
    node = follower_with(5, commit=3)
    node.take(AppendReply)
    node.append([], previous=Position(6, 2, 0, bytes(16)), term=2)
    assert node.only(AppendReply, "b") == AppendReply(
        term=2, accepted=False, index=4, rejected=6, round=1, eligible=True, votes_held_ms=300, fitness=FitnessReport()
    )


def test_append_below_log_base_counts_as_committed() -> None:
    """Entries below the base are committed, so every leader has them and they need no comparison."""
    node = follower_with(4, commit=5)
    entries = [node.machine.log.entry(index) for index in range(1, 6)]
    node.machine.machine.sync()
    node.machine.log.compact(4)
    node.take(AppendReply)
    node.append([], previous=entries[1], term=1, commit=5)
    assert (node.only(AppendReply, "b").index, node.machine.log.last_index) == (4, 5)
    node.append(entries[2:3], previous=entries[1], term=1, commit=5)
    assert (node.only(AppendReply, "b").index, node.machine.log.last_index) == (4, 5)
    more = entries_of(entries[4], BATCHES[5], term=1)
    node.append([*entries[2:], *more], previous=entries[1], term=1, commit=6)
    reply = node.only(AppendReply, "b")
    assert (reply.accepted, reply.index) == (True, 6)
    assert node.machine.machine.get(b"k5") is not None
    assert node.machine.log.base.index == 4


def test_append_is_checked_against_log_base() -> None:
    node = follower_with(4, commit=5)
    node.machine.machine.sync()
    node.machine.log.compact(4)
    before = node.machine.log.base
    forged = Position(4, before.term, 0, bytes(16))
    assert isinstance(raises(lambda: node.append([], previous=forged, term=1)), Diverged)


def test_acknowledgement_is_sent_only_after_sync() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    first = node.machine.log.last
    node.append(entries_of(first, BATCHES[0], term=0), previous=first, term=0)
    assert node.take(AppendReply) == []
    node.sync()
    assert node.only(AppendReply, "b").index == 2


def test_term_is_durable_before_any_response() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    node.append([], previous=node.machine.log.last, term=7)
    assert node.take(AppendReply) == []
    node.sync()
    assert node.only(AppendReply, "b").accepted
    assert node.restarted().machine.term == 7


def test_pending_acknowledgement_is_dropped_after_term_change() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    first = node.machine.log.last
    node.append(entries_of(first, BATCHES[0], term=1), previous=first, term=1)
    node.append([noop(first, term=2)], previous=first, term=2, sender="c")
    node.sync()
    node.tick()
    node.sync()
    node.tick()
    assert [reply.term for reply in node.take(AppendReply)] == [2]


def test_only_locally_durable_entries_are_applied() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    first = node.machine.log.last
    node.append(entries_of(first, BATCHES[0], term=1), previous=first, term=1, commit=2)
    assert (node.machine.commit, node.machine.applied) == (2, 1)
    node.sync()
    node.tick()
    node.sync()
    node.tick()
    assert node.machine.applied == 2


def test_stale_term_append_is_rejected_with_current_term() -> None:
    node = follower_with(2, term=3)
    node.take(AppendReply)
    first = node.machine.log.entry(1)
    node.append([noop(first, term=2)], previous=first, term=2, sender="c")
    assert node.only(AppendReply, "c") == AppendReply(
        term=3, accepted=False, index=0, rejected=0, round=0, eligible=True
    )
    assert node.machine.log.last_index == 3


def test_commit_message_requires_leader_and_matching_entry_term() -> None:
    node = follower_with(3)
    node.hear("c", Commit(term=1, index=4, index_term=1))
    node.hear("b", Commit(term=1, index=4, index_term=9))
    node.hear("b", Commit(term=1, index=9, index_term=1))
    assert node.machine.commit == 0
    node.hear("b", Commit(term=1, index=3, index_term=1))
    assert node.machine.commit == 3


# Counting


def test_a_leader_commits_by_counting_only_entries_of_its_own_term() -> None:
    """Figure 8 of the Raft paper: an entry of an earlier term on a majority may still be overwritten."""
    node = follower_with(2)
    node.become_leader()
    assert node.machine.log.last_index == 4
    node.acknowledge("b", index=3)
    assert node.machine.commit == 0
    node.acknowledge("b", index=4)
    assert node.machine.commit == 4


def test_leader_counts_only_its_synced_entries_toward_commit() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    node.become_leader()
    node.sync()
    node.acknowledge("b")
    results = node.propose(BATCHES[0])
    append = node.take(Append, "b")[-1]
    index = node.machine.log.last_index
    node.hear(
        "b",
        AppendReply(term=node.machine.term, accepted=True, index=index, rejected=0, round=append.round, eligible=True),
    )
    assert node.machine.commit == index - 1
    assert results == []
    node.sync()
    node.tick()
    assert node.machine.commit == index
    assert results == [Applied(index)]


def test_stale_term_acknowledgement_is_ignored() -> None:
    node = follower_with(2, term=3)
    node.become_leader()
    term = node.machine.term
    node.hear(
        "b",
        AppendReply(
            term=term - 1, accepted=True, index=node.machine.log.last_index, rejected=0, round=0, eligible=True
        ),
    )
    assert node.machine.commit == 0
    assert node.machine.leadership is not None
    assert node.machine.leadership.progress["b"].match == 0


def test_acknowledgement_of_unsent_entry_is_malformed() -> None:
    node = SingleMachine()
    node.become_leader()
    with pytest.raises(MalformedMessage):
        node.hear("b", AppendReply(term=node.machine.term, accepted=True, index=99, rejected=0, round=0, eligible=True))
    with pytest.raises(MalformedMessage):  # a future round would confirm reads without a quorum
        node.hear(
            "b", AppendReply(term=node.machine.term, accepted=True, index=1, rejected=0, round=10**15, eligible=True)
        )


def test_next_index_stays_above_match_index() -> None:
    node = follower_with(3)
    node.lead()
    assert node.machine.leadership is not None
    progress = node.machine.leadership.progress["b"]
    match = progress.match
    node.hear("b", AppendReply(term=node.machine.term, accepted=False, index=1, rejected=match, round=0, eligible=True))
    node.hear(
        "b", AppendReply(term=node.machine.term, accepted=False, index=1, rejected=match + 1, round=0, eligible=True)
    )
    assert progress.match == match
    assert progress.next > match


def test_member_that_lost_entries_causes_no_append_loop() -> None:
    node = follower_with(3)
    node.lead()
    assert node.machine.leadership is not None
    node.transport.disconnected("b")
    node.transport.connected("b")
    node.advance(0.05)
    append = node.take(Append, "b")[-1]
    node.hear(
        "b",
        AppendReply(
            term=node.machine.term,
            accepted=False,
            index=1,
            rejected=append.prev_index,
            round=append.round,
            eligible=True,
        ),
    )
    assert node.machine.leadership.progress["b"].lost_entries
    assert node.take(Append, "b") == []
    assert "b" not in node.machine.leadership.successors()


def test_member_that_lost_entries_is_refilled_after_voting_is_suspended() -> None:
    node = follower_with(3)
    node.lead()
    assert node.machine.leadership is not None
    progress = node.machine.leadership.progress["b"]
    had, term = progress.match, node.machine.term
    node.advance(0.05)
    before = node.take(Append, "b")[-1]
    node.advance(0.05)
    append = node.take(Append, "b")[-1]
    node.hear(
        "b",
        AppendReply(term=term, accepted=False, index=2, rejected=append.prev_index, round=append.round, eligible=True),
    )
    node.advance(0.05)
    told = node.take(Append, "b")[-1]
    assert (told.acknowledged_before_loss, told.entries) == (had, ())
    node.hear(
        "b",
        AppendReply(
            term=term, accepted=False, index=2, rejected=told.prev_index, round=told.round, eligible=True, owes=had
        ),
    )
    assert (progress.match, progress.has_acknowledged_entries) == (0, False)
    node.hear("b", AppendReply(term=term, accepted=True, index=had, rejected=0, round=before.round, eligible=True))
    assert progress.match == 0, "it said so before its disk forgot"
    node.advance(0.05)
    probe = node.take(Append, "b")[-1]
    assert probe.prev_index == 1
    node.hear(
        "b", AppendReply(term=term, accepted=True, index=1, rejected=0, round=probe.round, eligible=True, owes=had)
    )
    sent = node.take(Append, "b")[-1]
    assert [entry.index for entry in sent.entries] == list(range(2, had + 1))
    assert sent.acknowledged_before_loss == had
    assert "b" not in node.machine.leadership.successors()
    node.advance(0.05)
    node.hear(
        "b",
        AppendReply(
            term=term, accepted=True, index=had, rejected=0, round=node.take(Append, "b")[-1].round, eligible=True
        ),
    )
    assert progress.has_acknowledged_entries
    assert "b" in node.machine.leadership.successors()


def test_reordered_heartbeat_is_not_treated_as_disk_loss() -> None:
    """Links preserve order within a session, but the detection of a lost disk must not rely on that."""
    node = follower_with(3)
    node.lead()
    assert node.machine.leadership is not None
    progress = node.machine.leadership.progress["b"]
    node.machine.propose(admit(put(b"k", b"v")), lambda _: None)
    node.tick()
    sent = next(append for append in node.take(Append, "b") if append.entries)
    node.advance(0.05)
    overtaking = node.take(Append, "b")[-1]
    last = overtaking.prev_index
    assert last == sent.entries[-1].index
    node.hear(
        "b", AppendReply(term=node.machine.term, accepted=True, index=last, rejected=0, round=sent.round, eligible=True)
    )
    node.hear(
        "b",
        AppendReply(
            term=node.machine.term, accepted=False, index=last - 1, rejected=last, round=overtaking.round, eligible=True
        ),
    )
    assert (progress.match, progress.lost_entries) == (last, False)
    node.advance(0.05)
    later = node.take(Append, "b")[-1]
    node.hear(
        "b",
        AppendReply(
            term=node.machine.term, accepted=False, index=last - 1, rejected=last, round=later.round, eligible=True
        ),
    )
    assert progress.lost_entries
    node.advance(0.05)
    node.hear(
        "b",
        AppendReply(
            term=node.machine.term,
            accepted=True,
            index=last,
            rejected=0,
            round=node.take(Append, "b")[-1].round,
            eligible=True,
        ),
    )
    assert progress.has_acknowledged_entries, "it has them after all"


def test_any_reply_with_a_higher_term_ends_leadership() -> None:
    node = SingleMachine()
    node.lead()
    results = node.propose(BATCHES[0])
    node.hear("c", AppendReply(term=node.machine.term + 5, accepted=False, index=0, rejected=0, round=0, eligible=True))
    assert node.machine.role is Role.FOLLOWER
    assert isinstance(results[0], OutcomeUnknown)


# Elections


def test_no_vote_for_less_up_to_date_log() -> None:
    node = follower_with(2, term=3)
    node.advance(5.0)
    node.links.sent.clear()
    node.hear("c", Vote(term=9, last_index=99, last_term=2, transfer=False))
    node.hear("c", Vote(term=9, last_index=2, last_term=3, transfer=False))
    assert [reply.granted for reply in node.take(VoteReply, "c")] == [False, False]
    node.hear("c", Vote(term=9, last_index=3, last_term=3, transfer=False))
    assert node.only(VoteReply, "c").granted


def test_one_vote_per_term_across_restart() -> None:
    node = SingleMachine()
    node.hear("b", Vote(term=4, last_index=9, last_term=0, transfer=False))
    assert node.only(VoteReply, "b").granted
    node.hear("c", Vote(term=4, last_index=9, last_term=0, transfer=False))
    assert not node.only(VoteReply, "c").granted
    again = node.restarted()
    again.hear("c", Vote(term=4, last_index=9, last_term=0, transfer=False))
    assert not again.only(VoteReply, "c").granted
    again.hear("b", Vote(term=4, last_index=9, last_term=0, transfer=False))
    assert again.only(VoteReply, "b").granted


def test_a_vote_is_durable_before_it_is_sent() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    node.hear("b", Vote(term=4, last_index=9, last_term=0, transfer=False))
    assert node.take(VoteReply) == []
    assert node.restarted().machine.term == 0
    node = SingleMachine(auto_sync=False)
    node.sync()
    node.hear("b", Vote(term=4, last_index=9, last_term=0, transfer=False))
    node.sync()
    assert node.only(VoteReply, "b").granted
    assert node.restarted().machine.voted_for == "b"


def test_a_candidates_own_vote_counts_only_when_it_is_durable() -> None:
    node = SingleMachine("a", auto_sync=False)
    node.tick()
    assert node.machine.role is Role.CANDIDATE
    node.tick()
    assert node.machine.role is Role.CANDIDATE
    node.sync()
    assert node.machine.role is Role.LEADER


def test_a_pre_vote_changes_nothing_and_a_rejection_carries_the_term() -> None:
    node = follower_with(2, term=3)
    node.links.sent.clear()
    node.hear("c", PreVote(term=8, last_index=99, last_term=99))
    reply = node.only(PreVoteReply, "c")
    assert (reply.term, reply.asked_term, reply.granted) == (3, 8, False)
    assert (node.machine.term, node.machine.leader_id) == (3, "b")
    node.advance(5.0)
    node.links.sent.clear()
    node.hear("c", PreVote(term=8, last_index=99, last_term=99))
    assert node.only(PreVoteReply, "c").granted
    assert node.machine.term == 3


def test_pre_vote_rejection_reveals_unknown_members() -> None:
    """The leader may have joined while this node was offline. The node rejects its sessions until it learns of it."""
    node = SingleMachine()
    node.advance(2.0)
    asked = node.take(PreVote, "b")[-1].term
    contacts = tuple((name, f"{name}.test:8201") for name in "abde")
    node.hear("b", PreVoteReply(term=3, asked_term=asked, granted=False, contacts=contacts))
    assert set(node.links.dialled) == {"b", "c", "d", "e"}
    assert node.machine.term == 3


def test_learner_requests_membership_but_never_campaigns() -> None:
    node = SingleMachine("abc", node_id="a")
    first = node.machine.log.last
    payload = membership.encode(membership.initial([*members("bc"), member("a", voter=False)]))
    demotion = follow(first, term=1, cluster_time_ms=0, kind=Kind.MEMBERSHIP, payload=payload)
    node.append([demotion], previous=first, term=1, commit=demotion.index)
    node.advance(5.0)
    assert node.take(PreVote, "c")[-1] == PreVote(term=0, last_index=0, last_term=0)
    for peer in "bc":
        node.hear(peer, PreVoteReply(term=1, asked_term=0, granted=True))
    assert node.machine.role is Role.FOLLOWER


def test_leaderless_node_follows_leader_missing_from_its_log() -> None:
    """All members that it knew may have been replaced while it was offline."""
    node = SingleMachine()
    node.advance(2.0)
    contacts = tuple((name, f"{name}.test:8201") for name in "ade")
    first = node.machine.log.last
    node.hear(
        "d",
        Append(
            term=3,
            prev_index=1,
            prev_term=0,
            prev_digest=first.digest,
            commit=1,
            round=1,
            trim=0,
            quorum_age_ms=0,
            entries=(noop(first, term=3),),
            contacts=contacts,
        ),
    )
    assert (node.machine.leader_id, node.machine.log.last_index) == ("d", 2)
    assert {"d", "e"} <= set(node.links.dialled)
    assert set(node.links.guests) == {"d", "e"}


def test_unknown_candidate_gets_response_at_its_address() -> None:
    node = SingleMachine()
    node.advance(2.0)
    node.links.up.add("d")
    node.hear("d", PreVote(term=7, last_index=99, last_term=6, address="d.test:1"))
    assert (node.links.dialled["d"], set(node.links.guests)) == ("d.test:1", {"d"})
    assert node.only(PreVoteReply, "d").granted
    node.hear("d", Vote(term=7, last_index=99, last_term=6, transfer=False, address="d.test:1"))
    assert node.only(VoteReply, "d") == VoteReply(term=7, granted=True)
    node.append([], previous=node.machine.log.last, term=7)
    assert set(node.links.dialled) == {"b", "c"}


def test_non_members_are_ignored_while_leader_is_in_contact() -> None:
    follower = follower_with(2, term=3)
    assert not follower.machine.has_no_leader
    leader = SingleMachine()
    leader.lead()
    for node in (follower, leader):
        before = (node.machine.term, node.machine.role, node.machine.leader_id)
        node.links.up.add("d")
        node.links.sent.clear()
        last = node.machine.log.last
        for message in (
            Append(
                term=9,
                prev_index=last.index,
                prev_term=last.term,
                prev_digest=last.digest,
                commit=0,
                round=1,
                trim=0,
                quorum_age_ms=0,
            ),
            Vote(term=9, last_index=99, last_term=8, transfer=True, address="d.test:1"),
            PreVote(term=9, last_index=99, last_term=8, address="d.test:1"),
            PreVoteReply(term=9, asked_term=9, granted=False),
            VoteReply(term=9, granted=False),
            AppendReply(term=9, accepted=False, index=0, rejected=0, round=0, eligible=False),
            TimeoutNow(term=9),
            ReadIndex(term=9, question=1),
        ):
            node.receive("d", message)
        assert (node.machine.term, node.machine.role, node.machine.leader_id) == before
        assert "d" not in node.links.dialled
        assert not [to for to, _ in node.links.sent if to == "d"]


def test_leaderless_node_ignores_replies_from_unknown_nodes() -> None:
    node = SingleMachine()
    node.advance(2.0)
    term = node.machine.term
    for message in (
        PreVoteReply(term=9, asked_term=9, granted=False),
        VoteReply(term=9, granted=False),
        AppendReply(term=9, accepted=False, index=0, rejected=0, round=0, eligible=False),
    ):
        node.hear("d", message)
    assert node.machine.term == term


def test_leader_addresses_override_stale_log_until_caught_up() -> None:
    node = SingleMachine()
    first = node.machine.log.last
    moved = (("a", "a.test:8201"), ("b", "b.moved:1"), ("c", "c.test:8201"))
    new = noop(first, term=3)
    node.hear(
        "b",
        Append(
            term=3,
            prev_index=1,
            prev_term=0,
            prev_digest=first.digest,
            commit=2,
            round=1,
            trim=0,
            quorum_age_ms=0,
            entries=(),
            contacts=moved,
        ),
    )
    assert node.links.dialled == {"b": "b.moved:1", "c": "c.test:8201"}
    node.hear(
        "b",
        Append(term=3, prev_index=1, prev_term=0, prev_digest=first.digest, commit=2, round=2, trim=0, quorum_age_ms=0),
    )
    assert node.links.dialled["b"] == "b.moved:1"
    node.hear(
        "b",
        Append(
            term=3,
            prev_index=1,
            prev_term=0,
            prev_digest=first.digest,
            commit=2,
            round=3,
            trim=0,
            quorum_age_ms=0,
            entries=(new,),
        ),
    )
    assert node.links.dialled == {"b": "b.test:8201", "c": "c.test:8201"}


def test_learner_clears_leader_after_losing_contact() -> None:
    node = SingleMachine("abc", node_id="a")
    first = node.machine.log.last
    payload = membership.encode(membership.initial([*members("bc"), member("a", voter=False)]))
    node.append(
        [follow(first, term=1, cluster_time_ms=0, kind=Kind.MEMBERSHIP, payload=payload)], previous=first, term=1
    )
    assert node.machine.leader_id == "b"
    node.advance(5.0)
    assert node.machine.leader_id == ""


def test_node_with_hung_disk_clears_leader_after_losing_contact() -> None:
    node = SingleMachine(auto_sync=False)
    first = node.machine.log.last
    node.append([noop(first, term=3)], previous=first, term=3)
    node.advance(5.0)
    assert (node.machine.leader_id, node.machine.role) == ("", Role.FOLLOWER)
    assert node.take(PreVote) == []


def test_votes_are_ignored_under_live_leader_except_for_transfer() -> None:
    node = follower_with(2, term=3)
    node.hear("c", Vote(term=9, last_index=99, last_term=9, transfer=False))
    assert (node.machine.term, node.take(VoteReply)) == (3, [])
    node.hear("c", Vote(term=9, last_index=99, last_term=9, transfer=True))
    assert node.only(VoteReply, "c").granted


def test_only_current_leader_can_trigger_immediate_election() -> None:
    node = follower_with(2, term=3)
    node.hear("c", TimeoutNow(term=3))
    node.hear("b", TimeoutNow(term=2))
    assert node.machine.role is Role.FOLLOWER
    node.hear("b", TimeoutNow(term=3))
    assert node.machine.role is Role.CANDIDATE
    assert node.only(Vote, "c").transfer


def test_learner_ignores_leadership_transfer() -> None:
    node = SingleMachine()
    first = node.machine.log.last
    payload = membership.encode(membership.initial([*members("bc"), member("a", voter=False)]))
    learner = follow(first, term=1, cluster_time_ms=0, kind=Kind.MEMBERSHIP, payload=payload)
    node.append([learner], previous=first, term=1)
    node.hear("b", TimeoutNow(term=1))
    assert (node.machine.role, node.machine.term) == (Role.FOLLOWER, 1)


def test_late_pre_vote_does_not_depose_leader() -> None:
    node = follower_with(2)
    node.advance(2.0)
    asked = node.take(PreVote, "c")[-1]
    node.append([], previous=node.machine.log.last, term=1)
    node.hear("c", PreVoteReply(term=1, asked_term=asked.term, granted=True))
    assert (node.machine.role, node.machine.term, node.machine.leader_id) == (Role.FOLLOWER, 1, "b")


def test_late_foreign_and_repeated_votes_do_not_count() -> None:
    node = SingleMachine("abcde")
    node.advance(2.0)
    term = node.take(PreVote, "b")[-1].term
    for peer in "bc":
        node.hear(peer, PreVoteReply(term=0, asked_term=term, granted=True))
    assert node.machine.role is Role.CANDIDATE
    node.hear("b", VoteReply(term=term, granted=True))
    node.hear("b", VoteReply(term=term, granted=True))
    node.hear("x", VoteReply(term=term, granted=True))
    node.hear("c", VoteReply(term=term - 1, granted=True))
    assert node.machine.role is Role.CANDIDATE
    node.hear("c", VoteReply(term=term, granted=True))
    assert node.machine.role is Role.LEADER


def test_votes_are_ignored_after_candidate_steps_down() -> None:
    for gives_way_to in (VoteReply(term=3, granted=False), None):
        node = SingleMachine()
        node.advance(2.0)
        node.hear("b", PreVoteReply(term=0, asked_term=1, granted=True))
        assert node.machine.role is Role.CANDIDATE
        if gives_way_to is None:
            node.append([], previous=node.machine.log.last, term=1, sender="c")
        else:
            node.hear("c", gives_way_to)
        assert node.machine.role is Role.FOLLOWER
        node.hear("b", VoteReply(term=1, granted=True))
        assert node.machine.role is Role.FOLLOWER


def test_second_leader_in_same_term_is_fatal() -> None:
    """This happens only if data directories were copied or restored, so neither history can be trusted."""
    node = SingleMachine()
    node.lead()
    entry = node.machine.log.last
    error = raises(lambda: node.append([], previous=entry, term=node.machine.term))
    assert isinstance(error, Diverged)
    assert "data directories were copied or restored" in error.message


def test_leader_without_quorum_steps_down_and_fails_pending_writes() -> None:
    node = SingleMachine()
    node.lead()
    appended = node.propose(BATCHES[0])
    node.machine.leadership.begin_transfer("b", node.now_s)  # type: ignore[union-attr]
    queued = node.propose(BATCHES[1])
    node.advance(0.4)
    assert node.machine.role is Role.FOLLOWER
    assert isinstance(appended[0], OutcomeUnknown)
    assert isinstance(queued[0], NotLeader)


def test_resumed_leader_checks_quorum_before_serving() -> None:
    node = SingleMachine()
    node.lead()
    results = node.read()
    stamp = node.take(Append, "b")[-1].round
    node.now_s += 30.0
    # The acknowledgement had waited in the socket while the process was stopped.
    node.hear(
        "b",
        AppendReply(
            term=node.machine.term,
            accepted=True,
            index=node.machine.log.last_index,
            rejected=0,
            round=stamp,
            eligible=True,
        ),
    )
    assert node.machine.role is Role.FOLLOWER
    assert results == []
    node = SingleMachine()
    node.lead()
    node.now_s += 30.0
    assert isinstance(raises(lambda: node.machine.propose(b"", lambda _: None)), NotLeader)


def test_an_ineligible_node_lets_eligible_ones_campaign_first() -> None:
    node = SingleMachine()
    node.machine.set_eligible(eligible=False)
    node.append([], previous=node.machine.log.last, term=1)
    node.advance(0.61)
    assert node.take(PreVote) == []
    node.advance(0.6)
    assert len(node.take(PreVote)) == 2


def test_a_leader_whose_disk_hangs_steps_down_and_does_not_campaign() -> None:
    node = SingleMachine(auto_sync=False)
    node.sync()
    node.lead()
    results = node.propose(BATCHES[0])
    for _ in range(60):
        node.now_s += 0.05
        for append in node.take(Append, "b")[-1:]:
            node.hear(
                "b",
                AppendReply(
                    term=node.machine.term, accepted=True, index=2, rejected=0, round=append.round, eligible=True
                ),
            )
        node.tick()
    assert node.machine.role is Role.FOLLOWER
    assert isinstance(results[0], OutcomeUnknown)
    node.links.sent.clear()
    node.advance(5.0)
    assert node.take(PreVote) == []
    node.sync()
    node.advance(5.0)
    assert node.take(PreVote) != []


def test_deposed_leader_retains_last_contact_time() -> None:
    node = SingleMachine()
    node.lead()
    for _ in range(100):
        node.now_s += 0.1
        node.acknowledge("b")
    node.hear("b", AppendReply(term=node.machine.term + 1, accepted=False, index=0, rejected=0, round=0, eligible=True))
    assert node.machine.role is Role.FOLLOWER
    assert node.machine.quorum_contact_age_s() < 0.5


# Reads


def test_no_read_before_the_terms_no_op_is_committed() -> None:
    node = follower_with(2)
    node.become_leader()
    results = node.read()
    append = node.take(Append, "b")[-1]
    node.hear(
        "b", AppendReply(term=node.machine.term, accepted=True, index=3, rejected=0, round=append.round, eligible=True)
    )
    assert results == []
    node.acknowledge("b")
    node.acknowledge("b")
    assert results == [4]


def test_read_requires_later_heartbeat_round() -> None:
    node = SingleMachine()
    node.lead()
    node.advance(0.05)
    before = node.take(Append, "b")[-1]
    results = node.read()
    during = node.take(Append, "b")[-1]
    last = node.machine.log.last_index
    node.hear(
        "b",
        AppendReply(term=node.machine.term, accepted=True, index=last, rejected=0, round=before.round, eligible=True),
    )
    assert results == []
    node.hear(
        "b",
        AppendReply(term=node.machine.term, accepted=True, index=last, rejected=0, round=during.round, eligible=True),
    )
    assert results == [last]


def test_many_reads_share_one_round() -> None:
    node = SingleMachine()
    node.lead()
    node.links.sent.clear()
    results: list[object] = []
    for _ in range(50):
        node.machine.read(results.append)
    node.tick()
    append = node.only(Append, "b")
    node.hear(
        "b",
        AppendReply(
            term=node.machine.term,
            accepted=True,
            index=node.machine.log.last_index,
            rejected=0,
            round=append.round,
            eligible=True,
        ),
    )
    assert len(results) == 50


def test_follower_read_waits_for_read_index() -> None:
    node = follower_with(2, commit=1)
    results = node.read()
    question = node.only(ReadIndex, "b").question
    node.hear("b", ReadIndexReply(term=1, question=question, index=3))
    assert results == []
    node.hear("b", Commit(term=1, index=3, index_term=1))
    assert results == [3]


def test_response_from_before_restart_is_ignored() -> None:
    node = follower_with(2, commit=1)
    results = node.read()
    question = node.only(ReadIndex, "b").question
    node.hear("b", ReadIndexReply(term=1, question=question - 1, index=1))
    assert results == []
    assert question > 2**40


def test_reads_are_retried_at_new_leader() -> None:
    node = follower_with(2, commit=1)
    results = node.read()
    old = node.only(ReadIndex, "b").question
    node.append([], previous=node.machine.log.entry(3), term=2, commit=3, sender="c")
    node.advance(0.05)
    new = node.only(ReadIndex, "c").question
    node.hear("b", ReadIndexReply(term=1, question=old, index=1))
    assert results == []
    node.hear("c", ReadIndexReply(term=2, question=new, index=3))
    assert results == [3]


def test_non_leader_rejects_read_index_request() -> None:
    node = follower_with(2, commit=1)
    node.hear("c", ReadIndex(term=1, question=7))
    assert node.only(ReadIndexReply, "c").index is None


def test_read_index_request_to_non_leader_does_not_loop() -> None:
    node = follower_with(2, commit=1)
    node.read()
    node.hear("b", ReadIndexReply(term=1, question=node.only(ReadIndex, "b").question, index=None))
    assert node.take(ReadIndex) == []
    node.advance(0.05)
    assert len(node.take(ReadIndex)) == 1


# Preconditions, revisions, exactly once


def test_preconditions_see_earlier_batches_of_same_entry_and_chunk() -> None:
    node = SingleMachine()
    node.lead()
    first, second, third = [], [], []  # type: ignore[var-annotated]
    for results, batch in (
        (first, put(b"k", b"1", revision=0)),
        (second, put(b"k", b"2", revision=0)),
        (third, put(b"other", b"3", revision=0)),
    ):
        node.machine.propose(admit(batch), results.append)
    node.tick()
    node.acknowledge("b")
    index = node.machine.log.last_index
    assert (first, second, third) == ([Applied(index)], [Conflicted(b"k")], [Applied(index)])
    record = node.machine.machine.get(b"k")
    assert record is not None
    assert (record.value, record.revision) == (b"1", index)


def test_cluster_time_is_time_spent_leading_and_continues_from_the_log() -> None:
    """Cluster time determines when request IDs expire. It excludes leaderless time and ignores local clocks."""
    node = follower_with(0)
    first = node.machine.log.last
    node.append(entries_of(first, BATCHES[0], term=1, time_ms=90_000), previous=first, term=1)
    node.advance(5000.0)
    node.become_leader()
    assert node.machine.log.last.cluster_time_ms == 90_000
    node.now_s += 0.25
    node.propose(BATCHES[1])
    assert node.machine.log.last.cluster_time_ms == pytest.approx(90_250, abs=1)


def test_duplicate_request_is_applied_once() -> None:
    node = SingleMachine()
    node.lead()
    results = [node.propose(put(b"k", b"%d" % n, request=b"r" * 16)) for n in range(3)]
    node.acknowledge("b")
    assert isinstance(results[0][0], Applied)
    assert results[1:] == [[Duplicate(b"response to " + b"r" * 16)]] * 2
    assert node.machine.machine.get(b"k").value == b"0"  # type: ignore[union-attr]


# Membership


def test_no_membership_change_before_the_terms_no_op_and_only_one_at_a_time() -> None:
    node = SingleMachine()
    node.become_leader()
    results: list[object] = []
    change = node.machine.change_members
    assert isinstance(raises(lambda: change(lambda c: c.without("c"), results.append)), Conflict)
    node.acknowledge("b")
    change(lambda c: c.without("c"), results.append)
    assert isinstance(raises(lambda: change(lambda c: c.without("b"), results.append)), Conflict)
    assert node.machine.log.configurations.voters == ("a", "b")
    node.tick()
    node.acknowledge("b")
    assert results == [node.machine.log.last_index]
    change(lambda c: c.without("b"), results.append)


def test_the_terms_no_op_guards_membership_even_when_the_change_before_is_committed() -> None:
    node = follower_with(2, commit=3)
    node.become_leader()
    assert node.machine.log.configurations.index <= node.machine.commit
    error = raises(lambda: node.machine.change_members(lambda c: c.without("c"), lambda _: None))
    assert isinstance(error, Conflict)


def test_voter_removal_is_rejected_if_quorum_needs_unreached_voter() -> None:
    node = SingleMachine()
    node.become_leader()
    node.acknowledge("b")  # not c, whose disk may be new: it reports an empty log
    node.advance(0.05)
    asked = node.take(Append, "c")[-1]
    node.hear(
        "c",
        AppendReply(
            term=node.machine.term, accepted=False, index=1, rejected=asked.prev_index, round=asked.round, eligible=True
        ),
    )
    for gone in ("a", "b"):
        remove = lambda c, gone=gone: c.without(gone)  # noqa: E731
        error = raises(lambda remove=remove: node.machine.change_members(remove, lambda _: None, force=True))
        assert isinstance(error, FailedPrecondition)
        assert "need c " in str(error)
    assert node.machine.log.configurations.voters == ("a", "b", "c")
    node.machine.change_members(lambda c: c.without("c"), lambda _: None)  # the others form a quorum without it


@pytest.mark.parametrize("silent", [False, True], ids=["its session ended", "it is not heard"])
def test_healthy_voter_removal_is_rejected_if_quorum_needs_down_voter(silent: bool) -> None:
    node = SingleMachine()
    node.lead()
    node.acknowledge("c")
    if not silent:
        node.transport.disconnected("c")
    for _ in range(4):
        node.advance(0.1)
        node.acknowledge("b")
    for change in (lambda c: c.without("b"), lambda c: c.with_vote("b", voter=False), lambda c: c.without("a")):
        error = raises(lambda change=change: node.machine.change_members(change, lambda _: None, force=True))
        assert isinstance(error, FailedPrecondition)
        assert "need c " in str(error)
    node.machine.change_members(lambda c: c.without("c"), lambda _: None)


def test_voter_removal_needs_force_if_quorum_needs_lagging_voter() -> None:
    node = SingleMachine()
    node.lead()
    node.acknowledge("c")
    for number in range(AutopilotConfig().max_trailing_logs + 1):
        node.propose(put(b"%d" % number, b"v"))
    node.acknowledge("b")
    node.acknowledge("c", index=2)
    error = raises(lambda: node.machine.change_members(lambda c: c.without("b"), lambda _: None))
    assert isinstance(error, FailedPrecondition)
    assert "need c " in str(error)
    assert "force" in str(error)
    node.machine.change_members(lambda c: c.without("b"), lambda _: None, force=True)
    assert node.machine.log.configurations.voters == ("a", "c")


def test_no_learner_is_promoted_while_another_change_is_not_committed() -> None:
    node = SingleMachine()
    node.lead()
    node.machine.change_members(lambda c: c.with_learner(member("d")), lambda _: None)
    node.tick()
    node.acknowledge("b")
    node.links.up.add("d")
    node.transport.connected("d")
    node.machine.change_members(lambda c: c.without("c"), lambda _: None)
    index = node.machine.log.last_index
    node.tick()
    node.acknowledge("d")  # it has everything, and b does not yet
    assert node.machine.log.configurations.index == index
    node.acknowledge("b")
    node.acknowledge("d")
    assert node.machine.log.configurations.voters == ("a", "b", "d")
    assert node.machine.log.configurations.index == index + 1


def test_transfer_targets_are_connected_voters_with_complete_logs() -> None:
    node = SingleMachine()
    node.lead()
    node.acknowledge("c")
    leadership = node.machine.leadership
    assert leadership is not None
    assert leadership.successors() == ["b", "c"]
    node.machine.change_members(lambda c: c.with_learner(member("d", voter=False)), lambda _: None)
    node.tick()
    node.links.up.add("d")
    node.transport.connected("d")
    node.acknowledge("d")
    assert leadership.progress["d"].match == node.machine.log.last_index
    assert "d" not in leadership.successors()
    leadership.progress["b"].lost_entries = True
    assert leadership.successors() == ["c"]
    node.transport.disconnected("c")
    assert leadership.successors() == []


def test_truncated_membership_change_is_reverted() -> None:
    node = SingleMachine()
    node.lead()
    node.machine.change_members(lambda c: c.without("c"), lambda _: None)
    node.tick()
    log = node.machine.log
    at = log.entry(log.last_index - 1)
    assert log.configurations.voters == ("a", "b")
    node.append([noop(at, term=9)], previous=at, term=9, sender="c")
    assert log.configurations.voters == ("a", "b", "c")
    assert set(node.links.dialled) == {"b", "c"}


# Restart


def test_restart_after_power_loss_reapplies_acknowledged_entries() -> None:
    node = follower_with(4, commit=5)
    assert node.machine.applied == 5
    again = node.restarted()
    assert (again.machine.applied, again.machine.log.last_index) == (0, 5)
    again.append([], previous=again.machine.log.entry(5), term=1, commit=5)
    assert again.machine.machine.state_digest == node.machine.machine.state_digest


def test_state_that_mismatches_log_raises_corruption() -> None:
    node = follower_with(4, commit=5)
    node.state_store.sync()
    other = follower_with(2)
    with pytest.raises(Corruption):
        SingleMachine(journal_store=other.journal_store.crash(), state_store=node.state_store.crash())
    same_place = SingleMachine()
    first = same_place.machine.log.entry(1)
    same_place.append(entries_of(first, *[put(b"other", b"v")] * 4, term=1), previous=first, term=1)
    assert same_place.machine.log.entry(5).term == node.machine.log.entry(5).term
    with pytest.raises(Corruption):
        SingleMachine(journal_store=same_place.journal_store.crash(), state_store=node.state_store.crash())


def test_log_membership_overrides_config_after_restart() -> None:
    node = SingleMachine()
    node.lead()
    node.machine.change_members(lambda c: c.without("c"), lambda _: None)
    node.tick()
    node.acknowledge("b")
    assert node.restarted().machine.log.configurations.voters == ("a", "b")
    assert members("ab")[0].node_id == "a"
