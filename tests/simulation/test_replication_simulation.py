"""The first seeds of the replication simulation. `make simulate-replication` runs more."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.seeds import sample_seeds
from support.virtual.replication_sim import recovery, topology
from support.virtual.replication_sim.run import run_seed, set_up
from support.virtual.replication_sim.runner import simulate
from support.virtual.replication_sim.world import World

SIMULATE = Path(__file__).with_name("simulate_replication.py")


@pytest.mark.parametrize("seed", sample_seeds(range(10), in_ci=4))
def test_a_seed_violates_no_invariant(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violation, result.report()


@pytest.mark.exhaustive
@pytest.mark.slow
def test_seed_is_deterministic_across_processes() -> None:
    environment = os.environ | {"PYTHONPATH": str(SIMULATE.parents[1]), "PYTHONHASHSEED": "1"}
    replay = subprocess.run([sys.executable, SIMULATE, "3:3"], env=environment, capture_output=True, check=True)
    assert replay.stdout.decode().startswith("\n".join(run_seed(3).trace))


def test_promotion_warns_that_a_performance_secondary_shares_its_fence() -> None:
    warned = []

    async def try_promotion(world: World, name: str) -> None:
        response = await topology.command_secondary(world, world.network.clusters[name], "promote", {"dry_run": True})
        warned.extend(name for warning in response.warnings if "as one cluster" in warning)

    async def scenario(world: World) -> None:
        await set_up(world)
        world.history_of(world.london).fence_s = None
        await world.admin(world.london, "update", "sys/replication/dr/primary/config", {"stop_writes_after": 10})
        await asyncio.sleep(3)
        for name in ("rome", "berlin"):
            await try_promotion(world, name)
        await topology.promote_cluster(world, world.rome)  # london follows it, and keeps its DR secondaries
        await recovery.recover(world)
        for name in ("london", "paris"):
            await try_promotion(world, name)

    result = simulate(0, World, scenario, "simulate-replication")
    assert not result.violation, result.report()
    assert warned == ["london", "paris"]
