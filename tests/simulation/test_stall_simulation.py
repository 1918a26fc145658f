"""Whole nodes recover from stalls without an operator, and serve nothing meanwhile. See `make simulate-stalls`."""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from unittest import mock

import pytest
from support.virtual.replication_sim.run import set_up
from support.virtual.replication_sim.runner import simulate
from support.virtual.replication_sim.world import World
from support.virtual.simulated_worker import SimulatedWorker
from support.virtual.stall_simulation import (
    EXTENTS,
    FAULTS,
    GRACE_S,
    Fault,
    StallWorld,
    block_writes,
    inject,
    run_scenario,
    stall_disks,
    stalled_disks,
    wake_isolated,
)

from holdfast.core.audit.reads import BatchAudit
from holdfast.core.request import Consistency, Operation, Request
from holdfast.proto.errors import NoLeader
from holdfast.server.config import SealSettings


def check(scenario: Callable[[StallWorld], Awaitable[None]], size: int = 3) -> None:
    result = run_scenario(scenario, size=size)
    assert not result.violation, "\n".join([*result.trace, result.violation])


@asynccontextmanager
async def without_leader(world: StallWorld, seconds: float = GRACE_S + 5) -> AsyncIterator[None]:
    with stalled_disks(world.clusters):
        await world.write_for(seconds)
        assert not any(node.running_node().consensus.raft.leads() for node in world.clusters)
        yield


def stale_read(world: StallWorld) -> Request:
    path = world.acknowledged[0]
    return Request(operation=Operation.READ, path=path, token=world.token, consistency=Consistency.STALE, timeout_s=60)


@pytest.mark.parametrize("fault", [fault for fault in FAULTS if fault not in (block_writes, wake_isolated)])
def test_cluster_recovers_from_fault_on_one_node_a_majority_and_all(fault: Fault) -> None:
    async def scenario(world: StallWorld) -> None:
        for extent in EXTENTS:
            await inject(world, fault, extent)

    check(scenario)


@pytest.mark.parametrize(("fault", "extent"), [(block_writes, "all"), (wake_isolated, "one")])
def test_woken_node_keeps_its_keys_only_if_a_majority_answers(fault: Fault, extent: str) -> None:
    check(lambda world: inject(world, fault, extent))


def test_waking_node_serves_only_its_status_and_the_seal() -> None:
    """The node follows a leader and has caught up, but no challenge is answered."""

    async def scenario(world: StallWorld) -> None:
        node, other = (each for each in world.clusters if not each.running_node().consensus.raft.leads())
        worker = await SimulatedWorker.start(node, random.Random(0))
        node.before_crash = worker.kill
        parts = node.running_node()
        parts.consensus.raft._machine.majority.challenge = lambda *_: None
        await other.request("update", "sys/seal", token=world.token)
        async with parts.requests.watches.open([stale_read(world)], heartbeat_s=5) as watch:
            with world.pausable():
                await world.pause(node, GRACE_S + 1)
            await asyncio.sleep(7)
            assert watch.ended
        assert parts.consensus.raft.contact().is_current
        write = Request(operation=Operation.UPDATE, path="secret/data/x", data={"data": {}}, token=world.token)
        for core in (parts.requests.core, worker._core):
            for request in (stale_read(world), write):
                with pytest.raises(NoLeader, match="was paused"):
                    await core.handle(request)
        with pytest.raises(NoLeader, match="was paused"):  # a batch that the worker evaluated before the pause
            await worker._link.call("submit", b"", float("inf"), False)
        for path in ("sys/storage/raft/configuration", "sys/host-info", "sys/metrics"):
            with pytest.raises(NoLeader, match="was paused"):
                await node.request("read", path, token=world.token)
        await node.run(parts.keys.sealing.unseal_members())
        assert not other.unsealed
        status = (await node.request("read", "sys/seal-status")).data
        assert (status["sealed"], status["ready"]) == (False, False)
        assert "was paused" in status["next_step"]
        assert 0 < status["seal_in_ms"] <= (GRACE_S - 7) * 1000
        await node.request("update", "sys/seal", token=world.token)
        assert not node.unsealed

    check(scenario)


def test_single_node_recovers_from_disk_stall() -> None:
    check(lambda world: inject(world, stall_disks, "all"), size=1)


def test_stale_reads_stop_after_grace_period_without_leader() -> None:
    async def scenario(world: StallWorld) -> None:
        worker = await SimulatedWorker.start(world.clusters[0], random.Random(0))
        world.clusters[0].before_crash = worker.kill
        cores = [worker._core, *(node.running_node().requests.core for node in world.clusters)]
        request = stale_read(world)
        async with without_leader(world, GRACE_S - 5):
            assert all([await core.handle(request) for core in cores])
            await asyncio.sleep(10)
            for core in cores:
                with pytest.raises(NoLeader, match="not even stale reads"):
                    await core.handle(request)
                with pytest.raises(NoLeader):
                    await core.read_all([request, request])
                assert await core.read_batch({0: request}) == {}
        await world.check_recovery()
        assert all([await core.handle(request) for core in cores])

    check(scenario)


def test_worker_without_leader_does_not_flood_main_process_with_read_barriers() -> None:
    async def scenario(world: StallWorld) -> None:
        worker = await SimulatedWorker.start(world.clusters[0], random.Random(0))
        world.clusters[0].before_crash = worker.kill
        async with without_leader(world):
            with mock.patch.object(worker._link, "call", wraps=worker._link.call) as call, pytest.raises(NoLeader):
                await worker.request("read", world.acknowledged[0], token=world.token)
            assert [each.args[0] for each in call.call_args_list].count("read_barrier") == 1

    check(scenario, size=1)


def test_stalled_secondaries_stay_unsealed_and_serve_nothing_although_they_reach_their_primary() -> None:
    async def scenario(world: World) -> None:
        secondaries = (world.paris, world.rome)
        for cluster in secondaries:
            cluster.settings["seal"] = SealSettings()
        await set_up(world)
        with stalled_disks(secondaries):
            await world.admin(world.london, "update", "secret/data/a", {"data": {"value": "new"}})
            assert await world.admin(world.rome, "read", "secret/data/a", consistency=Consistency.STALE)
            await asyncio.sleep(3 * GRACE_S)
            assert not any(cluster.running_node().consensus.raft.leads() for cluster in secondaries)
            with pytest.raises(NoLeader):
                await world.admin(world.rome, "read", "secret/data/a", consistency=Consistency.STALE)
            with pytest.raises(NoLeader):
                await world.admin(world.rome, "update", "secret/data/a", {"data": {"value": "forwarded"}})
        await asyncio.sleep(GRACE_S)
        assert all(cluster.unsealed for cluster in secondaries)
        assert await world.read(world.rome, "secret/a") == "new"

    result = simulate(0, World, scenario, "simulate-replication")
    assert not result.violation, result.report()


def test_stale_read_whose_audit_outlasts_grace_period_is_withheld(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(world: StallWorld) -> None:
        async with without_leader(world, GRACE_S - 5):
            monkeypatch.setattr(BatchAudit, "wait", lambda _audit: asyncio.sleep(10, {}))
            with pytest.raises(NoLeader):
                await world.clusters[0].running_node().requests.core.handle(stale_read(world))

    check(scenario, size=1)


def test_watch_ends_after_grace_period_without_leader() -> None:
    async def scenario(world: StallWorld) -> None:
        watches = world.clusters[0].running_node().requests.watches
        async with watches.open([stale_read(world)], heartbeat_s=5) as watch, without_leader(world, GRACE_S + 15):
            assert watch.ended

    check(scenario, size=1)


def test_node_without_leader_can_be_sealed_and_gets_no_root_key() -> None:
    async def scenario(world: StallWorld) -> None:
        sender, receiver, _ = world.clusters
        async with without_leader(world):
            await receiver.request("update", "sys/seal", token=world.token)
            await sender.run(sender.running_node().keys.sealing.unseal_members())
            assert not receiver.unsealed
        await asyncio.sleep(5)
        await sender.run(sender.running_node().keys.sealing.unseal_members())
        assert receiver.unsealed

    check(scenario)


def test_status_tells_missing_leader_from_isolation() -> None:
    async def scenario(world: StallWorld) -> None:
        node = world.clusters[0]
        async with without_leader(world):
            status = (await node.request("read", "sys/seal-status")).data
            assert "reaches a majority, but no leader" in status["next_step"]
            assert status["seal_in_ms"] is None
            node.running_node().endpoint.close_sessions()
            await asyncio.sleep(5)
            status = (await node.request("read", "sys/seal-status")).data
            assert "no contact with a majority" in status["next_step"]
            assert 9000 <= status["seal_in_ms"] <= 10_000

    check(scenario)


def test_token_reads_no_node_state_after_grace_period_without_leader() -> None:
    async def scenario(world: StallWorld) -> None:
        node = world.clusters[0]
        async with without_leader(world, GRACE_S - 5):
            await node.request("read", "sys/metrics", token=world.token)
            await asyncio.sleep(10)
            for path in ("sys/metrics", "sys/in-flight-req"):
                with pytest.raises(NoLeader):
                    await node.request("read", path, token=world.token)

    check(scenario, size=1)
