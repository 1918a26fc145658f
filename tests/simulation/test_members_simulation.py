"""Nodes return from old disk images and from pauses. `make simulate-members` runs more seeds."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from support.seeds import sample_seeds
from support.virtual.members_sim import resizing, restores
from support.virtual.members_sim.run import run_scenario, run_seed
from support.virtual.members_sim.world import GRACE_S, REACH_S, MemberWorld

from holdfast.cluster.seal.providers.manager import ProviderManager
from holdfast.server.config import RaftSettings, SealSettings

SIMULATE = Path(__file__).with_name("simulate_replication.py")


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


@pytest.mark.parametrize("is_recovered", [True, False])
def test_sealed_nodes_that_wake_use_auto_unseal_unless_a_member_was_recovered(
    is_recovered: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    provider_keys: list[str] = []

    async def unseal(manager: ProviderManager, wanted: Callable[[], bool]) -> None:
        if provider_keys and wanted():
            await manager._seal.unseal(provider_keys[0])

    async def scenario(world: MemberWorld) -> None:
        for _ in range(2):
            await add_voter(world)
        survivor, *lost = world.members
        for node in lost:
            node.settings["seal"] = SealSettings(quorum_loss_grace=GRACE_S, on_quorum_return="auto")
            await node.stop()
            await node.start()
        await asyncio.sleep(REACH_S)
        with world.paused(lost):
            world.streams.isolate(survivor.name)
            if is_recovered:
                await survivor.recover()
                await survivor.start()
                await world.admit(survivor)
            await asyncio.sleep(GRACE_S + 1)
            provider_keys.extend(survivor.shares)
        await asyncio.sleep(2)  # the nodes elect a leader before they reach the third
        if is_recovered:
            world.streams.isolate()
        await asyncio.sleep(GRACE_S)
        for node in lost:
            status = await node.read_status()
            assert (status["sealed"], bool(status.get("abandoned"))) == (is_recovered, is_recovered)
        await world.exclude(lost if is_recovered else [survivor])

    monkeypatch.setattr(ProviderManager, "unseal", unseal)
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
