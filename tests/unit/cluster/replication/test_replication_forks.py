"""A primary that loses writes within its epoch never overwrites the secondary that has them. Virtual time."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from unittest import mock

import pytest
from support.node.memory_home import MemoryHome
from support.node.memory_store import MemoryStore
from support.virtual.clusters import clusters
from support.virtual.clusters.keyed import KeyedCluster
from support.virtual.clusters.replicating import copy, until, wait_in_sync
from support.virtual.keyed_restores import force_restore, restore, save
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication import forks, timelines, unsent
from holdfast.cluster.replication.receiver import StateChanged
from holdfast.cluster.replication.records import Mode
from holdfast.cluster.replication.timeline_writer import TimelineWriter

Loss = Callable[[], Awaitable[None]]
"""Makes the primary lose everything since the loss was prepared, and starts it again."""


@pytest.fixture(autouse=True)
def drop_terms_early(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.cluster.seal.reencryption.REQUESTS_GONE_MS", 0)


async def rebuild(primary: KeyedCluster, folder: Path) -> Loss:
    file, shares = await save(primary), primary.shares

    async def lose() -> None:
        await primary.kill("a")
        primary.stores.clear()
        await primary.found()
        await force_restore(primary, file, folder)
        primary.shares = shares
        await primary.restart()

    return lose


async def older_disks(primary: KeyedCluster, _folder: Path) -> Loss:
    journal, home = primary.stores["a"]
    image = dict(journal.scan(b"")), dict(home.store.scan(b""))

    async def lose() -> None:
        await primary.kill("a")
        primary.stores["a"] = MemoryStore.of(image[0]), MemoryHome(MemoryStore.of(image[1]))
        await primary.start("a")
        await primary.leader()
        await primary.unseal()

    return lose


Prepare = Callable[[KeyedCluster, Path], Awaitable[Loss]]
each_loss = pytest.mark.parametrize("prepare", [rebuild, pytest.param(older_disks, marks=pytest.mark.exhaustive)])
each_mode = pytest.mark.parametrize("mode", Mode)


async def fork(primary: KeyedCluster, secondary: KeyedCluster, lose: Loss, *, writes: int = 100) -> None:
    """Write `lost`, lose it at the primary, and write `new` there often enough to pass the secondary's position."""
    await primary.put("shared/lost", b"1")
    await secondary.catch_up(primary)
    primary.disconnect(secondary)
    await lose()
    for _ in range(writes):
        await primary.put("shared/new", b"2")


def retained(cluster: KeyedCluster) -> set[str]:
    keys = {key for part in unsent.kept(cluster.raft.state) for key, _ in part.records}
    return {name for name in ("old", "lost", "new") if cluster.seal.barrier.physical(f"shared/{name}") in keys}


async def stops(secondary: KeyedCluster) -> None:
    await until(lambda: secondary.parts["a"].receiver.forked, f"{secondary.name} stops")
    await asyncio.sleep(20)
    progress = secondary.parts["a"].receiver.progress
    assert progress.state == "refused"
    assert "promote" in progress.trouble
    assert "update-primary" in progress.trouble
    assert [await secondary.get(f"shared/{name}") for name in ("lost", "new")] == [b"1", None]


async def follow_again(secondary: KeyedCluster, primary: KeyedCluster, mode: Mode) -> None:
    await primary.parts["a"].transitions.revoke(secondary.name)
    primary.reconnect(secondary)
    await secondary.follow(primary, mode)


@each_loss
@each_mode
@virtual
async def test_secondary_stops_at_a_fork_and_its_promotion_retains_the_primarys_new_writes(
    prepare: Prepare, mode: Mode, tmp_path: Path
) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await london.set_policy(reencrypt=False)  # a re-encrypted record counts as written
        await london.put("shared/old", b"0")
        await paris.follow(london, mode)
        await asyncio.sleep(200)  # the revisions of a rebuilt cluster stay below these for a while
        await fork(london, paris, await prepare(london, tmp_path), writes=1)
        london.reconnect(paris)
        await stops(paris)
        paris.parts["a"].transitions.find_gaps = lambda: asyncio.sleep(0, ())
        await paris.promote(mode)
        await london.catch_up(paris)
        assert (await london.get("shared/lost"), retained(london)) == (b"1", {"new"})


@pytest.mark.parametrize("announcements", [1, 2])
@virtual
async def test_update_primary_just_after_an_announcement_retains_the_rebuilt_primarys_writes(
    announcements: int, tmp_path: Path
) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        lose = await rebuild(london, tmp_path)
        await asyncio.sleep(200)  # the revisions of a rebuilt cluster stay below these for a while
        await fork(london, paris, lose, writes=1)
        await paris.promote()
        await asyncio.sleep(10)
        promoted, old = paris.parts["a"], london.parts["a"].transitions
        epochs, timeline = promoted.state_tracker.current.epochs, timelines.own(paris.raft.state)
        for _ in range(announcements):
            await old.superseded(promoted.site(), epochs, "london", Mode.DR, timeline)
        await old.follow(promoted.site(), epochs, "london", timeline=timeline)
        assert "new" in retained(london)


@each_loss
@pytest.mark.parametrize("noticed", [True, False])
@virtual
async def test_update_primary_retains_writes_that_primary_lost(prepare: Prepare, noticed: bool, tmp_path: Path) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        await fork(london, paris, await prepare(london, tmp_path))
        if noticed:
            london.reconnect(paris)
            await stops(paris)
        await follow_again(paris, london, Mode.DR)
        assert (await paris.get("shared/new"), retained(paris)) == (b"2", {"lost"})
        assert not paris.parts["a"].receiver.forked


@each_loss
@virtual
async def test_forked_primary_does_not_bring_back_a_revoked_sibling(prepare: Prepare, tmp_path: Path) -> None:
    async with clusters("London", "Paris", "Oslo", keys=True) as (london, paris, oslo):
        await paris.follow(london)
        await oslo.follow(london)
        lose = await prepare(london, tmp_path)
        await london.parts["a"].transitions.revoke("Oslo")
        await asyncio.sleep(200)
        await fork(london, paris, lose, writes=1)
        with mock.patch.object(forks, "check_feed", side_effect=StateChanged):  # the report comes first
            london.reconnect(paris)
            await asyncio.sleep(5)
        await stops(paris)
        assert paris.parts["a"].state_tracker.current.siblings == ()


@each_loss
@virtual
async def test_demoting_and_promoting_the_primary_does_not_hide_a_fork(prepare: Prepare, tmp_path: Path) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        await fork(london, paris, await prepare(london, tmp_path))
        await london.parts["a"].transitions.demote()
        await london.promote()
        london.reconnect(paris)
        await stops(paris)


@each_loss
@virtual
async def test_fork_is_found_without_timelines_and_outlasts_a_restart(
    prepare: Prepare, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Release 0.3.0 writes no timeline."""
    monkeypatch.setattr(TimelineWriter, "step", lambda _writer: asyncio.sleep(0, 60.0))
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        lose = await prepare(london, tmp_path)
        await asyncio.sleep(200)
        await fork(london, paris, lose, writes=1)
        london.reconnect(paris)
        await stops(paris)
        await paris.restart()
        await asyncio.sleep(400)  # the primary's log passes the secondary's position
        await stops(paris)


@each_loss
@virtual
async def test_dr_secondary_of_a_performance_secondary_stops_at_its_fork(prepare: Prepare, tmp_path: Path) -> None:
    async with clusters("London", "Rome", "Milan", keys=True) as (london, rome, milan):
        await rome.follow(london, Mode.PERFORMANCE)
        await milan.follow(rome)
        lose = await prepare(rome, tmp_path)
        await rome.put("local/token", b"1")
        await milan.catch_up(rome)
        rome.disconnect(milan)
        await lose()
        await asyncio.sleep(100)
        await rome.catch_up(london)
        rome.reconnect(milan)
        await until(lambda: milan.parts["a"].receiver.forked, "Milan stops")
        assert await milan.get("local/token") == b"1"


@pytest.mark.parametrize("force", [False, True])
@virtual
async def test_restore_on_a_live_primary_replicates(force: bool, tmp_path: Path) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        file = await save(london)
        await london.restart()
        if force:
            await london.drop_old_terms()
        await london.put("shared/lost", b"1")
        await paris.catch_up(london)
        assert (await restore(london, file, tmp_path, force=force)).keys_replaced == force
        await london.restart()
        await paris.catch_up(london)
        assert (await paris.get("shared/lost"), retained(paris)) == (None, set())


@pytest.mark.parametrize("seed", range(4))
@virtual
async def test_elections_and_lost_backlogs_are_not_forks(seed: int) -> None:
    async with clusters("A", "B", seed=seed, nodes="abc") as (a, b):
        await copy(b, a)
        for number in range(6):
            await a.write("x", bytes(number))
            await asyncio.sleep(a.world.random.choice([0, 0.01, 1]))
            a.world.cut = {frozenset("AB")}
            await a.write("y", bytes(number))
            for node in a.world.random.sample("abc", a.world.random.randint(1, 3)):
                await a.kill(node)
                await a.start(node)
            a.world.cut = set()
        await wait_in_sync(b, a)
