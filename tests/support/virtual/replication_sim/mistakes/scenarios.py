"""The steps of scenarios that tests write out, on the simulation's nodes."""

import asyncio
from collections.abc import Awaitable, Callable

from support.virtual.replication_sim.checks import find_lag
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.mistakes import commands
from support.virtual.replication_sim.mistakes.commands import on_primary, on_secondary
from support.virtual.replication_sim.mistakes.world import MistakesWorld
from support.virtual.replication_sim.runner import simulate

from holdfast.cluster.replication.records import Mode

Scenario = Callable[[MistakesWorld], Awaitable[None]]


def run(scenario: Scenario) -> None:
    """Run a scenario after london has become a primary and has written a secret."""

    async def set_up_and_run(world: MistakesWorld) -> None:
        for cluster in world.clusters:
            world.console.root_tokens.append(await cluster.initialize())
        await world.execute(on_primary(world.london, Mode.DR, "enable"))
        await world.write(world.london, "secret/first")
        await scenario(world)
        world.check_writes()

    result = simulate(0, MistakesWorld, set_up_and_run, "simulate-mistakes")
    assert not result.violation, "\n".join((*result.trace, result.violation))


async def follow(world: MistakesWorld, cluster: Cluster, primary: Cluster, mode: Mode = Mode.DR) -> None:
    """Run `secondary/enable` or `update-primary`, without waiting for the copy."""
    token = await world.invite(primary, mode, world.unique(f"{cluster}-"))
    if cluster.replicates:
        await world.execute(commands.update_primary(cluster, token, confirm=False))
    else:
        await world.execute(commands.enable_secondary(cluster, mode, token, confirm=True))


async def replicate(world: MistakesWorld, cluster: Cluster, primary: Cluster, mode: Mode = Mode.DR) -> None:
    await follow(world, cluster, primary, mode)
    await asyncio.sleep(2.5)  # the secondaries learn of each other
    assert not find_lag(cluster)


async def promote(world: MistakesWorld, cluster: Cluster) -> None:
    await world.execute(on_secondary(cluster, "promote", force=True, drill=False))
    assert await world.wait_until(lambda: cluster.is_primary, 60)


async def build_chain(world: MistakesWorld) -> None:
    """Make paris a performance secondary of london, and berlin the DR secondary of paris."""
    london, paris, berlin = world.clusters
    await replicate(world, paris, london, Mode.PERFORMANCE)
    await world.execute(on_primary(paris, Mode.DR, "enable"))
    await replicate(world, berlin, paris)
