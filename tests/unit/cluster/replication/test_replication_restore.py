"""Restores and feature levels in clusters that replicate. Virtual time."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from support.virtual.clusters import clusters, primary_and_secondary
from support.virtual.clusters.keyed import KeyedCluster
from support.virtual.clusters.replicating import copy, until, wait_in_sync
from support.virtual.keyed_restores import force_restore, restore, save
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication import receiver, wire
from holdfast.cluster.replication.records import Filter, Mode, ReplicationState
from holdfast.cluster.replication.remote_primary import PrimaryError, RemotePrimary
from holdfast.cluster.seal.rotation import REVOCATION_DUE_KEY
from holdfast.proto.errors import Conflict, PermissionDenied, Unavailable
from holdfast.server.replication.revocation import revoke_secondary
from holdfast.storage.batch import MAX_BATCH_BYTES, Batch, Put
from holdfast.storage.feature_level import FLOOR_LEVEL, NEWEST_LEVEL, SEAL_KEY, FeatureLevel, with_level
from holdfast.storage.keys import frame


async def set_level(cluster: KeyedCluster, level: FeatureLevel) -> None:
    seal = with_level(cluster.raft.state.values([SEAL_KEY])[0] or b"", level)
    await cluster.raft.propose(Batch(puts=(Put(SEAL_KEY, seal),)), timeout_s=10)


async def revoke(primary: KeyedCluster, name: str) -> None:
    await revoke_secondary(name, primary.parts["a"], primary.raft, primary.seal, primary.runtime("a"))


def state_of(cluster: KeyedCluster) -> ReplicationState:
    state = cluster.parts["a"].state_tracker.current
    assert state is not None
    return state


@pytest.fixture(autouse=True)
def drop_terms_early(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.cluster.seal.reencryption.REQUESTS_GONE_MS", 0)


@virtual
async def test_a_forced_restore_undoes_no_revocation_and_no_filter(tmp_path: Path) -> None:
    async with clusters("London", "Rome", "Oslo", keys=True) as (london, rome, oslo):
        await rome.follow(london, Mode.PERFORMANCE)
        await oslo.follow(london, Mode.PERFORMANCE)
        transitions = london.parts["a"].transitions
        token = await transitions.invite("Milan", ttl_s=3600)
        file = await save(london)
        await revoke(london, "Oslo")
        await revoke(london, "Milan")
        denied = Filter(paths=("payments/",))
        await transitions.filter("Rome", denied)
        await london.drop_old_terms()

        await force_restore(london, file, tmp_path)
        assert [(entry.id, entry.filter) for entry in state_of(london).secondaries] == [("Rome", denied)]
        with pytest.raises(PermissionDenied):
            await transitions.admit(token, b"", oslo.parts["a"].site())
        await london.restart()
        await until(lambda: london.raft.state.get(REVOCATION_DUE_KEY) is None, "the data key is rotated")
        await london.put("shared/later", b"secret")
        assert london.seal.barrier.keyring.oldest_token_term == 2, "Oslo can create batch tokens of term 1"
        await rome.catch_up(london)
        assert [await cluster.get("shared/later") for cluster in (rome, oslo)] == [b"secret", None]


@virtual
async def test_a_forced_restore_invalidates_the_batch_tokens_of_a_secondary_that_joined_later(tmp_path: Path) -> None:
    async with clusters("London", "Oslo", keys=True) as (london, oslo):
        file = await save(london)
        await oslo.follow(london, Mode.PERFORMANCE)
        await revoke(london, "Oslo")
        await london.drop_old_terms()
        await force_restore(london, file, tmp_path)
        await london.restart()
        await until(lambda: london.seal.barrier.keyring.oldest_token_term == 2, "term 1 validates no batch token")


@virtual
async def test_a_fenced_primary_rejects_a_restore(tmp_path: Path) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        file = await save(london)
        await london.parts["a"].transitions.stop_writes_after(10)
        london.disconnect(paris)
        await asyncio.sleep(11)
        with pytest.raises(Unavailable, match="stop-writes-after"):
            await force_restore(london, file, tmp_path)
        assert not london.raft.state.restored_at


@virtual
async def test_a_restore_into_a_new_cluster_keeps_the_secondaries_of_the_snapshot(tmp_path: Path) -> None:
    async with clusters("London", "Paris", "New", keys=True) as (london, paris, new):
        await paris.follow(london)
        await force_restore(new, await save(london), tmp_path)
        assert [entry.id for entry in state_of(new).secondaries] == ["Paris"]
        assert new.raft.state.get(REVOCATION_DUE_KEY) is None


@virtual
async def test_a_forced_restore_from_level_1_revives_no_revoked_secondary_and_ends_batch_tokens(tmp_path: Path) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        await set_level(london, FeatureLevel.V0_2)
        file = await save(london)
        await set_level(london, NEWEST_LEVEL)
        await revoke(london, "Paris")
        await london.drop_old_terms()
        await force_restore(london, file, tmp_path)
        assert (state_of(london).secondaries, london.raft.state.feature_level) == ((), FLOOR_LEVEL)
        await london.restart()
        await until(lambda: london.seal.barrier.keyring.oldest_token_term, "the batch tokens are invalidated")


@virtual
async def test_restored_primary_with_multiple_batches_of_local_records_can_be_demoted() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        own = [(b"c" + frame(f"{number:017}".encode()), bytes(MAX_BATCH_BYTES // 3)) for number in range(4)]
        await a.restore(sorted([*await a.snapshot(), *own]))
        await wait_in_sync(b, a)
        await (await a.leading()).transitions.demote()
        await (await b.leading()).transitions.promote(force=False)
        await b.restore(await b.snapshot())
        await b.write("x", b"1")
        await wait_in_sync(a, b)
        state = (await a.leader()).state
        assert all(any((state.stored(key) or b"")[:8]) for key, _ in own), "no revision depends on the primary"


@virtual
async def test_local_records_of_restored_secondary_keep_revision() -> None:
    async with clusters("London", "Rome", keys=True) as (london, rome):
        await rome.follow(london, Mode.PERFORMANCE)
        await rome.put("local/token", b"of Rome")
        await rome.restore(await rome.snapshot())
        await rome.catch_up(london)
        assert rome.raft.state.restored_at == 0
        assert rome.raft.state.revision(rome.seal.barrier.physical("local/token")) > 0


async def promote_at_the_floor(london: KeyedCluster, paris: KeyedCluster) -> None:
    """Promote Paris, which has missed that London raised the level."""
    await set_level(london, FLOOR_LEVEL)
    await paris.follow(london)
    await london.hears_from_secondaries()
    paris.disconnect(london)
    await set_level(london, NEWEST_LEVEL)
    await paris.promote()


@virtual
async def test_feature_level_is_lowered_only_after_copy_is_final(monkeypatch: pytest.MonkeyPatch) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await promote_at_the_floor(london, paris)
        await paris.put("shared/x", b"of Paris")
        commit, levels = receiver.Receiver.commit, set()

        async def recording(self: receiver.Receiver, *arguments: Any) -> None:
            await commit(self, *arguments)
            levels.add((arguments[2].whole, self.state.feature_level))

        monkeypatch.setattr(receiver.Receiver, "commit", recording)
        paris.reconnect(london)
        await london.catch_up(paris)
        assert levels == {(False, NEWEST_LEVEL), (True, FLOOR_LEVEL)}


@virtual
async def test_a_secondary_above_the_level_of_its_primary_writes_no_shared_data() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await set_level(primary.cluster, FLOOR_LEVEL)
        await secondary.catch_up(primary)
        await asyncio.sleep(2)
        with pytest.raises(Unavailable, match="feature-level raise"):
            await secondary.ask("update", "secret/data/x", {"data": {"a": "1"}})
        await set_level(primary.cluster, NEWEST_LEVEL)
        await asyncio.sleep(2)
        await secondary.ask("update", "secret/data/x", {"data": {"a": "1"}})


@pytest.mark.parametrize("mode", Mode)
@virtual
async def test_a_secondary_takes_no_change_and_no_copy_from_a_primary_below_the_floor(mode: Mode) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london, mode)
        await set_level(london, FeatureLevel(FLOOR_LEVEL - 1))
        await london.put("shared/x", b"withheld")
        key = london.seal.barrier.physical("shared/x")
        for needs_copy in (False, True):
            if needs_copy:
                await london.restore(await london.snapshot())
            await asyncio.sleep(5)
            assert "upgrade the primary" in paris.parts["a"].receiver.progress.trouble
            assert (paris.raft.state.get(key), paris.raft.state.feature_level) == (None, NEWEST_LEVEL)
        await set_level(london, FLOOR_LEVEL)
        await until(lambda: paris.raft.state.get(key), "replication resumes")


@virtual
async def test_a_secondary_asks_for_the_level_before_its_first_write_to_the_primary() -> None:
    async with clusters("London", "Rome", keys=True) as (london, rome):
        await rome.follow(london, Mode.PERFORMANCE)
        await set_level(london, FeatureLevel(FLOOR_LEVEL - 1))
        following, key = state_of(rome), london.seal.barrier.physical("shared/x")
        primary = RemotePrimary(rome.world.ends["Rome", "a"], following.primary, rome.runtime("a").rng)
        write = wire.Propose(following.secondary_id, following.epoch.id, Batch(puts=(Put(key, b"new format"),)), 1000)
        with pytest.raises(PrimaryError, match="upgrade the primary"):
            await primary.ask(wire.PROPOSE, write, wire.Proposed)
        assert london.raft.state.get(key) is None


@virtual
async def test_the_feed_continues_after_a_restore_that_conflicted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await paris.follow(london)
        commit = london.raft.restore

        async def rotate_first(*arguments: Any, **options: Any) -> int:
            await london.rotate()
            return await commit(*arguments, **options)

        monkeypatch.setattr(london.raft, "restore", rotate_first)
        progress = paris.parts["a"].receiver.progress
        compared = progress.compared
        with pytest.raises(Conflict):
            await restore(london, await save(london), tmp_path)
        for value in (b"1", b"2"):
            await london.put("shared/later", value)
            await paris.catch_up(london)
        assert (await paris.get("shared/later"), progress.compared) == (b"2", compared)
