"""`secondary/enable` without `confirm` never replaces a secret that was acknowledged."""

import asyncio
from typing import Any
from unittest import mock

import pytest
from support.replication_sim import topology
from support.replication_sim.environment import SimulationLoop, Trace, simulated_environment
from support.replication_sim.world import World

from holdfast.proto.errors import FailedPrecondition
from holdfast.server.replication import activation


async def enable_during_a_write(world: World, mode: str) -> None:
    london, paris = world.london, world.paris
    at_london, at_paris = await london.initialize(), await paris.initialize()
    base = f"sys/replication/{mode}"
    await london.request("update", f"{base}/primary/enable", token=at_london)
    invited = await london.request("update", f"{base}/primary/secondary-token", {"id": "paris"}, token=at_london)
    activate = topology.activate_over(world)

    async def write_and_activate(*arguments: Any, **options: Any) -> Any:
        await paris.request("update", "secret/data/late", {"data": {"a": "1"}}, token=at_paris)
        return await activate(*arguments, **options)

    with (
        mock.patch.object(activation, "activate", write_and_activate),
        pytest.raises(FailedPrecondition, match="holds secrets"),
    ):
        await paris.request("update", f"{base}/secondary/enable", {"token": invited.data["token"]}, token=at_paris)
    assert (await paris.request("read", "secret/data/late", token=at_paris)).data["data"] == {"a": "1"}


@pytest.mark.parametrize("mode", ["dr", "performance"])
def test_a_secret_that_is_written_during_the_activation_stops_it(mode: str) -> None:
    async def run(world: World) -> None:
        try:
            await enable_during_a_write(world, mode)
        finally:
            for cluster in world.clusters:
                cluster.crash()
                await cluster.wait_until_stopped()

    with asyncio.Runner(loop_factory=SimulationLoop) as runner:
        trace = Trace(runner.get_loop())
        with simulated_environment(runner.get_loop(), trace) as folder:
            runner.run(run(World(0, folder, trace)))
