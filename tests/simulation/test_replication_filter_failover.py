"""Paths filters across a failover, on the simulation's nodes. Virtual time."""

import asyncio
from contextlib import AbstractContextManager
from unittest import mock

import pytest
from support.virtual.replication_sim.checks import find_lag
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.faults import crash_cluster
from support.virtual.replication_sim.mistakes import commands
from support.virtual.replication_sim.mistakes.commands import on_primary, on_secondary
from support.virtual.replication_sim.mistakes.console import Command
from support.virtual.replication_sim.mistakes.scenarios import build_chain, follow, promote, replicate, run
from support.virtual.replication_sim.mistakes.world import MistakesWorld
from support.virtual.replication_sim.operators import FENCE_S
from support.virtual.replication_sim.world import FILTERS_PATH, api_path

from holdfast.cluster.replication import wire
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


@pytest.mark.parametrize(("operation", "data"), [("update", FILTER), ("delete", {}), ("read", {})])
def test_unknown_id_is_not_found_in_every_role(operation: str, data: dict[str, object]) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        with pytest.raises(NotFound, match="replication is not enabled"):
            await world.execute(Command(berlin, FILTER_PATH, data, operation=operation))
        await build_chain(world)
        await world.execute(on_primary(london, Mode.PERFORMANCE, "demote"))
        for cluster in (london, paris):
            with pytest.raises(NotFound, match="send the request to the primary"):
                await world.execute(Command(cluster, FILTER_PATH, data, operation=operation))

    run(scenario)


@pytest.mark.parametrize("has_dr_secondaries", [False, True])
def test_secondary_refers_a_change_of_its_own_filter_to_the_primary(*, has_dr_secondaries: bool) -> None:
    async def scenario(world: MistakesWorld) -> None:
        await add_filtered_berlin(world)
        if has_dr_secondaries:
            await world.execute(on_primary(world.berlin, Mode.DR, "enable"))
        with pytest.raises(FailedPrecondition, match="send the request to the primary"):
            await world.execute(Command(world.berlin, FILTER_PATH, operation="delete"))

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


EXCLUDED = "team/kv/card"
FILTERS = {
    "deny": {"mode": "deny", "paths": ["team/kv/"]},
    "allow": {"mode": "allow", "paths": ["secret/"]},
    "namespace": {"mode": "deny", "paths": ["team/"]},
}


async def write_excluded_secret(world: MistakesWorld) -> None:
    london = world.london
    await world.execute(Command(london, "sys/namespaces/team"))
    await world.execute(Command(london, "team/sys/mounts/kv", {"type": "kv", "options": {"version": "2"}}))
    await world.execute(Command(london, api_path(EXCLUDED), {"data": {"number": "1"}}))


async def reserve_filter(world: MistakesWorld, primary: Cluster, kind: str = "deny") -> None:
    await world.invite(primary, Mode.PERFORMANCE, "berlin")
    await world.execute(Command(primary, FILTER_PATH, FILTERS[kind]))


async def activate_berlin(world: MistakesWorld, primary: Cluster) -> None:
    token = await world.invite(primary, Mode.PERFORMANCE, "berlin")
    await world.execute(commands.enable_secondary(world.berlin, Mode.PERFORMANCE, token, confirm=True))


async def check_berlin_is_filtered(world: MistakesWorld, primary: Cluster) -> None:
    berlin = world.berlin
    assert await world.wait_until(lambda: berlin.upstream is primary and not find_lag(berlin), 30)
    await world.execute(Command(berlin, api_path("secret/first"), operation="read"))
    assert await world.wait_until(lambda: berlin.running_node().consensus.replication.shared_writes.reachable, 30)
    with pytest.raises(FailedPrecondition, match=r"filter.* exclude"):
        await world.execute(Command(berlin, api_path(EXCLUDED), operation="read"))


async def check_new_token_is_filtered(world: MistakesWorld, primary: Cluster) -> None:
    await world.invite(primary, Mode.PERFORMANCE, "berlin")
    assert (await world.execute(Command(primary, FILTER_PATH, operation="read"))).data == FILTERS["deny"]


def delay_reports(cluster: Cluster) -> AbstractContextManager[mock.AsyncMock]:
    """Keep a secondary in the interval between two of its reports."""
    return mock.patch.object(cluster.running_node().consensus.replication.reporter, "_on_reported", mock.AsyncMock())


@pytest.mark.parametrize("mode", Mode)
@pytest.mark.parametrize("kind", FILTERS)
@pytest.mark.parametrize("holder", ["token", "secondary"])
def test_planned_failover_keeps_a_filter_that_was_just_written(mode: Mode, kind: str, holder: str) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await write_excluded_secret(world)
        if holder == "secondary":
            await activate_berlin(world, london)
        else:
            await world.invite(london, Mode.PERFORMANCE, "berlin")
        await replicate(world, paris, london, mode)
        with delay_reports(paris):
            await world.execute(Command(london, FILTER_PATH, FILTERS[kind]))
            await world.execute(on_primary(london, mode, "demote"))
            await asyncio.sleep(0.3)
            await promote(world, paris)
        if holder == "token":
            await activate_berlin(world, paris)
        await check_berlin_is_filtered(world, paris)

    run(scenario)


@pytest.mark.parametrize("mode", Mode)
def test_filter_that_is_written_while_a_promotion_waits_is_kept(mode: Mode) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await write_excluded_secret(world)
        await replicate(world, paris, london, mode)
        await world.execute(on_primary(london, Mode.DR, "config", stop_writes_after=FENCE_S))
        await asyncio.sleep(2.5)
        await world.console.prepare(on_secondary(paris, "promote"))
        promotion = asyncio.ensure_future(promote(world, paris))
        await asyncio.sleep(3)
        await reserve_filter(world, london)
        await promotion
        await activate_berlin(world, paris)
        await check_berlin_is_filtered(world, paris)

    run(scenario)


@pytest.mark.parametrize("mode", Mode)
def test_late_response_to_a_report_does_not_undo_a_filter(mode: Mode) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await write_excluded_secret(world)
        await replicate(world, paris, london, mode)
        transitions = paris.running_node().consensus.replication.transitions
        with delay_reports(paris) as delayed:
            await asyncio.sleep(1.5)
            (response,) = delayed.call_args.args
            await reserve_filter(world, london)
            await asyncio.sleep(0.3)
            crash_cluster(world, london)
            await paris.run(transitions.apply_primary_report(response))
            await promote(world, paris)
        await check_new_token_is_filtered(world, paris)

    run(scenario)


@pytest.mark.parametrize("mode", Mode)
def test_secondary_that_is_promoted_right_after_its_first_copy_has_the_filters(mode: Mode) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await write_excluded_secret(world)
        await reserve_filter(world, london)

        def crash_when_the_feed_begins(call: str) -> None:
            if call == wire.PULL and london.node is not None:
                crash_cluster(world, london)

        with delay_reports(paris), mock.patch.object(world.network, "on_message", crash_when_the_feed_begins):
            await follow(world, paris, london, mode)
            assert await world.wait_until(lambda: london.node is None, 15)
            await promote(world, paris)
        await check_new_token_is_filtered(world, paris)

    run(scenario)


@pytest.mark.parametrize("mode", Mode)
@pytest.mark.parametrize("joins_by", ["announcement", "update-primary"])
def test_old_primary_keeps_its_filters_until_its_successor_sends_any(mode: Mode, joins_by: str) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await write_excluded_secret(world)
        await reserve_filter(world, london)
        await replicate(world, paris, london, mode)
        await world.execute(on_primary(london, mode, "demote"))

        def crash_when_the_copy_begins(call: str) -> None:
            if call == wire.COMPARE and paris.node is not None:
                crash_cluster(world, paris)

        with delay_reports(london), mock.patch.object(world.network, "on_message", crash_when_the_copy_begins):
            if joins_by == "update-primary":
                paris.running_node().consensus.replication._send_announcement = mock.AsyncMock(return_value=False)
            await promote(world, paris)
            if joins_by == "update-primary":
                await follow(world, london, paris, mode)
            assert await world.wait_until(lambda: paris.node is None, 15)
            await promote(world, london)
        await check_new_token_is_filtered(world, london)

    run(scenario)


def test_filter_reaches_the_dr_secondary_of_a_performance_secondary_with_the_data() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await write_excluded_secret(world)
        await build_chain(world)
        with delay_reports(paris), delay_reports(berlin):
            await reserve_filter(world, london)
            await asyncio.sleep(0.5)
            crash_cluster(world, london)
            crash_cluster(world, paris)
            await world.execute(on_secondary(berlin, "promote", force=True, drill=False))
            await promote(world, berlin)
        await check_new_token_is_filtered(world, berlin)

    run(scenario)


@pytest.mark.parametrize("fence_s", [0, FENCE_S])
def test_filter_that_a_promotion_would_lose_has_a_warning(fence_s: int) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await add_filtered_berlin(world)
        await replicate(world, paris, london, Mode.DR)
        await world.execute(on_primary(london, Mode.DR, "config", stop_writes_after=fence_s))
        await asyncio.sleep(3)
        assert not (await world.execute(Command(london, FILTER_PATH, FILTER))).warnings
        world.network.cut.add(frozenset(("london", "paris")))
        await asyncio.sleep(FENCE_S + 30)
        (warning,) = (await world.execute(Command(london, FILTER_PATH, FILTER))).warnings
        assert "may not have this filter" in warning

    run(scenario)


@pytest.mark.parametrize("mode", Mode)
def test_dry_run_without_the_primary_names_the_secondaries_whose_filter_may_be_lost(mode: Mode) -> None:
    async def filter_warnings(world: MistakesWorld) -> list[str]:
        response = await world.execute(on_secondary(world.paris, "promote", dry_run=True))
        return [warning for warning in response.warnings if "paths filter" in warning]

    async def scenario(world: MistakesWorld) -> None:
        await add_filtered_berlin(world)
        await replicate(world, world.paris, world.london, mode)
        assert not await filter_warnings(world)
        crash_cluster(world, world.london)
        await asyncio.sleep(10)
        (warning,) = await filter_warnings(world)
        assert "(berlin)" in warning

    run(scenario)


@pytest.mark.parametrize("mode", Mode)
@pytest.mark.parametrize("fence_s", [0, 60])
@pytest.mark.parametrize("primary", ["lost", "running", "demoted"])
def test_promotion_warns_of_filters_only_if_the_primary_is_lost(mode: Mode, fence_s: int, primary: str) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await add_filtered_berlin(world)
        await replicate(world, paris, london, mode)
        await world.execute(on_primary(london, Mode.DR, "config", stop_writes_after=fence_s))
        await asyncio.sleep(3)
        if primary == "lost":
            crash_cluster(world, london)
        elif primary == "demoted":
            await world.execute(on_primary(london, mode, "demote"))
        await asyncio.sleep(10)
        response = await world.execute(on_secondary(paris, "promote", drill=False, **{"async": True}))
        assert sum("(berlin)" in warning for warning in response.warnings) == (primary == "lost")

    run(scenario)
