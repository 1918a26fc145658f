"""Which challenges a node answers, and which responses it counts as contact."""

from functools import partial

import pytest
from support.virtual.raft_machine import HISTORY, SingleMachine

from holdfast.cluster.raft import membership
from holdfast.cluster.raft.entries import Kind, follow
from holdfast.cluster.raft.history import NO_HISTORY, History
from holdfast.cluster.raft.messages import LogReport, ReadIndex, ReadIndexReply
from holdfast.cluster.raft.timing import Timing

SILENCE_S = 60.0
CHALLENGE = ReadIndex(term=0, question=7, is_challenge=True)
REPORT = LogReport(last_term=0, last_index=1, voters=("a", "b", "c"))
OTHER_HISTORY = History(b"o" * 16, HISTORY.index, committed=True)

create_node = partial(SingleMachine, timing=Timing(heartbeat_s=0.04, idle_heartbeat_s=0.04))


def await_challenge(node: SingleMachine, report: LogReport | None = REPORT) -> ReadIndexReply:
    """Return the response to the challenge that the node sends after a silence."""
    node.advance(SILENCE_S)
    return ReadIndexReply(term=0, question=node.only(ReadIndex, "b").question, index=None, report=report)


def has_contact(node: SingleMachine) -> bool:
    return node.machine.contact().majority_age_s < SILENCE_S


def answers(node: SingleMachine, challenger: str, history: History | None = None) -> bool:
    node.receive(challenger, CHALLENGE, history)
    return bool(node.take(ReadIndexReply))


def test_contact_dates_from_sending_the_challenge() -> None:
    node = create_node()
    response = await_challenge(node)
    for age_s in (5, 10):
        node.advance(5)
        node.hear("b", response)
        assert node.machine.contact().majority_age_s == age_s


def test_contact_confirms_no_leader_and_no_read() -> None:
    node = create_node()
    results = node.read()
    node.hear("b", await_challenge(node))
    assert has_contact(node)
    assert node.machine.contact().leader_age_s == SILENCE_S
    assert not results


def test_node_with_quorum_contact_sends_no_challenge() -> None:
    node = create_node()
    node.lead()
    node.take(ReadIndex)
    for _ in range(40):
        node.acknowledge("b")
    assert not node.take(ReadIndex)


def test_response_to_unknown_challenge_is_no_contact() -> None:
    node = create_node()
    node.hear("b", ReadIndexReply(term=0, question=await_challenge(node).question + 1, index=None, report=REPORT))
    assert not has_contact(node)


def test_response_of_earlier_release_is_no_contact() -> None:
    node = create_node()
    node.hear("b", await_challenge(node, report=None))
    assert not has_contact(node)


@pytest.mark.parametrize("history", [OTHER_HISTORY, NO_HISTORY])
def test_other_history_neither_gives_nor_gets_contact(history: History) -> None:
    node = create_node()
    node.hear("b", await_challenge(node), history)
    assert not has_contact(node)
    assert not answers(node, "b", history)
    assert answers(node, "b")


def test_node_of_unfinished_founding_gives_no_contact() -> None:
    assert not answers(create_node(history=NO_HISTORY), "b")


def test_disk_that_lost_entries_gives_no_contact() -> None:
    node = create_node()
    node.machine.log.mark_log_incomplete()
    assert not answers(node, "b")
    node.hear("b", await_challenge(node))
    assert not has_contact(node)


@pytest.mark.parametrize("removed", ["a", "c"])
def test_removal_of_either_node_ends_responses_before_it_is_durable(removed: str) -> None:
    node = create_node(auto_sync=False)
    assert answers(node, "c")
    log = node.machine.log
    payload = membership.encode(log.configurations.current.without(removed))
    entry = follow(log.last, term=1, cluster_time_ms=0, kind=Kind.MEMBERSHIP, payload=payload)
    node.append([entry], previous=log.last, term=1)
    assert not answers(node, "c")
