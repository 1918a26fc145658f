"""Tracking of pending writes. A batch may omit preconditions only on records that have no pending write."""

from collections.abc import Sequence

from support.virtual.raft_machine import SingleMachine, put

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.messages import AppendReply
from holdfast.cluster.raft.proposals import Proposal, Proposals

KEY, OTHER = b"sk", b"so"


def proposals(*written: Sequence[bytes]) -> tuple[Proposals, list[Proposal]]:
    made = Proposals(queue_count=10, queue_bytes=100, group_count=10, group_bytes=100, groups_in_flight=10)
    return made, [made.add(b"x", lambda _: None, keys) for keys in written]


def test_batch_is_pending_from_queue_until_applied() -> None:
    made, _ = proposals([KEY])
    assert made.write_any([OTHER, KEY])
    assert not made.write_any([OTHER])
    made.appended(5, 1, made.take_group())
    assert made.write_any([KEY])
    made.applied(5, 1, [Applied(5)])
    assert not made.write_any([KEY])


def test_key_is_pending_until_all_its_batches_are_applied() -> None:
    made, _ = proposals([KEY], [KEY, OTHER])
    first, second = made.take_group()
    made.appended(5, 1, [first])
    made.appended(6, 1, [second])
    made.applied(5, 1, [Applied(5)])
    assert made.write_any([KEY])
    made.applied(6, 1, [Applied(6)])
    assert not made.write_any([KEY, OTHER])


def test_batch_with_unknown_outcome_is_pending_until_applied() -> None:
    made, (proposal,) = proposals([KEY])
    made.appended(5, 1, made.take_group())
    proposal.abandon()
    assert made.write_any([KEY])
    made.applied(5, 1, [Applied(5)])
    assert not made.write_any([KEY])


def test_abandoned_queued_batch_is_not_pending() -> None:
    made, (proposal,) = proposals([KEY])
    proposal.abandon()
    assert made.take_group() == []
    assert not made.write_any([KEY])


def test_all_keys_are_pending_until_leader_applies_no_op() -> None:
    node = SingleMachine()
    assert node.machine.stable_position([OTHER]) is None
    node.become_leader()
    assert node.machine.stable_position([OTHER]) is None  # another leader's entry may be pending
    node.acknowledge("b")
    assert node.machine.stable_position([OTHER]) is not None


def test_entries_of_earlier_leadership_are_pending_after_reelection() -> None:
    node = SingleMachine()
    node.lead()
    node.machine.propose(admit(put(KEY, b"v")), lambda _: None, [KEY])
    node.tick()
    assert node.machine.stable_position([KEY]) is None
    assert node.machine.stable_position([OTHER]) is not None
    node.hear("b", AppendReply(term=node.machine.term + 1, accepted=False, index=0, rejected=0, round=0, eligible=True))
    assert node.machine.stable_position([KEY]) is None
    node.become_leader()
    assert node.machine.stable_position([KEY]) is None
    node.acknowledge("b")
    assert node.machine.machine.revision(KEY)
    assert node.machine.stable_position([KEY]) is not None
