"""RaftNode on asyncio: a single node, three nodes over in-process links, and the release of waiters."""

import asyncio
import random
import socket
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any
from unittest.mock import Mock

import pytest
import uvloop
from support.node.memory_home import MemoryHome
from support.node.memory_store import MemoryStore
from support.virtual.raft_cluster import LoopCluster, LoopLinks, LoopNetwork, running, until
from support.virtual.raft_machine import HISTORY, SingleMachine, member, members, put

from holdfast.cluster.raft.consensus import LARGE_RECORD_BYTES, Applied, Conflicted, Duplicate, Role
from holdfast.cluster.raft.fitness import Impairment
from holdfast.cluster.raft.history import NO_HISTORY
from holdfast.cluster.raft.lineage import encode_opening
from holdfast.cluster.raft.messages import TimeoutNow
from holdfast.cluster.raft.node import RaftNode, _transfer_timeout_error
from holdfast.cluster.raft.raft import Raft
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import (
    AlreadyExists,
    Conflict,
    Diverged,
    FailedPrecondition,
    InvalidArgument,
    NoLeader,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    StorageFailed,
    Unavailable,
)
from holdfast.server.telemetry.cluster_limits import observe_raft_queues
from holdfast.storage.batch import Batch, Put
from holdfast.storage.keys import frame

WAIT_S = 20.0


async def followers_of(cluster: LoopCluster) -> list[RaftNode]:
    leader = await cluster.leader()
    return [node for node in cluster.nodes.values() if node is not leader]


async def test_large_record_yields_to_event_loop() -> None:
    async with running("a") as cluster:
        node = await cluster.leader()
        for key, size in ((b"small", 1), (b"large", LARGE_RECORD_BYTES + 1)):
            await node.propose(put(key, bytes(size)), timeout_s=WAIT_S)
        turns = list[bytes]()
        for key in (b"small", b"large"):
            asyncio.get_running_loop().call_soon(turns.append, key)
            await node.get(key)
            assert turns == ([] if key == b"small" else [b"small", b"large"])


async def test_single_voter_becomes_leader_immediately_and_stores_records() -> None:
    async with running("a") as cluster:
        node = await cluster.leader()
        first = await node.propose(put(b"k", b"1", request=b"r"), timeout_s=WAIT_S)
        assert isinstance(first, Applied)
        assert await node.propose(put(b"k", b"2", request=b"r"), timeout_s=WAIT_S) == Duplicate(b"response to r")
        assert await node.propose(put(b"k", b"2", revision=0), timeout_s=WAIT_S) == Conflicted(b"k")
        record = await node.get(b"k")
        assert record is not None
        assert (record.value, record.revision) == (b"1", first.revision)
        assert await node.duplicate_of(b"r") == b"response to r"
        assert await node.duplicate_of(b"s") is None
        assert await node.read_barrier(timeout_s=WAIT_S) >= first.revision


async def test_children_are_listed_from_the_local_state() -> None:
    async with running("a") as cluster:
        node = await cluster.leader()
        key = b"s" + frame(b"one") + frame(b"two")
        await node.propose(Batch(puts=(Put(key, b"v"), Put(b"s" + frame(b"x"), b"v"))), timeout_s=WAIT_S)
        assert await node.children(b"s", b"", 10) == [(frame(b"x"), True, False), (frame(b"one"), False, True)]


async def test_listeners_get_changes_and_roles_until_unsubscribed() -> None:
    async with running("a") as cluster:
        node = await cluster.leader()
        changes: list[tuple[int, list[bytes]]] = []
        stop = node.subscribe(lambda index, keys: changes.append((index, list(keys))))
        outcome = await node.propose(put(b"k", b"1"), timeout_s=WAIT_S)
        assert isinstance(outcome, Applied)
        assert changes == [(outcome.revision, [b"k"])]
        stop()
        await node.propose(put(b"k", b"2"), timeout_s=WAIT_S)
        assert len(changes) == 1


async def test_three_nodes_replicate_and_read_writes() -> None:
    async with running("abc") as cluster:
        for n in range(20):
            await cluster.write(put(b"k", b"%d" % n))
            for node in cluster.nodes.values():
                await node.read_barrier(timeout_s=WAIT_S)
                record = await node.get(b"k")
                assert record is not None
                assert record.value == b"%d" % n
        for follower in await followers_of(cluster):
            with pytest.raises(NotLeader):
                await follower.propose(put(b"k", b"x"), timeout_s=WAIT_S)


async def test_concurrent_writes_are_batched_into_entries() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        before = leader.status().last_index
        outcomes = await asyncio.gather(*(leader.propose(put(b"k%d" % n, b"v"), timeout_s=WAIT_S) for n in range(200)))
        assert all(isinstance(outcome, Applied) for outcome in outcomes)
        assert leader.status().last_index - before < 20


async def test_dead_leader_is_replaced_and_catches_up() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        await leader.propose(put(b"before", b"1"), timeout_s=WAIT_S)
        dead = leader.status().node_id
        await cluster.kill(dead)
        successor = await cluster.leader()
        await successor.propose(put(b"after", b"2"), timeout_s=WAIT_S)
        await cluster.start(dead)
        await cluster.everywhere(b"before", b"1")
        await cluster.everywhere(b"after", b"2")


async def test_power_loss_of_all_nodes_keeps_acknowledged_writes() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        for n in range(30):
            await leader.propose(put(b"k%d" % n, b"v%d" % n), timeout_s=WAIT_S)
        for node_id in "abc":
            await cluster.kill(node_id)
        await cluster.start_all()
        await cluster.leader()
        for n in range(30):
            await cluster.everywhere(b"k%d" % n, b"v%d" % n)


async def test_isolated_leader_steps_down_and_reports_unknown_outcome() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        cluster.network.isolate(leader.status().node_id)
        with pytest.raises(OutcomeUnknown):
            await leader.propose(put(b"k", b"lost?"), timeout_s=WAIT_S)
        assert leader.status().role is not Role.LEADER
        with pytest.raises(NoLeader):
            await leader.read_barrier(timeout_s=0.05)
        await until(lambda: leader.status().quorum_contact_age_s > 0.3)
        others = [node for node in cluster.nodes.values() if node is not leader]
        await until(lambda: any(node.status().ready for node in others))
        cluster.network.isolate()
        await until(lambda: leader.status().leader_id not in ("", leader.status().node_id))


async def test_without_a_quorum_a_write_times_out_with_an_unknown_outcome() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        cluster.network.isolate("a", "b", "c")
        with pytest.raises(OutcomeUnknown):
            await leader.propose(put(b"k", b"v"), timeout_s=0.01)


async def test_leadership_is_transferred_on_request() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        writes = [asyncio.ensure_future(leader.propose(put(b"k%d" % n, b"v"), timeout_s=WAIT_S)) for n in range(5)]
        await asyncio.gather(*writes)
        target = (await followers_of(cluster))[0].status().node_id
        await cluster.leader_that_reached(target)
        assert await leader.transfer_leadership(target, timeout_s=WAIT_S) == target
        assert (await cluster.leader()).status().node_id == target
        with pytest.raises(NotLeader):
            await leader.transfer_leadership(timeout_s=WAIT_S)
        with pytest.raises(FailedPrecondition):
            await cluster.nodes[target].transfer_leadership("nobody", timeout_s=WAIT_S)


async def test_ineligible_leader_transfers_leadership_only_to_eligible_member() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        for node in await followers_of(cluster):
            node.set_eligible(eligible=False)
        await until(lambda: sum(peer.eligible for peer in leader.status().peers) == 1)
        leader.set_eligible(eligible=False)
        assert isinstance(await leader.propose(put(b"k", b"v"), timeout_s=WAIT_S), Applied)
        follower = (await followers_of(cluster))[0]
        follower.set_eligible(eligible=True)
        await until(lambda: follower.status().ready)


async def test_leader_tracks_low_disk_of_connected_members() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        low, other = await followers_of(cluster)
        low.set_impaired(Impairment.DISK_LOW, is_impaired=True)
        await until(lambda: leader.low_on_disk() == {low.status().node_id})
        assert other.low_on_disk() == frozenset()
        cluster.network.isolate(low.status().node_id)
        await until(lambda: leader.low_on_disk() == frozenset())


async def test_a_node_joins_as_a_learner_is_promoted_and_can_be_removed() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        await leader.propose(put(b"k", b"v"), timeout_s=WAIT_S)
        await cluster.start("d", initial=())
        index = await leader.add_member(member("d"), timeout_s=WAIT_S)
        assert index <= leader.status().last_index

        def promoted() -> bool:
            return [p.member.voter for p in leader.status().peers if p.member.node_id == "d"] == [True]

        await until(promoted)
        await cluster.everywhere(b"k", b"v")
        with pytest.raises(AlreadyExists):
            await leader.add_member(member("d"), timeout_s=WAIT_S)
        await settled(lambda: leader.remove_member("d", timeout_s=WAIT_S))
        assert [p.member.node_id for p in leader.status().peers] == ["a", "b", "c"]
        with pytest.raises(NotFound):
            await leader.remove_member("d", timeout_s=WAIT_S)
        await until(lambda: len(cluster.nodes["d"].status().peers) == 3)


async def reached(leader: RaftNode) -> None:
    """Wait until all members have responded to a new leader. Until then it rejects voter removals."""
    await until(lambda: all(peer.match_index >= leader.status().commit_index > 0 for peer in leader.status().peers))


async def settled(change: Callable[[], Awaitable[int]]) -> int:
    """Repeat a membership change while the one before is being committed."""
    while True:
        try:
            return await change()
        except Conflict:
            await asyncio.sleep(0.005)


async def test_voter_is_demoted_and_promoted() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        await reached(leader)

        def voters() -> list[str]:
            return [peer.member.node_id for peer in leader.status().peers if peer.member.voter]

        for node_id in {"a", "b", "c"} - {leader.status().node_id}:
            await settled(partial(leader.set_voter, node_id, voter=False, timeout_s=WAIT_S))
        assert voters() == [leader.status().node_id]
        assert isinstance(await leader.propose(put(b"k", b"v"), timeout_s=WAIT_S), Applied)
        await cluster.everywhere(b"k", b"v")
        with pytest.raises(FailedPrecondition):
            await leader.set_voter(leader.status().node_id, voter=False, timeout_s=WAIT_S)
        with pytest.raises(NotFound):
            await leader.set_voter("d", voter=True, timeout_s=WAIT_S)
        for node_id in "abc":
            await settled(partial(leader.set_voter, node_id, voter=True, timeout_s=WAIT_S))
        await until(lambda: voters() == ["a", "b", "c"])


async def test_demoted_leader_steps_down() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        await reached(leader)
        await leader.set_voter(leader.status().node_id, voter=False, timeout_s=WAIT_S)
        others = [node for node in cluster.nodes.values() if node is not leader]
        await until(lambda: any(node.status().ready for node in others))
        assert leader.status().role is not Role.LEADER


async def test_a_leader_removes_itself_and_steps_down() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        await reached(leader)
        gone = leader.status().node_id
        await until(lambda: all(peer.match_index > 1 for peer in leader.status().peers))  # otherwise it is rejected
        await leader.remove_member(gone, timeout_s=WAIT_S)
        others = [node for node in cluster.nodes.values() if node is not leader]
        await until(lambda: any(node.status().ready for node in others))
        assert leader.status().role is not Role.LEADER
        assert all(p.member.node_id != gone for node in others for p in node.status().peers)


async def test_the_last_voter_cannot_be_removed() -> None:
    async with running("a") as cluster:
        leader = await cluster.leader()
        with pytest.raises(FailedPrecondition):
            await leader.remove_member("a", timeout_s=WAIT_S)


async def test_batches_that_a_replica_could_not_apply_are_rejected() -> None:
    async with running("a") as cluster:
        node = await cluster.leader()
        for batch in (
            Batch(puts=(Put(b"k", b"1"), Put(b"k", b"2"))),
            Batch(puts=(Put(b"k", b"1"),), deletes=(b"k",)),
            Batch(puts=(Put(b"", b"1"),)),
            Batch(deletes=(b"k" * 4001,)),
            Batch(puts=(Put(b"k", bytes(2 * 1024 * 1024)),)),
            put(b"k", b"v", request=b"r" * 65),
        ):
            with pytest.raises(InvalidArgument):
                await node.propose(batch, timeout_s=WAIT_S)
        large = Batch(puts=(Put(b"k", bytes(2 * 1024 * 1024 - 100)),))
        assert isinstance(await node.propose(large, timeout_s=WAIT_S), Applied)


async def test_failed_sync_stops_node_and_fails_waiters() -> None:
    async with running("a") as cluster:
        node = await cluster.leader()
        cluster.stores["a"][0].fail_next_sync = True
        with pytest.raises(StorageFailed):
            await node.propose(put(b"k", b"v"), timeout_s=WAIT_S)
        assert isinstance(cluster.fatal["a"], StorageFailed)
        for call in (
            node.propose(put(b"k", b"v"), timeout_s=WAIT_S),
            node.read_barrier(timeout_s=WAIT_S),
            node.get(b"k"),
        ):
            with pytest.raises(StorageFailed):
                await call


async def test_stop_releases_all_waiters() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader_that_reached()
        machine = leader._machine
        assert machine is not None
        assert machine.leadership is not None
        machine.leadership.end_lease()  # under which the read would not wait
        waits = [
            asyncio.ensure_future(leader.propose(put(b"k", b"v"), timeout_s=WAIT_S)),
            asyncio.ensure_future(leader.read_barrier(timeout_s=WAIT_S)),
            asyncio.ensure_future(leader.remove_member("a", timeout_s=WAIT_S)),
        ]
        await asyncio.sleep(0)
        cluster.network.isolate("a", "b", "c")
        await leader.stop()
        results = await asyncio.gather(*waits, return_exceptions=True)
        assert [type(result) for result in results] == [OutcomeUnknown, NoLeader, OutcomeUnknown]
        with pytest.raises(Unavailable):
            await leader.propose(put(b"k", b"v"), timeout_s=WAIT_S)


async def test_cancelled_waiter_is_cleaned_up() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        write = asyncio.ensure_future(leader.propose(put(b"k", b"v"), timeout_s=WAIT_S))
        read = asyncio.ensure_future(leader.read_barrier(timeout_s=WAIT_S))
        await asyncio.sleep(0)
        write.cancel()
        read.cancel()
        await asyncio.gather(write, read, return_exceptions=True)
        assert isinstance(await leader.propose(put(b"k", b"w"), timeout_s=WAIT_S), Applied)


async def test_nodes_configured_with_different_members_fail_stop_and_say_why() -> None:
    cluster = LoopCluster("ab")
    await cluster.start("a")
    await cluster.start("b", initial=members("abc"))
    try:
        await until(lambda: bool(cluster.fatal))
        error = next(iter(cluster.fatal.values()))
        assert isinstance(error, Diverged)
        assert "initial_members" in error.message
    finally:
        await cluster.stop()


async def test_log_is_retained_for_recently_seen_member() -> None:
    limits = Limits(log_tail=5, trim_step=5)
    async with running("abc", limits=limits) as cluster:
        leader = await cluster.leader()
        away = (await followers_of(cluster))[0].status().node_id
        await cluster.kill(away)
        for n in range(40):
            await leader.propose(put(b"k%d" % n, b"v"), timeout_s=WAIT_S)
        assert leader._running().log.base.index < 10
        await cluster.start(away)
        await until(lambda: all(node._running().log.base.index > 20 for node in cluster.nodes.values()))
        for node_id in "abc":
            await cluster.kill(node_id)
        await cluster.start_all()
        await cluster.leader()
        await cluster.everywhere(b"k0", b"v")
        await cluster.everywhere(b"k39", b"v")
        assert all(home.installs == 0 for _, home in cluster.stores.values())


async def test_follower_keeps_running_after_separate_recovery_of_another_member() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        await leader.propose(put(b"k", b"1"), timeout_s=WAIT_S)
        one, other = await followers_of(cluster)
        await one.read_barrier(timeout_s=WAIT_S)
        for node in (leader, one):
            assert not node.judge(other.status().node_id, b"recovery" + leader.history_header())
            assert node.judge(other.status().node_id, b"")
        assert cluster.fatal == {}
        await leader.propose(put(b"k", b"2"), timeout_s=WAIT_S)


async def test_recovery_of_another_history_stops_no_node() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        await leader.propose(put(b"k", b"1"), timeout_s=WAIT_S)
        one = (await followers_of(cluster))[0]
        await one.read_barrier(timeout_s=WAIT_S)
        for history in (HISTORY, NO_HISTORY):
            assert one.judge(leader.status().node_id, encode_opening(b"recovery", history))
        assert cluster.fatal == {}


async def test_node_excluded_by_recovery_stops_permanently() -> None:
    async with running("abc") as cluster:
        leader = await cluster.leader()
        await leader.propose(put(b"k", b"1"), timeout_s=WAIT_S)
        one = (await followers_of(cluster))[0]
        await one.read_barrier(timeout_s=WAIT_S)
        told: list[bytes] = []
        one._on_left_behind = told.append
        assert not one.judge(leader.status().node_id, b"recovery" + leader.history_header())
        assert told == [b"recovery"]
        assert isinstance(cluster.fatal[one.status().node_id], Diverged)
        assert not one.judge(leader.status().node_id, b"")


def test_a_transfer_that_may_still_happen_has_an_unknown_outcome() -> None:
    leadership = SingleMachine("abc")
    leadership.lead()
    machine = leadership.machine
    assert machine.leadership is not None
    machine.transfer("c")
    assert isinstance(_transfer_timeout_error(machine.leadership), Unavailable), "c has not caught up and was not asked"
    machine.transfer("b")
    leadership.tick()
    assert leadership.take(TimeoutNow, "b")
    leadership.acknowledge("b")
    leadership.advance(0.2)
    assert isinstance(_transfer_timeout_error(machine.leadership), OutcomeUnknown)
    assert isinstance(_transfer_timeout_error(None), OutcomeUnknown)


@pytest.mark.parametrize(("due_s", "timer_s"), [(100.5, 100.5), (99.0, 101.0 + Timing.tick_s)])
async def test_only_work_that_was_due_before_a_tick_waits_for_the_tick_interval(due_s: float, timer_s: float) -> None:
    times_s = iter([100.0, 101.0])
    node = RaftNode(
        member=member("a"),
        initial_members=members("abc"),
        journal_store=MemoryStore(),
        state=MemoryHome(),
        links=LoopLinks(LoopNetwork(), "a"),
        runtime=Runtime(monotonic=lambda: next(times_s), rng=random.Random(1), on_fatal=lambda _error: None),
    )
    node._loop = asyncio.get_running_loop()
    node._machine = Mock(due_s=due_s, turns=node._turns)
    node._tick()
    node._timer.cancel()
    assert node._timer_due_s == timer_s


@pytest.mark.parametrize("run_loop", [asyncio.run, uvloop.run])
def test_cpu_starved_node_drains_sockets_before_tick(
    run_loop: Callable[[Coroutine[Any, Any, None]], None],
) -> None:
    """Heartbeats and other overdue work take priority over requests until the node has ticked."""

    async def main() -> None:
        now_s, story = 0.0, []
        node = RaftNode(
            member=member("a"),
            initial_members=members("abc"),
            journal_store=MemoryStore(),
            state=MemoryHome(),
            links=LoopLinks(LoopNetwork(), "a"),
            runtime=Runtime(
                monotonic=lambda: now_s, rng=random.Random(1), on_fatal=lambda error: story.append(repr(error))
            ),
        )
        await node.start()
        machine = node._running()
        step = machine.doTick
        machine.doTick = lambda: story.append("stepped") or step()
        near, far = socket.socketpair()
        with near, far:
            near.setblocking(False)
            asyncio.get_running_loop().add_reader(near, lambda: story.append(f"heard {near.recv(1).decode()}"))
            assert not node.overdue()
            now_s = 10.0
            far.send(b"x")
            assert node.overdue()
            node._on_timer()
            assert node.overdue()
            await until(lambda: "stepped" in story)
            assert story[:2] == ["heard x", "stepped"]
            assert not node.overdue()
            asyncio.get_running_loop().remove_reader(near)
        await node.stop()

    run_loop(main())


async def test_requests_do_not_wait_for_idle_tick(monkeypatch: pytest.MonkeyPatch) -> None:
    """As while a vote is syncing to a slow disk: the election is overdue, but no tick can advance it."""
    now_s = 10.0
    node = RaftNode(
        member=member("a"),
        initial_members=members("abc"),
        journal_store=MemoryStore(),
        state=MemoryHome(),
        links=LoopLinks(LoopNetwork(), "a"),
        runtime=Runtime(
            monotonic=lambda: now_s, rng=random.Random(1), on_fatal=lambda error: pytest.fail(f"fatal: {error}")
        ),
    )
    monkeypatch.setattr(Raft, "due_s", 1.0)
    await node.start()
    assert not node.overdue()
    await node.stop()


async def test_full_queues_are_reported_as_limits() -> None:
    limits = Limits(queue_count=2, reads=2)
    async with running(limits=limits) as cluster:
        leader = await cluster.leader()
        follower, _ = await followers_of(cluster)
        writes, _ = observe_raft_queues(leader, limits)
        _, reads = observe_raft_queues(follower, limits)
        pending = asyncio.gather(
            *(leader.propose(put(b"key", b"value"), timeout_s=WAIT_S) for _ in range(3)),
            *(follower.read_barrier(timeout_s=WAIT_S) for _ in range(3)),
            return_exceptions=True,
        )
        await asyncio.sleep(0)
        assert [(limit.in_use(), limit.reached) for limit in (writes, reads)] == [(2, 1)] * 2
        assert sum(isinstance(outcome, Overloaded) for outcome in await pending) == 2
