"""Wrong clocks on whole nodes: some seeds of `make simulate-clocks`, and directed cases."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from datetime import datetime
from unittest import mock

import pytest
from support.virtual.clock_sim.run import Plan, run_plan, run_seed
from support.virtual.clock_sim.world import DAY_S, ROUND_S, YEAR_S, World, run_world
from support.virtual.credentials_sim.releases import install, released
from support.virtual.replication_sim.cluster import _UNIX_TIME_S, Cluster
from support.virtual.replication_sim.environment import replacements
from support.virtual.simulated_sites import PERFORMANCE, Site, run_sites

from holdfast.proto.errors import FailedPrecondition, NotFound
from holdfast.server.clock import purge_hold
from holdfast.server.clock.agreement import BRIDGE_S, REPORT_VALID_S


def run(test: Callable[[World], Awaitable[None]], nodes: int = 3) -> None:
    result = run_world(test, nodes, seed=1)
    assert not result.violation, result.report()


async def days_ahead(world: World, node: Cluster) -> int:
    """Return the error of the time that a node stores with a write."""
    written = await world.send("update", "secret/data/now", node, data={"value": "1"})
    return round((datetime.fromisoformat(written["created_time"]).timestamp() - _UNIX_TIME_S) / DAY_S)


async def reported_hold(world: World, node: Cluster | None = None) -> str:
    items = (await world.send("read", "sys/attention", node))["items"]
    return "".join(item["detail"] for item in items if item["reason"] == "held")


@pytest.mark.parametrize("seed", range(2))
def test_a_seed_violates_no_invariant(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violation, result.report()


@pytest.mark.parametrize("event", ["nothing", "restart of all nodes"])
def test_single_node_destroys_nothing_and_resumes_its_schedules(event: str) -> None:
    result = run_plan(Plan(nodes=1, wrong=(0,), error_s=YEAR_S, event=event), seed=1)
    assert not result.violation, result.report()


def test_held_objects_are_unreadable_and_the_command_purges_them() -> None:
    async def test(world: World) -> None:
        await world.start()
        await world.create_objects()
        assert len(await world.list_retained()) == 6
        world.set_clocks(world.clusters, YEAR_S)
        await asyncio.sleep(2 * ROUND_S)
        assert "stepped forward by 8760h" in await reported_hold(world)
        assert list(world.database.passwords) == ["fixed"], "the lease expires"
        for mount in ("secret", "transit", "pki/managed"):
            with pytest.raises((NotFound, FailedPrecondition)):
                await world.send("update", f"{mount}/recover/deleted")
        assert not (await world.send("update", "sys/purge-hold/end"))["held"]
        await asyncio.sleep(ROUND_S)
        world.set_clocks(world.clusters, 0)
        assert await world.list_retained() == set()

    run(test, nodes=1)


def test_two_wrong_steps_destroy_nothing_and_a_confirmed_step_purges_despite_a_later_one() -> None:
    async def test(world: World) -> None:
        await world.start()
        await world.create_objects()
        for years in (1, 2):
            world.set_clocks(world.clusters, years * YEAR_S)
            await asyncio.sleep(ROUND_S)
        world.set_clocks(world.clusters, 0)
        await asyncio.sleep(3)
        assert len(await world.list_retained()) == 6
        await world.send("update", "sys/purge-hold/end")

        node = world.leader.running_node()
        with mock.patch.object(purge_hold, "HOLD_S", 10):
            world.set_clocks(world.clusters, YEAR_S)
            await asyncio.sleep(3)
        world.set_clocks(world.clusters, YEAR_S + DAY_S)
        await asyncio.sleep(ROUND_S)
        world.set_clocks(world.clusters, YEAR_S + 2 * DAY_S)  # the daily work is due again
        await asyncio.sleep(ROUND_S)
        assert b"holdfast_purges_held 1.0" in node.base.metrics.exposition()
        world.set_clocks(world.clusters, 0)
        assert await world.list_retained() == set()

    run(test, nodes=1)


def test_hold_survives_elections_and_restarts() -> None:
    async def test(world: World) -> None:
        await world.start()
        world.set_clocks(world.clusters, YEAR_S)
        await asyncio.sleep(ROUND_S)
        for nodes in ([world.leader], world.clusters):
            await world.restart(nodes)
            await asyncio.sleep(3)
            assert all([await reported_hold(world, node) for node in world.clusters])
        await world.send("update", "sys/purge-hold/end", world.followers[0])
        await asyncio.sleep(3)
        assert not any([await reported_hold(world, node) for node in world.clusters])

    run(test)


def test_node_with_a_wrong_clock_leads_only_if_no_other_can() -> None:
    async def test(world: World) -> None:
        await world.start()
        wrong = world.leader
        world.set_clocks([wrong], YEAR_S)
        assert await days_ahead(world, wrong) == 0
        await asyncio.sleep(8)
        assert world.leader is not wrong
        for node in set(world.clusters) - {wrong}:
            node.running_node().consensus.seal.seal("an operator")
        await asyncio.sleep(8)
        assert world.leader is wrong
        assert await days_ahead(world, wrong) == 0
        assert await reported_hold(world) == ""

    run(test)


def test_restarted_leader_waits_for_the_other_clocks() -> None:
    async def test(world: World) -> None:
        await world.start()
        for node in world.clusters:
            node.crash()
        world.network.cut = {frozenset(pair) for pair in ("ab", "ac", "bc")}  # only calls: Raft still elects
        await world.restart(world.clusters)
        await asyncio.sleep(1)
        world.set_clocks([world.leader], YEAR_S)
        asyncio.get_running_loop().call_later(1, world.network.cut.clear)
        assert await days_ahead(world, world.leader) == 0

    run(test)


def test_without_agreement_the_leader_decides_and_purges_wait() -> None:
    async def test(world: World) -> None:
        await world.start()
        stopped, follower = world.followers
        stopped.crash()
        await asyncio.sleep(REPORT_VALID_S)
        world.set_clocks([world.leader], -DAY_S)
        await asyncio.sleep(BRIDGE_S + 3)
        assert await days_ahead(world, follower) == -1
        assert "no majority" in await reported_hold(world, follower)
        assert world.leader.running_node().base.runtime.list_unconfirmed_steps() is None
        with pytest.raises(FailedPrecondition, match="no majority"):
            await world.send("update", "sys/purge-hold/end")

    run(test)


@pytest.mark.slow
def test_clocks_of_the_last_release_count_and_its_leader_is_followed() -> None:
    async def test(world: World) -> None:
        for owner, name, value in replacements(asyncio.get_running_loop(), released):
            stack.enter_context(mock.patch.object(owner, name, value))
        new, *old = world.clusters
        for node in old:
            install(node, released)
        await world.start()
        await world.leader.run(world.leader.running_node().consensus.raft.transfer_leadership(new.name, timeout_s=5))
        await asyncio.sleep(3)
        world.set_clocks([new], YEAR_S)
        assert [await days_ahead(world, node) for node in world.clusters] == [0, 0, 0]
        await asyncio.sleep(ROUND_S)
        assert world.leader in old
        assert [await days_ahead(world, node) for node in world.clusters] == [0, 0, 0]

    with ExitStack() as stack:
        run(test)


def test_secondary_has_a_hold_of_its_own() -> None:
    async def test(primary: Site, secondary: Site) -> None:
        await secondary.follow(primary, PERFORMANCE)
        secondary.cluster.clock_error_s = YEAR_S
        for site in (primary, secondary):
            status = await site.cluster.request("read", "sys/purge-hold", token=site.token)
            assert status.data["held"] == (site is secondary)
        assert not (await secondary.write("sys/purge-hold/end"))["held"]

    run_sites(test)


def test_operation_token_ends_the_hold_of_a_dr_secondary() -> None:
    async def test(primary: Site, secondary: Site) -> None:
        await secondary.follow(primary)
        secondary.cluster.clock_error_s = YEAR_S
        token = {"dr_operation_token": await secondary.operation_token()}
        assert (await secondary.cluster.request("read", "sys/purge-hold", token)).data["held"]
        assert not (await secondary.recover("sys/purge-hold/end", **token)).data["held"]

    run_sites(test)


def test_only_an_explicit_purge_frees_the_path_of_a_held_secret() -> None:
    async def test(world: World) -> None:
        await world.start()
        await world.send("update", "secret/config", recovery_window="168h")
        for name in ("held", "purged", "live"):
            await world.send("update", f"secret/data/{name}", data={"value": name})
        backup = (await world.send("read", "secret/backup/held"))["backup"]
        for name in ("held", "purged"):
            await world.send("delete", f"secret/metadata/{name}")
        world.set_clocks(world.clusters, YEAR_S)
        writes = {
            "secret/data/held": {"data": {"value": "new"}},
            "secret/metadata/held": {"max_versions": 3},
            "secret/restore": {"backup": backup},
            "sys/kv/copy": {"source": "secret/live", "destination": "secret/held"},
        }
        for path, data in writes.items():
            with pytest.raises(FailedPrecondition, match="purge is held"):
                await world.send("update", path, **data)
        assert not await world.send("delete", "secret/metadata/held")
        await world.send("update", "secret/purge/purged")
        await world.send("update", "secret/data/purged", data={"value": "new"})
        world.set_clocks(world.clusters, 0)
        await world.send("update", "secret/recover/held")
        assert (await world.send("read", "secret/data/held"))["data"] == {"value": "held"}

    run(test, nodes=1)
