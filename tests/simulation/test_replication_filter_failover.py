"""Paths filters across a failover, on the simulation's nodes. Virtual time."""

import asyncio

import pytest
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.mistakes import commands
from support.virtual.replication_sim.mistakes.commands import on_primary, on_secondary
from support.virtual.replication_sim.mistakes.console import Command
from support.virtual.replication_sim.mistakes.scenarios import promote, replicate, run
from support.virtual.replication_sim.mistakes.world import MistakesWorld
from support.virtual.replication_sim.world import FILTERS_PATH

from holdfast.cluster.replication.records import Mode
from holdfast.cluster.replication.restored_state import without_revoked
from holdfast.proto.errors import FailedPrecondition, NotFound

FILTER_PATH = f"{FILTERS_PATH}/berlin"
FILTER = {"mode": "deny", "paths": ["secret/"]}


async def add_filtered_berlin(world: MistakesWorld) -> None:
    token = await world.invite(world.london, Mode.PERFORMANCE, "berlin")
    await world.execute(Command(world.london, FILTER_PATH, FILTER))
    await world.execute(commands.enable_secondary(world.berlin, Mode.PERFORMANCE, token, confirm=True))
    await asyncio.sleep(2.5)


async def make_berlin_a_dr_secondary(world: MistakesWorld, primary: Cluster, secondary_id: str) -> None:
    await world.execute(on_secondary(world.berlin, "disable"))
    await world.execute(on_primary(primary, Mode.DR, "enable"))
    token = await world.invite(primary, Mode.DR, secondary_id)
    await world.execute(commands.enable_secondary(world.berlin, Mode.DR, token, confirm=True))
    await asyncio.sleep(2.5)


async def check_new_token_has_the_filter(world: MistakesWorld, primary: Cluster, dr_id: str) -> None:
    await world.execute(on_primary(primary, Mode.DR, "revoke-secondary", id=dr_id))
    await world.invite(primary, Mode.PERFORMANCE, "berlin")
    assert (await world.execute(Command(primary, FILTER_PATH, operation="read"))).data == FILTER


@pytest.mark.parametrize("mode", Mode)
@pytest.mark.parametrize(("operation", "data"), [("update", FILTER), ("delete", {})])
def test_superseded_primary_rejects_a_filter_change_because_of_its_role(
    mode: Mode, operation: str, data: dict[str, object]
) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await add_filtered_berlin(world)
        await replicate(world, paris, london, mode)
        await promote(world, paris)
        assert await world.wait_until(lambda: london.upstream is paris, 15)
        await asyncio.sleep(5)
        with pytest.raises(FailedPrecondition, match="not a primary"):
            await world.execute(Command(london, FILTER_PATH, data, operation=operation))

    run(scenario)


def test_primary_reports_an_unknown_id_in_a_filter_change() -> None:
    async def scenario(world: MistakesWorld) -> None:
        with pytest.raises(NotFound, match="no performance secondary has this ID"):
            await world.execute(Command(world.london, FILTER_PATH, FILTER))

    run(scenario)


@pytest.mark.parametrize("dr_id", ["berlin", "berlin-dr"])
@pytest.mark.parametrize("is_revoked", [False, True])
def test_promotion_keeps_the_filter_of_a_cluster_that_became_a_dr_secondary(dr_id: str, *, is_revoked: bool) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await add_filtered_berlin(world)
        await replicate(world, paris, london, Mode.PERFORMANCE)
        if is_revoked:
            await world.execute(on_primary(london, Mode.PERFORMANCE, "revoke-secondary", id="berlin"))
        await make_berlin_a_dr_secondary(world, paris, dr_id)
        await promote(world, paris)
        await asyncio.sleep(5)
        await check_new_token_has_the_filter(world, paris, dr_id)

    run(scenario)


def test_demoted_primary_keeps_the_filter_of_a_cluster_that_became_its_dr_secondary() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london = world.london
        await add_filtered_berlin(world)
        await world.execute(on_primary(london, Mode.PERFORMANCE, "demote"))
        await make_berlin_a_dr_secondary(world, london, "berlin-dr")
        await promote(world, london)
        await check_new_token_has_the_filter(world, london, "berlin-dr")

    run(scenario)


def test_restored_state_keeps_a_filter_whose_id_a_dr_secondary_has() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await add_filtered_berlin(world)
        await replicate(world, paris, london, Mode.PERFORMANCE)
        await make_berlin_a_dr_secondary(world, paris, "berlin")
        await promote(world, paris)
        await asyncio.sleep(5)
        restored = without_revoked(paris.replication_state, paris.replication_state)
        assert [(entry.id, entry.filter.paths) for entry in restored.invitations] == [("berlin", ("secret/",))]

    run(scenario)
