"""`secondary/enable` and `update-primary` without `confirm` never replace a secret that was acknowledged."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any
from unittest import mock

import pytest
from support.virtual.replication_sim import topology
from support.virtual.replication_sim.environment import SimulationLoop, Trace, simulated_environment
from support.virtual.replication_sim.world import World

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


async def update_primary_during_a_write(world: World, mode: str) -> None:
    london, paris, berlin = world.london, world.paris, world.berlin
    tokens = {cluster: await cluster.initialize() for cluster in (london, paris, berlin)}
    base, invitations = f"sys/replication/{mode}", []
    for primary in (london, berlin):
        await primary.request("update", f"{base}/primary/enable", token=tokens[primary])
        invited = await primary.request("update", f"{base}/primary/secondary-token", {"id": "p"}, token=tokens[primary])
        invitations.append({"token": invited.data["token"]})
    activate = topology.activate_over(world)
    with mock.patch.object(activation, "activate", activate):
        await paris.request("update", f"{base}/secondary/enable", invitations[0], token=tokens[paris])
    assert await world.wait_until(lambda: paris.serves and not paris.copying, 60)
    root = tokens[paris]

    async def write_and_activate(*arguments: Any, **options: Any) -> Any:
        await paris.request("update", "secret/data/late", {"data": {"a": "1"}}, token=root)
        return await activate(*arguments, **options)

    with (
        mock.patch.object(activation, "activate", write_and_activate),
        pytest.raises(FailedPrecondition, match="holds secrets"),
    ):
        await paris.request("update", f"{base}/secondary/update-primary", invitations[1], token=root)
    assert (await paris.request("read", "secret/data/late", token=root)).data["data"] == {"a": "1"}
    await paris.request("update", "secret/data/later", {"data": {"a": "2"}}, token=root)
    assert (await london.request("read", "secret/data/later", token=tokens[london])).data["data"] == {"a": "2"}


@pytest.mark.parametrize(
    ("command", "mode"),
    [
        (enable_during_a_write, "dr"),
        (enable_during_a_write, "performance"),
        (update_primary_during_a_write, "performance"),
    ],
)
def test_concurrent_secret_write_aborts_secondary_activation(
    command: Callable[[World, str], Awaitable[None]], mode: str
) -> None:
    async def run(world: World) -> None:
        try:
            await command(world, mode)
        finally:
            for cluster in world.clusters:
                cluster.crash()
                await cluster.wait_until_stopped()

    with asyncio.Runner(loop_factory=SimulationLoop) as runner:
        trace = Trace(runner.get_loop())
        with simulated_environment(runner.get_loop(), trace) as folder:
            runner.run(run(World(0, folder, trace)))
