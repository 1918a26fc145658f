"""Nodes return from old disk images and from pauses. `make simulate-members` runs more seeds."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import msgspec
import pytest
from support.seeds import sample_seeds
from support.virtual.key_services import KeyServices, declare
from support.virtual.members_sim import resizing, restores, streams
from support.virtual.members_sim.machine import Machine
from support.virtual.members_sim.run import run_scenario, run_seed
from support.virtual.members_sim.world import GRACE_S, REACH_S, RECOVERY_S, MemberWorld

from holdfast.cluster.raft.timing import Timing
from holdfast.cluster.seal.providers.processes import ProviderProcesses
from holdfast.server.config import RaftSettings
from holdfast.server.process import identity

SIMULATE = Path(__file__).with_name("simulate_replication.py")
KEY_ID = "alias/holdfast"


@pytest.mark.parametrize("seed", sample_seeds(range(20), in_ci=4))
def test_no_seed_violates_an_invariant(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violation, result.report()


async def add_voter(world: MemberWorld) -> None:
    await resizing.add_member(world)
    if world.voters != world.members:
        await resizing.promote_member(world)


def test_node_that_is_paused_just_after_its_restart_is_abandoned_by_a_recovery() -> None:
    async def scenario(world: MemberWorld) -> None:
        for _ in range(2):
            await add_voter(world)
        survivor, *lost = world.members
        await resizing.restart(world, lost[0])
        await asyncio.sleep(0.3)  # less than the interval of the quorum guard's timer
        with world.paused(lost):
            await survivor.recover()
            await survivor.start()
            await world.admit(survivor)
            await asyncio.sleep(GRACE_S + 1)
        await asyncio.sleep(REACH_S)
        for node in lost:
            await world.check_not_outdated(node, "second cluster")
            assert (await node.read_status()).get("abandoned")

    result = run_scenario(scenario)
    assert not result.violation, result.report()


@pytest.fixture
def services(monkeypatch: pytest.MonkeyPatch) -> KeyServices:
    services = KeyServices()
    monkeypatch.setattr(ProviderProcesses, "run", services.run)
    return services


async def grow_with_auto_unseal(world: MemberWorld) -> None:
    """Grow the cluster to three voters, which unseal themselves with the key `KEY_ID`."""
    seal = declare("awskms", {"key_id": KEY_ID})
    for node in world.clusters:
        node.settings["seal"] = msgspec.structs.replace(seal, seal_on_quorum_loss=True, quorum_loss_grace=GRACE_S)
    await resizing.restart(world, world.members[0])
    for _ in range(2):
        await add_voter(world)
    await asyncio.sleep(REACH_S)


async def restart_sealed(nodes: Sequence[Machine]) -> None:
    for node in nodes:
        await node.stop()
    for node in nodes:
        await node.start()


async def recover_apart(world: MemberWorld, survivor: Machine) -> None:
    world.streams.isolate(survivor.name)
    await survivor.recover()
    await survivor.start()
    await world.admit(survivor)


async def check_abandoned(world: MemberWorld, lost: Sequence[Machine]) -> None:
    await asyncio.sleep(GRACE_S)
    for node in lost:
        status = await node.read_status()
        assert (status["sealed"], status.get("abandoned")) == (True, True)
    await world.exclude(lost)


@pytest.mark.usefixtures("services")
@pytest.mark.parametrize("seals_on_quorum_loss", [True, False])
def test_restarted_nodes_that_elect_a_leader_before_they_meet_a_recovery_stay_sealed(
    seals_on_quorum_loss: bool,
) -> None:
    async def scenario(world: MemberWorld) -> None:
        await grow_with_auto_unseal(world)
        survivor, *lost = world.members
        for node in lost:
            await node.stop()
            seal = node.settings["seal"]
            node.settings["seal"] = msgspec.structs.replace(seal, seal_on_quorum_loss=seals_on_quorum_loss)
        await recover_apart(world, survivor)
        await restart_sealed(lost)
        await asyncio.sleep(2)
        assert (await lost[0].read_status())["leader_id"]
        world.streams.isolate()
        await check_abandoned(world, lost)

    result = run_scenario(scenario)
    assert not result.violation, result.report()


def test_sealed_nodes_that_reach_their_provider_before_the_recovered_node_stay_sealed(services: KeyServices) -> None:
    async def scenario(world: MemberWorld) -> None:
        await grow_with_auto_unseal(world)
        survivor, *lost = world.members
        services.disabled.add(KEY_ID)
        await restart_sealed(lost)
        await asyncio.sleep(REACH_S)
        await recover_apart(world, survivor)
        await asyncio.sleep(2 * GRACE_S)
        services.disabled.clear()
        unwraps = services.unwraps
        assert await world.wait_until(lambda: services.unwraps > unwraps, RECOVERY_S)
        world.streams.isolate()
        await check_abandoned(world, lost)

    result = run_scenario(scenario)
    assert not result.violation, result.report()


@pytest.mark.parametrize("is_recovered", [True, False])
def test_sealed_nodes_that_wake_use_auto_unseal_unless_a_member_was_recovered(
    is_recovered: bool, services: KeyServices
) -> None:
    async def scenario(world: MemberWorld) -> None:
        await grow_with_auto_unseal(world)
        survivor, *lost = world.members
        services.disabled.add(KEY_ID)
        await restart_sealed(lost)
        await asyncio.sleep(REACH_S)
        with world.paused(lost):
            world.streams.isolate(survivor.name)
            if is_recovered:
                await recover_apart(world, survivor)
            await asyncio.sleep(GRACE_S + 1)
            services.disabled.clear()
        await asyncio.sleep(2)  # the nodes elect a leader before they reach the third
        if is_recovered:
            world.streams.isolate()
            await check_abandoned(world, lost)
        else:
            await asyncio.sleep(GRACE_S)
            assert all(node.unsealed for node in lost)
            await world.exclude([survivor])

    result = run_scenario(scenario)
    assert not result.violation, result.report()


@pytest.mark.usefixtures("services")
@pytest.mark.parametrize("has_written", [False, True])
@pytest.mark.parametrize("standstill", ["pause", "restart"])
def test_nodes_that_meet_a_recovery_long_after_their_standstill_seal_unless_a_client_has_written(
    standstill: str, has_written: bool
) -> None:
    async def scenario(world: MemberWorld) -> None:
        await grow_with_auto_unseal(world)
        survivor, *lost = world.members
        if standstill == "pause":
            with world.paused(lost):
                await recover_apart(world, survivor)
                await asyncio.sleep(GRACE_S + 1)
        else:
            for node in lost:
                await node.stop()
            await recover_apart(world, survivor)
            await restart_sealed(lost)
        await asyncio.sleep(4 * GRACE_S)
        for node in lost:
            await world.read(node, world.acknowledged[0])
        if has_written:
            await world.write(lost[0])
        world.streams.isolate()
        if has_written:
            await asyncio.sleep(GRACE_S)
            assert all(node.unsealed for node in lost)
            await world.exclude(lost)
        else:
            await check_abandoned(world, lost)

    result = run_scenario(scenario)
    assert not result.violation, result.report()


@pytest.mark.usefixtures("services")
def test_idle_majority_ignores_the_recovery_of_a_member_that_it_has_met_since_its_pause() -> None:
    async def scenario(world: MemberWorld) -> None:
        await grow_with_auto_unseal(world)
        late, *majority = world.members
        world.streams.isolate(late.name)
        with world.paused(majority):
            await asyncio.sleep(GRACE_S + 1)
        await asyncio.sleep(2 * GRACE_S)
        world.streams.isolate()
        await asyncio.sleep(2 * GRACE_S)
        await world.exclude([late])
        await late.recover()
        await late.start()
        await asyncio.sleep(GRACE_S)
        assert all(node.unsealed for node in majority)
        assert (await majority[0].read_status())["recovered_apart"]

    result = run_scenario(scenario)
    assert not result.violation, result.report()


async def recover_by_mistake(world: MemberWorld) -> Machine:
    """Recover one member while the others keep serving, and return it."""
    recovered = world.members[0]
    await world.exclude([recovered])
    await world.check_serving(world.members)
    await recovered.recover()
    await recovered.start()
    await asyncio.sleep(REACH_S)
    await world.check_serving(world.members)
    return recovered


@pytest.mark.usefixtures("services")
def test_nodes_that_exited_for_a_mistaken_recovery_serve_once_their_marks_are_cleared() -> None:
    async def scenario(world: MemberWorld) -> None:
        await grow_with_auto_unseal(world)
        recovered = await recover_by_mistake(world)
        for node in world.members:
            node.is_healthy = False
        await restart_sealed(world.members)
        await asyncio.sleep(REACH_S)
        await recovered.stop()
        for node in world.members:
            marked = identity.read(node.folder)
            assert marked is not None
            assert marked.left_behind
            identity.write(node.folder, msgspec.structs.replace(marked, left_behind=""))
        await restart_sealed(world.members)
        await world.check_serving(world.members)

    result = run_scenario(scenario)
    assert not result.violation, result.report()


@pytest.mark.usefixtures("services")
def test_nodes_that_a_mistaken_recovery_abandoned_use_auto_unseal_again_after_an_operator_unseals_them() -> None:
    async def scenario(world: MemberWorld) -> None:
        await grow_with_auto_unseal(world)
        recovered = await recover_by_mistake(world)
        world.streams.isolate(recovered.name)
        await restart_sealed(world.members)
        await asyncio.sleep(2)  # the nodes elect a leader before they reach the third
        world.streams.isolate()
        await asyncio.sleep(GRACE_S)
        await recovered.stop()
        for node in world.members:
            assert (await node.read_status()).get("abandoned")
            await node.try_to_unseal()
        await asyncio.sleep(0.1)  # the cleared flag reaches the disk
        await restart_sealed(world.members)
        await world.check_serving(world.members)

    result = run_scenario(scenario)
    assert not result.violation, result.report()


@pytest.mark.usefixtures("services")
def test_node_that_rejoins_a_recovered_cluster_uses_auto_unseal() -> None:
    async def scenario(world: MemberWorld) -> None:
        await grow_with_auto_unseal(world)
        survivor, *lost = world.members
        await world.exclude(lost)
        await survivor.recover()
        await survivor.start()
        await world.check_serving([survivor])
        await lost[0].wipe()
        await lost[0].start()
        address = f"{lost[0]}:8200"
        await world.change_members(
            "join", {"node_id": lost[0].name, "cluster_address": address, "api_address": address}
        )
        await world.check_serving(lost[:1])

    result = run_scenario(scenario)
    assert not result.violation, result.report()


@pytest.mark.parametrize("latency_s", [0.001, 0.035])
def test_auto_unseal_after_a_restart_waits_only_for_a_member_that_is_down(
    latency_s: float, services: KeyServices, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def check_wait(world: MemberWorld, nodes: Sequence[Machine], wait_s: float) -> None:
        unwraps = services.unwraps
        await restart_sealed(nodes)
        for _ in range(1000):  # `wait_until` is too coarse
            if services.unwraps >= unwraps + len(nodes):
                break
            await asyncio.sleep(0.01)
        await asyncio.sleep(wait_s + 0.05)
        assert all(node.unsealed for node in nodes)
        await world.check_serving(nodes)

    async def scenario(world: MemberWorld) -> None:
        await grow_with_auto_unseal(world)
        monkeypatch.setattr(streams, "LATENCY_S", latency_s)
        for node in world.members:
            await check_wait(world, [node], 0)
        await check_wait(world, world.members, 0)
        await world.exclude(world.members[:1])
        await check_wait(world, world.members, Timing().meeting_s)

    result = run_scenario(scenario)
    assert not result.violation, result.report()


def test_model_finds_an_own_write_whose_index_and_term_the_members_have_trimmed() -> None:
    async def scenario(world: MemberWorld) -> None:
        founder = world.members[0]
        for node in world.clusters:
            node.settings["raft"] = RaftSettings(log_tail=10)
        await add_voter(world)
        await world.change_members("demote", {"server_id": founder.name})
        for _ in range(40):
            await world.check_serving(world.members)
        founder.is_healthy = False
        await founder.restore(founder.images[0])
        world.streams.isolate(founder.name)
        await founder.start()
        await asyncio.sleep(1)
        await founder.try_to_unseal()
        await world.write(founder)  # like a background job's, this write is not recorded in `own_write`
        world.streams.isolate()
        await restores.bring_back(world, founder)

    result = run_scenario(scenario)
    assert not result.violation, result.report()
    assert result.counts["restored member kept the write of a background job"] == 1


@pytest.mark.exhaustive
@pytest.mark.slow
def test_seed_is_deterministic_across_processes() -> None:
    environment = os.environ | {"PYTHONPATH": str(SIMULATE.parents[1]), "PYTHONHASHSEED": "1"}
    command = [sys.executable, SIMULATE, "--scenario", "members", "3:3"]
    replay = subprocess.run(command, env=environment, capture_output=True, check=True)
    assert replay.stdout.decode().startswith("\n".join(run_seed(3).trace))
