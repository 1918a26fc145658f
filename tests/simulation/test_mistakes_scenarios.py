"""Sequences of commands that random seeds have found faults with, on the simulation's nodes. Virtual time."""

import asyncio
from unittest import mock

import pytest
from msgspec.structs import replace
from support.virtual.replication_sim.checks import find_lag
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.faults import crash_cluster, isolate_cluster, start_cluster
from support.virtual.replication_sim.mistakes import commands
from support.virtual.replication_sim.mistakes.commands import UNSENT, on_primary, on_secondary
from support.virtual.replication_sim.mistakes.console import Command, Effect, Snapshot
from support.virtual.replication_sim.mistakes.scenarios import build_chain, follow, promote, replicate, run
from support.virtual.replication_sim.mistakes.world import MistakesWorld
from support.virtual.replication_sim.operators import FENCE_S
from support.virtual.replication_sim.world import api_path

from holdfast.cluster.replication.extent import FIRST_KEYS
from holdfast.cluster.replication.records import Mode
from holdfast.cluster.seal.rotation import key_term


async def check_london_is_told(world: MistakesWorld, by: Cluster) -> None:
    world.network.cut.clear()
    await start_cluster(world, world.london)
    assert await world.wait_until(lambda: world.london.upstream is by, 15)


def test_cluster_rebuilt_from_a_promoted_primary_rotates_its_data_key_once() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await replicate(world, paris, london)
        crash_cluster(world, london)
        await promote(world, paris)
        await world.execute(on_primary(paris, Mode.DR, "demote"))
        await promote(world, paris)
        await world.save_snapshot(paris)
        saved_term = key_term(paris.running_node().consensus.seal).term
        await world.execute(commands.restore(berlin, world.snapshots[0], force=True))
        await start_cluster(world, berlin)
        await asyncio.sleep(10)
        assert key_term(berlin.running_node().consensus.seal).term == saved_term + 1

    run(scenario)


@pytest.mark.parametrize("joins_by", ["announcement", "update-primary"])
def test_secondary_promoted_before_first_report_notifies_former_primary(joins_by: str) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await replicate(world, paris, london)
        await replicate(world, berlin, london)
        crash_cluster(world, london)
        await promote(world, paris)
        while berlin.following.superseded is None:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.001)
        if joins_by == "update-primary":
            await follow(world, berlin, paris)
        crash_cluster(world, paris)
        assert await world.wait_until(lambda: berlin.upstream is paris, 5)
        await promote(world, berlin)
        await check_london_is_told(world, berlin)

    run(scenario)


def test_demoted_primary_that_enables_dr_and_is_promoted_notifies_former_primary() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await replicate(world, paris, london)
        crash_cluster(world, london)
        await promote(world, paris)
        await world.execute(on_primary(paris, Mode.PERFORMANCE, "demote"))
        await world.execute(on_primary(paris, Mode.DR, "enable"))
        await promote(world, paris)
        await check_london_is_told(world, paris)

    run(scenario)


def test_demoted_primary_that_rejoins_former_primary_supersedes_no_cluster() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await replicate(world, paris, london)
        await replicate(world, berlin, london)
        isolate_cluster(world, paris)
        await promote(world, paris)
        await world.execute(on_primary(paris, Mode.DR, "config", stop_writes_after=FENCE_S))
        await world.execute(on_primary(paris, Mode.PERFORMANCE, "demote"))
        world.network.cut.clear()
        await follow(world, paris, london, Mode.PERFORMANCE)
        await asyncio.sleep(2 * FENCE_S)
        assert [cluster.upstream for cluster in world.clusters] == [None, london, london]
        await world.write(paris, "secret/not-fenced")

    run(scenario)


def test_update_primary_during_a_first_copy_retains_no_undecryptable_records() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await replicate(world, paris, london)
        while berlin.state.last_revision < london.state.last_revision + 10:  # so that they seem to be after the fork
            await world.write(berlin, world.unique("secret/"))

        def crash_when_copying_begins(call: str) -> None:
            if call == "replication.compare" and london.node is not None:
                crash_cluster(world, london)

        on_message = world.network.on_message
        world.network.on_message = crash_when_copying_begins
        await follow(world, berlin, london)
        world.network.on_message = on_message
        assert london.node is None
        assert not berlin.bookmark.usable
        await promote(world, paris)
        await replicate(world, berlin, paris)
        assert not (await world.execute(Command(berlin, UNSENT))).data["applied"]

    run(scenario)


def test_cluster_rebuilt_from_a_secondary_retains_its_data_for_an_older_primary() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await replicate(world, paris, london)
        await world.save_snapshot(london)
        await world.write(london, "secret/newer")
        await asyncio.sleep(0.5)
        await world.save_snapshot(paris)
        for cluster, snapshot in zip((london, paris), world.snapshots, strict=True):
            isolate_cluster(world, cluster)
            world.destroy_disks(cluster)
            world.console.root_tokens.append(await cluster.initialize())
            await world.execute(commands.restore(cluster, snapshot, force=True))
            await start_cluster(world, cluster)
        await world.execute(commands.update_primary(paris, "", confirm=False))
        world.network.cut.clear()
        await replicate(world, paris, london)
        applied = (await world.execute(Command(paris, UNSENT))).data["applied"]
        assert "secret/newer" in [change["path"] for change in applied]

    run(scenario)


def test_dr_secondary_of_a_performance_secondary_retains_shared_data_for_another_primary() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await world.save_snapshot(london)
        await replicate(world, paris, london)
        await replicate(world, berlin, london, Mode.PERFORMANCE)
        await promote(world, berlin)
        assert await world.wait_until(lambda: london.upstream is berlin, 10)
        await world.write(berlin, "secret/last-copy")
        await asyncio.sleep(5)
        for cluster in (london, berlin):
            world.destroy_disks(cluster)
        assert "secret/last-copy" in world.ledger.paths.values()
        world.console.root_tokens.append(await london.initialize())
        await world.execute(commands.restore(london, world.snapshots[0], force=True))
        await start_cluster(world, london)
        await replicate(world, paris, london)
        applied = (await world.execute(Command(paris, UNSENT))).data["applied"]
        assert "secret/last-copy" in [change["path"] for change in applied]

    run(scenario)


async def list_unsent(world: MistakesWorld, cluster: Cluster) -> set[str]:
    changes = (await world.execute(Command(cluster, UNSENT, operation="read"))).data["changes"]
    return {change["path"] for change in changes}


async def rebuild(world: MistakesWorld, cluster: Cluster, snapshot: Snapshot) -> None:
    world.destroy_disks(cluster)
    world.console.root_tokens.append(await cluster.initialize())
    await world.execute(commands.restore(cluster, snapshot, force=True))
    await start_cluster(world, cluster)


def has_stopped(cluster: Cluster) -> bool:
    return cluster.running_node().consensus.replication.receiver.forked


@pytest.mark.parametrize("missed", ["feed", "copy"])
def test_superseded_performance_secondary_retains_shared_writes_that_its_successor_lacks(missed: str) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await build_chain(world)
        await world.write(london, "secret/replicated")
        await asyncio.sleep(2.5)
        crash_cluster(world, berlin)
        await world.write(london, "secret/last-copy")
        await world.execute(Command(london, api_path("secret/first", "metadata"), operation="delete"))
        world.ledger.paths = {write: path for write, path in world.ledger.paths.items() if path != "secret/first"}
        await asyncio.sleep(0.5)
        if missed == "copy":
            await replicate(world, paris, london, Mode.PERFORMANCE)
        world.destroy_disks(london)
        isolate_cluster(world, berlin)
        await start_cluster(world, berlin)
        await world.execute(on_secondary(berlin, "promote", force=True, drill=False))
        world.network.cut.clear()
        assert await world.wait_until(lambda: paris.upstream is berlin and not find_lag(paris), 15)
        world.check_writes()
        retained = {world.ledger.paths.get(write) for write in world.inventory.scan(paris).unsent}
        assert ("secret/replicated" in retained) == (missed == "copy")
        assert await list_unsent(world, paris) >= {"secret/last-copy", "secret/first"}
        await promote(world, berlin)
        await asyncio.sleep(5)
        applied = (
            await world.execute(Command(paris, UNSENT, {"path": "secret", "force": True, "confirm": True}))
        ).data["applied"]
        assert {change["path"] for change in applied} >= {"secret/last-copy", "secret/first"}

    run(scenario)


def test_conflict_does_not_claim_a_change_at_the_primary_if_the_time_of_the_fork_is_unknown() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await build_chain(world)
        isolate_cluster(world, berlin)
        await world.execute(Command(london, api_path("secret/first", "metadata"), operation="delete"))
        world.ledger.paths.clear()
        await asyncio.sleep(0.5)
        world.destroy_disks(london)
        await world.execute(on_secondary(berlin, "promote", force=True, drill=False))
        await promote(world, berlin)
        world.network.cut.clear()
        assert await world.wait_until(lambda: paris.upstream is berlin and not find_lag(paris), 15)
        changes = (await world.execute(Command(paris, UNSENT, operation="read"))).data["changes"]
        [deletion] = (change for change in changes if change["path"] == "secret/first")
        assert "may be newer" in str(deletion)

    run(scenario)


@pytest.mark.parametrize("paris_returns", ["never", "later", "first"])
def test_promoted_performance_secondary_demotes_a_primary_that_missed_two_promotions(paris_returns: str) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await replicate(world, paris, london)
        await replicate(world, berlin, london, Mode.PERFORMANCE)
        isolate_cluster(world, london)
        await world.write(london, "secret/unsent")
        await promote(world, paris)
        assert await world.wait_until(lambda: berlin.upstream is paris and not find_lag(berlin), 15)
        crash_cluster(world, paris)
        await promote(world, berlin)
        world.network.cut.clear()
        if paris_returns == "first":
            world.network.cut.add(frozenset(("london", "berlin")))
        else:
            assert await world.wait_until(lambda: not london.is_primary, 15)
        if paris_returns == "never":
            await replicate(world, london, berlin)
        else:  # it keeps its DR secondary
            await start_cluster(world, paris)
            assert await world.wait_until(lambda: london.upstream is paris and not find_lag(london), 30)
            assert await world.wait_until(lambda: len(berlin.replication_state.secondaries) == 1, 30)
            assert paris.upstream is berlin
        assert "secret/unsent" in await list_unsent(world, london)

    run(scenario)


@pytest.mark.parametrize("mode", Mode)
@pytest.mark.parametrize("primary_is_older", [False, True])
def test_secondary_rebuilt_from_its_snapshot_stops_only_for_an_older_primary(
    mode: Mode, primary_is_older: bool
) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await replicate(world, paris, london, mode)
        await world.save_snapshot(london)
        await world.write(london, "secret/newer")
        await asyncio.sleep(0.5)
        await world.save_snapshot(paris)
        isolate_cluster(world, paris)
        await rebuild(world, paris, world.snapshots[1])
        if primary_is_older:
            await rebuild(world, london, world.snapshots[0])
        world.network.cut.clear()
        await asyncio.sleep(5)
        world.check_writes()
        assert has_stopped(paris) == primary_is_older
        if primary_is_older:
            await replicate(world, paris, london, mode)
            assert "secret/newer" in await list_unsent(world, paris)
        assert not find_lag(paris)

    run(scenario)


@pytest.mark.parametrize(
    ("lacks", "replaced_by"),
    [
        ("nothing", "failover"),
        ("write", "failover"),
        ("deletion", "failover"),
        ("write", "failover after a copy"),
        ("nothing", "failback"),
        ("write", "failback"),
        ("write", "demotion"),
    ],
)
def test_replacement_of_a_performance_secondary_stops_only_for_an_older_top_primary(
    lacks: str, replaced_by: str
) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await build_chain(world)
        await world.save_snapshot(london)
        if replaced_by in ("failover after a copy", "failback"):
            crash_cluster(world, berlin)
        crash_cluster(world, london)  # so that the later changes belong to another segment
        await start_cluster(world, london)
        if lacks == "deletion":
            await world.execute(Command(london, api_path("secret/first", "metadata"), operation="delete"))
            world.ledger.paths.clear()
        else:
            await world.write(london, "secret/newer")
        await asyncio.sleep(2.5)
        isolate_cluster(world, london)
        successor = paris if replaced_by in ("failback", "demotion") else berlin
        if replaced_by == "failover after a copy":
            await start_cluster(world, berlin)
            await follow(world, berlin, paris)
            while not berlin.bookmark.digest:  # noqa: ASYNC110 - virtual time
                await asyncio.sleep(0.001)
        elif replaced_by == "failback":
            await start_cluster(world, berlin)
            world.network.cut.add(frozenset(("paris", "berlin")))
            await world.execute(on_secondary(berlin, "promote", force=True, drill=False))
            world.network.cut.remove(frozenset(("paris", "berlin")))
            while paris.upstream is not berlin:  # noqa: ASYNC110 - virtual time
                await asyncio.sleep(0.001)
        elif replaced_by == "demotion":
            await world.execute(on_primary(paris, Mode.DR, "demote"))
        world.destroy_disks(berlin if successor is paris else paris)
        await world.execute(on_secondary(successor, "promote", force=True, drill=False))
        if lacks != "nothing":
            await rebuild(world, london, world.snapshots[0])
        world.network.cut.clear()
        await asyncio.sleep(5)
        world.check_writes()
        assert has_stopped(successor) == (lacks != "nothing")
        if lacks == "write":
            await replicate(world, successor, london, Mode.PERFORMANCE)
            assert "secret/newer" in await list_unsent(world, successor)
        elif lacks == "deletion":
            await world.execute(on_secondary(successor, "promote", force=False, drill=False))
            assert await world.wait_until(lambda: london.upstream is successor and not find_lag(london), 15)
        else:
            assert not find_lag(successor)

    run(scenario)


@pytest.mark.parametrize("revoked", ["", "by its primary", "with its primary"])
def test_dr_secondary_that_its_primary_left_behind_supersedes_the_top_primary_unless_revoked(revoked: str) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await build_chain(world)
        await asyncio.sleep(2.5)  # london learns of berlin
        isolate_cluster(world, london)
        await promote(world, paris)
        assert await world.wait_until(lambda: berlin.following.upstream is None and not find_lag(berlin), 15)
        isolate_cluster(world, berlin)
        if revoked == "by its primary":
            await world.execute(on_primary(paris, Mode.DR, "revoke-secondary", id=berlin.following.secondary_id))
        await world.execute(on_primary(paris, Mode.DR, "demote"))
        world.network.cut.remove(frozenset(("london", "paris")))
        await replicate(world, paris, london)
        await replicate(world, paris, london)
        if revoked == "with its primary":
            await world.execute(on_primary(london, Mode.DR, "revoke-secondary", id=paris.following.secondary_id))
        await promote(world, berlin)
        world.network.cut.clear()
        await asyncio.sleep(10)
        assert london.is_primary == bool(revoked)

    run(scenario)


async def make_dr_secondary(world: MistakesWorld, primary: Cluster, performance_secondary: Cluster) -> None:
    """Demote a primary, and make it the DR secondary of a performance secondary under its own name."""
    await world.execute(on_primary(primary, Mode.DR, "demote"))
    await world.execute(on_primary(performance_secondary, Mode.DR, "enable"))
    token = await world.invite(performance_secondary, Mode.DR, primary.name)
    await world.execute(commands.update_primary(primary, token, confirm=True))
    await asyncio.sleep(2.5)
    assert not find_lag(primary)


async def make_old_primary_the_dr_secondary_of_its_performance_secondary(world: MistakesWorld) -> None:
    london, paris, _ = world.clusters
    await replicate(world, paris, london, Mode.PERFORMANCE)
    await make_dr_secondary(world, london, paris)


def read_local_records(cluster: Cluster) -> dict[bytes, bytes]:
    """Return the tokens, leases and other records that only a DR secondary receives."""
    return dict(cluster.state.stored_between(FIRST_KEYS[Mode.DR], FIRST_KEYS[Mode.PERFORMANCE]))


@pytest.mark.parametrize("learns_by", ["report", "announcement"])
@pytest.mark.parametrize("has_former_primary_id", [False, True])
def test_old_primary_stays_the_dr_secondary_of_a_promoted_performance_secondary(
    has_former_primary_id: bool, learns_by: str
) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await make_old_primary_the_dr_secondary_of_its_performance_secondary(world)
        if has_former_primary_id:
            for successor, replaced in ((london, paris), (paris, london)):
                await world.execute(on_secondary(successor, "promote", force=True, drill=False))
                await asyncio.sleep(5)
                assert replaced.upstream is successor
        delayed = london.running_node().consensus.replication.transitions, "apply_primary_report"
        if learns_by == "report":
            delayed = paris.running_node().consensus.replication, "_send_announcement"
        with mock.patch.object(*delayed, mock.AsyncMock(return_value=False)):
            await promote(world, paris)
            await asyncio.sleep(3)
        await asyncio.sleep(5)
        assert commands.mode_of(london) is Mode.DR
        assert not find_lag(london)
        assert read_local_records(london) == read_local_records(paris)

    run(scenario)


def test_promoted_performance_secondary_lists_its_old_primary_once() -> None:
    async def scenario(world: MistakesWorld) -> None:
        paris = world.paris
        await make_old_primary_the_dr_secondary_of_its_performance_secondary(world)
        await promote(world, paris)
        await world.execute(on_primary(paris, Mode.DR, "config", stop_writes_after=FENCE_S))
        await asyncio.sleep(2 * FENCE_S)
        await world.write(paris, "secret/not-fenced")
        assert list_secondaries(paris) == [("london", Mode.DR)]

    run(scenario)


def test_remaining_entry_of_a_former_primary_stores_its_former_id() -> None:
    async def scenario(world: MistakesWorld) -> None:
        await make_old_primary_the_dr_secondary_of_its_performance_secondary(world)
        await promote(world, world.paris)
        await asyncio.sleep(5)
        (entry,) = world.paris.replication_state.secondaries
        assert entry.former_id

    run(scenario)


def list_secondaries(cluster: Cluster) -> list[tuple[str, Mode]]:
    return [(entry.id, entry.mode) for entry in cluster.replication_state.secondaries]


def test_second_entry_that_an_earlier_release_acknowledged_is_removed() -> None:
    async def scenario(world: MistakesWorld) -> None:
        paris = world.paris
        await make_old_primary_the_dr_secondary_of_its_performance_secondary(world)
        transitions = paris.running_node().consensus.replication.transitions
        with mock.patch.object(transitions, "drop_duplicates", mock.AsyncMock()):
            await promote(world, paris)
            await paris.run(transitions.announced(paris.replication_state.announce_to))
            await world.execute(on_primary(paris, Mode.DR, "config", stop_writes_after=FENCE_S))
            await asyncio.sleep(2 * FENCE_S)
            assert paris.running_node().consensus.replication.fence.rejects_writes()
        await asyncio.sleep(5)
        assert list_secondaries(paris) == [("london", Mode.DR)]
        await world.write(paris, "secret/not-fenced")

    run(scenario)


def test_performance_entry_stays_when_a_departed_dr_secondary_takes_it_over() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, _, berlin = world.clusters
        await replicate(world, berlin, london)
        await world.execute(on_secondary(berlin, "disable"))  # london still lists it
        await build_chain(world)
        before = list_secondaries(london)
        await world.execute(on_secondary(berlin, "promote", force=True, drill=False))
        await asyncio.sleep(10)
        assert berlin.upstream is london
        assert list_secondaries(london) == before

    run(scenario)


def test_old_primary_that_is_listed_under_another_id_is_superseded_again_after_a_rebuild() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await replicate(world, paris, london, Mode.PERFORMANCE)
        await world.save_snapshot(london)
        await make_dr_secondary(world, london, paris)
        await promote(world, paris)
        await asyncio.sleep(5)
        world.destroy_disks(london)
        world.console.root_tokens.append(await london.initialize())
        await world.execute(commands.restore(london, world.snapshots[0], force=True))
        await check_london_is_told(world, by=paris)
        await asyncio.sleep(5)
        assert not find_lag(london)
        assert list_secondaries(paris) == [("london", Mode.DR)]

    run(scenario)


def test_old_primary_is_superseded_although_a_dr_secondary_has_its_cluster_id() -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, berlin = world.clusters
        await world.save_snapshot(london)
        await replicate(world, paris, london, Mode.PERFORMANCE)
        await world.execute(commands.restore(berlin, world.snapshots[0], force=True))
        await start_cluster(world, berlin)
        await make_dr_secondary(world, berlin, paris)
        isolate_cluster(world, london)
        await promote(world, paris)
        await asyncio.sleep(30)
        await check_london_is_told(world, by=paris)

    run(scenario)


@pytest.mark.parametrize(("listed_as", "mode"), [(Mode.DR, Mode.PERFORMANCE), (Mode.PERFORMANCE, Mode.DR)])
def test_secondary_that_its_primary_lists_with_the_other_mode_receives_nothing(listed_as: Mode, mode: Mode) -> None:
    async def scenario(world: MistakesWorld) -> None:
        london, paris, _ = world.clusters
        await replicate(world, paris, london, mode)
        before = read_local_records(paris)
        state = london.replication_state
        listed = replace(state, secondaries=tuple(replace(entry, mode=listed_as) for entry in state.secondaries))
        await london.run(london.running_node().consensus.replication.transitions._store(listed))
        await world.execute(Command(london, "auth/token/create"))
        await asyncio.sleep(2.5)
        await world.save_snapshot(london)
        await world.execute(commands.restore(london, world.snapshots[0], force=False))  # a copy follows
        await asyncio.sleep(5)
        assert read_local_records(paris) == before
        assert "revoke-secondary" in paris.running_node().consensus.replication.receiver.progress.trouble

        await world.execute(on_primary(london, listed_as, "revoke-secondary", id=paris.following.secondary_id))
        await replicate(world, paris, london, mode)

    run(scenario)


async def discard_before_the_copy(world: MistakesWorld) -> None:
    """Let london retain a write that paris lacks, and discard it while london's data still has it."""
    london, paris, _ = world.clusters
    await replicate(world, paris, london)
    isolate_cluster(world, london)
    await world.write(london, "secret/discarded")
    await world.execute(on_primary(london, Mode.DR, "demote"))
    await promote(world, paris)

    def crash_when_copying_begins(call: str) -> None:
        if call == "replication.compare" and paris.node is not None:
            crash_cluster(world, paris)

    with mock.patch.object(world.network, "on_message", crash_when_copying_begins):
        world.network.cut.clear()
        assert await world.wait_until(lambda: paris.node is None, 15)
    holdings = world.inventory.scan(london)
    assert holdings.data & holdings.unsent
    await world.execute(Command(london, UNSENT, operation="delete", effect=Effect.DISCARD_UNSENT))
    world.check_writes()


def test_write_that_is_discarded_before_the_copy_is_not_expected_after_it() -> None:
    async def scenario(world: MistakesWorld) -> None:
        await discard_before_the_copy(world)
        await start_cluster(world, world.paris)
        assert await world.wait_until(lambda: not find_lag(world.london), 15)
        world.check_writes()
        assert list(world.ledger.paths.values()) == ["secret/first"]

    run(scenario)


def test_write_that_is_discarded_before_the_copy_is_still_expected_after_a_promotion() -> None:
    async def scenario(world: MistakesWorld) -> None:
        await discard_before_the_copy(world)
        await promote(world, world.london)
        world.check_writes()
        assert "secret/discarded" in world.ledger.paths.values()
        assert not world.ledger.replaced & world.ledger.paths.keys()

    run(scenario)
