"""Raft components in isolation: entries, messages, progress, proposals, reads, elections and quorums."""

import msgspec
import pytest
from support.virtual.raft_machine import entries_of, member, members, noop, put

from holdfast.cluster.raft import membership, messages
from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.entries import Entry, Position, follows
from holdfast.cluster.raft.membership import Configuration, ConfigurationHistory, Step
from holdfast.cluster.raft.messages import Append, MalformedMessage, ReadIndexReply, Vote
from holdfast.cluster.raft.progress import Mode, Progress
from holdfast.cluster.raft.proposals import Proposals
from holdfast.cluster.raft.quorum import is_majority, reached_by_majority
from holdfast.cluster.raft.reads import Barriers, ReadRounds
from holdfast.cluster.raft.vote_rules import Campaign, Phase, grants_pre_vote, grants_vote, log_is_up_to_date
from holdfast.proto.errors import NotLeader, OutcomeUnknown, Overloaded, Unavailable

# Quorums


def test_a_majority_is_more_than_half() -> None:
    assert [is_majority(count, 3) for count in range(4)] == [False, False, True, True]
    assert [is_majority(count, 4) for count in range(5)] == [False, False, False, True, True]
    assert not is_majority(0, 0)


@pytest.mark.parametrize(
    ("values", "reached"), [([5], 5), ([5, 3], 3), ([5, 3, 1], 3), ([5, 4, 3, 1], 3), ([1, 9, 9, 9, 1], 9)]
)
def test_majority_match_index(values: list[int], reached: int) -> None:
    assert reached_by_majority(values) == reached


# Entries


def test_entry_digest_covers_all_fields_and_previous_entries() -> None:
    (entry,) = entries_of(Position(), put(b"k", b"v"), term=3, time_ms=7)
    assert follows(Position(), entry)
    for changed in (
        msgspec.structs.replace(entry, term=4),
        msgspec.structs.replace(entry, cluster_time_ms=8),
        msgspec.structs.replace(entry, payload=entry.payload + b"x"),
        msgspec.structs.replace(entry, index=2),
        msgspec.structs.replace(entry, digest=bytes(16)),
    ):
        assert not follows(Position(), changed)
    assert not follows(Position(digest=b"\x01" * 16), entry)


def test_term_and_cluster_time_are_monotonic() -> None:
    (entry,) = entries_of(Position(), put(b"k", b"v"), term=3, time_ms=7)
    assert not follows(Position(term=4), entry)
    assert not follows(Position(cluster_time_ms=8), entry)


# Messages


def test_messages_round_trip() -> None:
    made = entries_of(Position(), put(b"k", b"v"), put(b"l", b"w"), term=1)
    for message in (
        Append(
            term=2,
            prev_index=0,
            prev_term=0,
            prev_digest=bytes(16),
            commit=1,
            round=5,
            trim=0,
            quorum_age_ms=0,
            entries=made,
            contacts=(("a", "a:1"),),
        ),
        Vote(term=2, last_index=1, last_term=1, transfer=True),
        ReadIndexReply(term=2, question=2**62, index=None),
    ):
        assert messages.decode(messages.encode(message)) == message


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"\x00",
        b"\xc1",
        msgspec.msgpack.encode([99, 1]),
        msgspec.msgpack.encode([3, -1, 0, 0, False]),
        msgspec.msgpack.encode([3, "1", 0, 0, False]),
        msgspec.msgpack.encode([5, 1, 0, 0, b"short", 0, 0, 0, 0]),
        b"\x91" * 5000,
        bytes(messages.MESSAGE_BYTES_MAX + 1),
    ],
)
def test_invalid_message_bytes_are_malformed(payload: bytes) -> None:
    with pytest.raises(MalformedMessage):
        messages.decode(payload)


def test_non_contiguous_entries_are_malformed() -> None:
    made = entries_of(Position(), put(b"k", b"v"), put(b"l", b"w"), term=2)
    for prev_index, term, entries in ((0, 2, made[::-1]), (1, 2, made), (0, 1, made)):
        append = Append(
            term=term,
            prev_index=prev_index,
            prev_term=0,
            prev_digest=bytes(16),
            commit=0,
            round=0,
            trim=0,
            quorum_age_ms=0,
            entries=entries,
        )
        with pytest.raises(MalformedMessage):
            messages.decode(messages.encode(append))


# Progress


def test_entries_are_sent_only_inside_the_window_and_when_the_match_is_known() -> None:
    progress = Progress(next=5)
    assert not progress.window_is_open(window_bytes=100, window_messages=2)
    progress.acknowledged(4, 1)
    assert progress.window_is_open(window_bytes=100, window_messages=2)
    progress.sent(6, 60)
    progress.sent(7, 60)
    assert not progress.window_is_open(window_bytes=100, window_messages=9)
    progress.acknowledged(6, 2)
    assert progress.window_is_open(window_bytes=100, window_messages=2)
    progress.acknowledged(4, 3)
    assert (progress.match, progress.next) == (6, 8)


def test_append_rejection_restarts_probe_unless_stale() -> None:
    progress = Progress(next=10)
    progress.rejected(9, 4, 1)
    assert (progress.next, progress.mode) == (4, Mode.PROBE)
    progress.acknowledged(6, 3)
    progress.rejected(5, 2, 2)
    assert (progress.match, progress.next, progress.mode, progress.lost_entries) == (6, 7, Mode.PIPELINE, False)
    progress.rejected(6, 2, 4)
    assert progress.lost_entries


# Proposals


def queue(**limits: int) -> Proposals:
    defaults = {"queue_count": 10, "queue_bytes": 100, "group_count": 3, "group_bytes": 50, "groups_in_flight": 1}
    return Proposals(**{**defaults, **limits})


def test_proposal_batching_is_limited_by_count_and_bytes() -> None:
    proposals = queue()
    for size in (10, 10, 10, 30, 25, 1):
        proposals.add(bytes(size), lambda _: None)
    groups = [[len(p.encoded) for p in proposals.take_group()] for _ in range(3)]
    assert groups == [[10, 10, 10], [30], [25, 1]]


def test_proposal_group_grows_while_another_is_in_flight_until_full() -> None:
    proposals = queue()
    assert not proposals.due
    proposals.add(b"x", lambda _: None)
    assert proposals.due
    proposals.appended(7, 2, proposals.take_group())
    due = []
    for _ in range(3):
        proposals.add(b"x", lambda _: None)
        due.append(proposals.due)
    assert due == [False, False, True]
    proposals.take_group()
    proposals.add(b"x", lambda _: None)
    assert not proposals.due
    proposals.applied(7, 2, [Applied(7)])
    assert proposals.due


def test_single_proposal_may_exceed_group_limit() -> None:
    proposals = queue()
    proposals.add(bytes(99), lambda _: None)
    assert len(proposals.take_group()) == 1


def test_full_proposal_queue_rejects_proposals() -> None:
    proposals = queue(queue_count=2)
    proposals.add(b"x", lambda _: None)
    proposals.add(b"x", lambda _: None)
    with pytest.raises(Overloaded):
        proposals.add(b"x", lambda _: None)
    proposals = queue(queue_bytes=10)
    proposals.add(bytes(9), lambda _: None)
    with pytest.raises(Overloaded):
        proposals.add(bytes(2), lambda _: None)


def test_an_abandoned_proposal_is_not_appended() -> None:
    proposals = queue()
    results: list[object] = []
    proposals.add(b"x", results.append).abandon()
    assert proposals.take_group() == []
    assert len(results) == 1


def test_leadership_loss_distinguishes_queued_from_appended_proposals() -> None:
    proposals = queue()
    appended: list[object] = []
    queued: list[object] = []
    proposals.add(b"x", appended.append)
    proposals.appended(7, 2, proposals.take_group())
    proposals.add(b"y", queued.append)
    assert proposals.uncommitted_bytes == 1
    proposals.leadership_lost("b")
    assert isinstance(appended[0], OutcomeUnknown)
    assert isinstance(queued[0], NotLeader)
    assert queued[0].details == {"leader_id": "b"}
    assert proposals.uncommitted_bytes == 0


def test_proposal_does_not_match_entry_from_another_term() -> None:
    proposals = queue()
    results: list[object] = []
    proposals.add(b"x", results.append)
    proposals.appended(7, 2, proposals.take_group())
    proposals.applied(7, 3, [Applied(7)])
    assert isinstance(results[0], OutcomeUnknown)


# Reads


def test_read_round_covers_only_earlier_requests() -> None:
    rounds, answers = ReadRounds(), []  # type: ignore[var-annotated]
    rounds.ask(("b", 1), lambda index: answers.append(("first", index)))
    rounds.begin(10, 5)
    rounds.ask(("b", 2), lambda index: answers.append(("second", index)))
    rounds.echoed(10)
    assert answers == [("first", 5)]
    rounds.begin(11, 6)
    rounds.echoed(10)
    rounds.abandon()
    assert answers == [("first", 5), ("second", None)]


def test_read_barrier_waits_for_read_index_and_apply() -> None:
    barriers = Barriers(count_max=2, first_question=40)
    results: list[object] = []
    barriers.add(results.append)
    question = barriers.ask("b", 1.0)
    assert question == 41
    assert barriers.ask("b", 1.0) is None
    barriers.record_response(99, 1)
    barriers.record_response(question, 8)
    barriers.applied(7)
    assert results == []
    barriers.applied(8)
    assert results == [8]


def test_read_index_requests_are_retried_and_bounded() -> None:
    barriers = Barriers(count_max=1, first_question=0)
    results: list[object] = []
    barriers.add(results.append)
    with pytest.raises(Overloaded):
        barriers.add(results.append)
    first = barriers.ask("b", 1.0)
    assert first is not None
    assert barriers.unanswered("b", now_s=1.2, patience_s=0.3) == []
    assert barriers.unanswered("b", now_s=1.4, patience_s=0.3) == [first]
    assert barriers.unanswered("b", now_s=1.5, patience_s=0.3) == []
    assert not barriers.has_open
    assert barriers.unanswered("c", now_s=1.5, patience_s=0.3) == []
    assert barriers.has_open
    barriers.record_response(first, 3)
    second = barriers.ask("c", 2.0)
    barriers.record_response(second or 0, 3)
    assert results == []
    barriers.fail(lambda: Unavailable("stopping"))
    assert isinstance(results[0], Unavailable)
    barriers.add(results.append)


# Elections


def test_a_log_is_compared_by_term_first() -> None:
    def newer(term: int, index: int) -> bool:
        return log_is_up_to_date(candidate_term=term, candidate_index=index, last_term=3, last_index=7)

    assert [newer(3, 7), newer(3, 8), newer(4, 1)] == [True, True, True]
    assert [newer(3, 6), newer(2, 99)] == [False, False]


def test_vote_granting_rules() -> None:
    def vote(*, term: int = 4, voted: str | None = None, good: bool = True) -> bool:
        return grants_vote(asked_term=term, own_term=4, voted_for=voted, candidate="b", up_to_date=good)

    assert vote()
    assert vote(voted="b")
    assert not vote(voted="c")
    assert not vote(term=3)
    assert not vote(good=False)


def test_pre_vote_granting_rules() -> None:
    def pre_vote(*, term: int = 5, good: bool = True, held: bool = False) -> bool:
        return grants_pre_vote(asked_term=term, own_term=4, up_to_date=good, votes_held=held)

    assert pre_vote()
    assert not pre_vote(term=4)
    assert not pre_vote(good=False)
    assert not pre_vote(held=True)


def test_a_campaign_counts_voters_once_and_reports_its_majority() -> None:
    campaign = Campaign()
    campaign.begin(Phase.VOTE, 4)
    voters = ("a", "b", "c")
    assert not campaign.granted(Phase.VOTE, 4, "a", voters)
    assert not campaign.granted(Phase.VOTE, 4, "a", voters)
    assert not campaign.granted(Phase.VOTE, 4, "x", voters)
    assert not campaign.granted(Phase.VOTE, 3, "b", voters)
    assert not campaign.granted(Phase.PRE_VOTE, 4, "b", voters)
    assert campaign.granted(Phase.VOTE, 4, "b", voters)


# Membership


def test_initial_members_ignore_order_and_reject_duplicates() -> None:
    assert membership.initial(members("cab")) == membership.initial(members("abc"))
    with pytest.raises(ValueError, match="twice"):
        membership.initial(members("aa"))


def test_a_member_joins_as_a_learner_and_is_promoted_only_if_it_asked_to_vote() -> None:
    three = membership.initial(members("abc"))
    four = three.with_learner(member("d"))
    assert (four.voters, four.promoting) == (("a", "b", "c"), ("d",))
    assert four.promoted("d").voters == ("a", "b", "c", "d")
    assert four.promoted("d").promoting == ()
    assert three.with_learner(member("d", voter=False)).promoting == ()
    assert four.without("d") == three
    assert membership.decode(membership.encode(four)) == four


def test_demoted_member_votes_only_after_catching_up() -> None:
    three = membership.initial(members("abc"))
    demoted = three.with_vote("b", voter=False)
    assert (demoted.voters, demoted.promoting, len(demoted.members)) == (("a", "c"), (), 3)
    again = demoted.with_vote("b", voter=True)
    assert (again.voters, again.promoting) == (("a", "c"), ("b",))
    assert again.promoted("b") == three.with_vote("b", voter=True) == three
    assert again.with_vote("b", voter=False) == demoted


def test_configurations_follow_the_log_through_truncation_and_trimming() -> None:
    history = ConfigurationHistory(Step())
    configurations = [Configuration(members("abc"[:count])) for count in (1, 2, 3)]
    changes: list[tuple[str, ...]] = []
    history.on_change(lambda: changes.append(history.voters))
    for index, configuration in zip((1, 5, 9), configurations, strict=True):
        history.append(index, configuration)
    history.truncate(9)
    history.truncate(9)
    assert changes == [("a",), ("a", "b"), ("a", "b", "c"), ("a", "b")]
    assert history.at(4).configuration == configurations[0]
    history.compact(7)
    assert (history.index, history.current, history.previous) == (5, configurations[1], configurations[1])
    history.append(12, configurations[2])
    history.truncate(12)
    assert history.current == configurations[1]


def test_no_op_entry_has_empty_payload() -> None:
    assert isinstance(noop(Position(), term=1), Entry)
    assert noop(Position(), term=1).payload == b""
