"""The history ID: when a node binds to one, and what it accepts from peers that have another or none."""

import pytest
from structlog.testing import capture_logs
from support.virtual.raft_machine import HISTORY, SingleMachine, entries_of, noop, put

from holdfast.cluster.raft import messages, recovery
from holdfast.cluster.raft.entries import Entry, Kind, Position, follow
from holdfast.cluster.raft.history import FOUNDING_INDEX, NO_HISTORY, History
from holdfast.cluster.raft.lineage import decode_opening, encode_opening
from holdfast.cluster.raft.membership import Step
from holdfast.cluster.raft.recent_peers import REPORTED_S
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.feature_level import FLOOR_LEVEL, SEAL_KEY

OTHER = History(b"o" * 16, FOUNDING_INDEX, committed=True)
PROPOSED = History(b"p" * 16, FOUNDING_INDEX)
ASSIGNED = History(b"a" * 16, 4, committed=True)


def append(previous: Entry | Position, *entries: Entry, term: int = 9, commit: int = 0) -> messages.Append:
    return messages.Append(
        term=term,
        prev_index=previous.index,
        prev_term=previous.term,
        prev_digest=previous.digest,
        commit=commit,
        round=1,
        trim=0,
        quorum_age_ms=0,
        entries=entries,
    )


def assignment(previous: Entry | Position, history: History) -> Entry:
    return follow(previous, term=1, cluster_time_ms=0, kind=Kind.NOOP, payload=history.id)


def with_data(history: History, node_id: str = "a") -> SingleMachine:
    """Return a follower in term 1 that has committed three entries, and whose leader is silent."""
    node = SingleMachine(history=history, node_id=node_id)
    first = noop(node.machine.log.last, term=1)
    node.append([first, *entries_of(first, put(b"k", b"v"), term=1)], previous=node.machine.log.last, term=1, commit=3)
    node.advance(10.0)
    node.links.sent.clear()
    return node


@pytest.mark.parametrize(
    ("own", "peer"),
    [
        (HISTORY, OTHER),
        (HISTORY, NO_HISTORY),
        (NO_HISTORY, OTHER),
        (ASSIGNED, OTHER),
        (NO_HISTORY, History(b"a" * 16, 3, committed=True)),
    ],
)
def test_nothing_is_accepted_from_another_history(own: History, peer: History) -> None:
    node = with_data(own)
    with capture_logs() as logs:
        for message in (
            messages.PreVote(term=9, last_index=99, last_term=8),
            messages.PreVoteReply(term=9, asked_term=2, granted=False),
            messages.Vote(term=9, last_index=99, last_term=8, transfer=True),
            messages.VoteReply(term=9, granted=True),
            append(node.machine.log.last),
            messages.AppendReply(term=9, accepted=False, index=0, rejected=0, round=0, eligible=True),
            messages.ReadIndex(term=9, question=1),
            messages.SnapshotOffer(
                term=9, id=bytes(16), attempt=1, at=Position(99, 8), members=Step(), files=(), state_digest=bytes(16)
            ),
        ):
            node.hear("b", message, peer)
    guard = node.machine.history_guard
    assert (node.machine.term, node.links.sent, node.machine.log.history) == (1, [], own)
    assert not guard.admits_call(peer)
    assert ([log["event"] for log in logs], guard.foreign_peers) == (["peer_history_differs"], ("b",))
    node.advance(REPORTED_S + 1)
    assert guard.foreign_peers == ()


def test_first_leader_appends_no_data_until_its_id_is_committed() -> None:
    node = SingleMachine(fresh=True)
    node.become_leader()
    node.propose(put(b"k", b"v"))
    log = node.machine.log
    assert (log.last_index, len(log.history.id), log.history.committed) == (FOUNDING_INDEX, 16, False)
    node.acknowledge("b")
    assert (log.last_index, log.history.committed) == (FOUNDING_INDEX + 1, True)
    assert node.restarted(fresh=True).machine.log.history == log.history


def test_uncommitted_id_yields_to_another_founding_in_the_same_term() -> None:
    node = SingleMachine(fresh=True)
    initial = node.machine.log.last
    node.become_leader()
    node.hear("b", append(initial, term=1), OTHER)
    assert not node.machine.log.log_complete, "an earlier disk may have been a member of that cluster"
    node.hear("b", append(initial, assignment(initial, OTHER), term=1, commit=2), OTHER)
    assert (node.machine.log.history, node.machine.applied, node.machine.leader_id) == (OTHER, 2, "b")


def test_vote_in_an_abandoned_founding_gives_no_vote_in_an_older_cluster() -> None:
    node = SingleMachine(fresh=True)
    node.hear("b", messages.Vote(term=1, last_index=1, last_term=0, transfer=False, founding=True))
    assert node.only(messages.VoteReply, "b").granted
    node.hear("c", messages.Vote(term=9, last_index=99, last_term=8, transfer=False))
    assert not node.only(messages.VoteReply, "c").granted
    node.hear("c", append(node.machine.log.last, commit=99))
    assert not node.machine.log.log_complete


def test_replaced_disk_binds_only_to_a_leader() -> None:
    node = SingleMachine(fresh=True)
    node.hear("c", messages.PreVote(term=9, last_index=99, last_term=8), OTHER)
    node.hear("b", append(node.machine.log.last), HISTORY)
    assert node.machine.log.history == HISTORY


@pytest.mark.parametrize(("own", "peer"), [(HISTORY, PROPOSED), (ASSIGNED, PROPOSED), (ASSIGNED, NO_HISTORY)])
def test_node_without_the_id_gets_no_vote_and_is_not_followed(own: History, peer: History) -> None:
    node = with_data(own)
    for message in (
        messages.PreVote(term=9, last_index=99, last_term=8),
        messages.Vote(term=9, last_index=99, last_term=8, transfer=False),
        append(node.machine.log.last),
    ):
        node.hear("c", message, peer)
    reply = node.only(messages.PreVoteReply, "c")
    assert (reply.granted, reply.founded, node.machine.term) == (False, True, 1)


def test_upgraded_cluster_gets_an_id() -> None:
    node = with_data(NO_HISTORY)
    node.lead()
    assert node.machine.log.history == NO_HISTORY
    node.propose(put(SEAL_KEY, bytes([FLOOR_LEVEL])))
    node.acknowledge("b")
    node.acknowledge("b")
    assert node.machine.log.history.committed


def test_member_that_missed_the_assignment_binds_with_its_entry() -> None:
    node = with_data(NO_HISTORY)
    last = node.machine.log.last
    node.hear("b", append(last, term=1, commit=4), ASSIGNED)
    assert node.machine.log.history == NO_HISTORY
    node.hear("b", append(last, assignment(last, ASSIGNED), term=1, commit=4), ASSIGNED)
    assert node.machine.log.history == ASSIGNED


def test_truncated_assignment_is_forgotten() -> None:
    node = with_data(NO_HISTORY)
    last = node.machine.log.last
    node.hear("b", append(last, assignment(last, ASSIGNED), term=1), History(ASSIGNED.id, 4))
    node.hear("c", append(last, noop(last, term=2), term=2, commit=4), NO_HISTORY)
    assert (node.machine.applied, node.machine.log.history) == (4, NO_HISTORY)


@pytest.mark.parametrize("other", [OTHER, NO_HISTORY])
def test_recovery_rejects_survivors_of_different_histories(other: History) -> None:
    machines = [with_data(HISTORY).machine, with_data(other, "c").machine]
    reports = [recovery.survey(one.log, one.machine, node_id=one.node_id, cluster_name="x") for one in machines]
    with pytest.raises(FailedPrecondition, match="separately founded"):
        recovery.plan(reports)


@pytest.mark.parametrize("history", [HISTORY, NO_HISTORY])
def test_opening_names_the_history_of_a_lineage(history: History) -> None:
    assert decode_opening(encode_opening(b"\xc1" * 32, history)) == (b"\xc1" * 32, history)
    assert encode_opening(b"", history) == b""
