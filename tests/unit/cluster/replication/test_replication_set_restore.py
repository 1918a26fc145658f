"""Restoring a snapshot that another cluster of the same replication set saved. Virtual time."""

from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.keyed import JOIN_PATH
from support.virtual.clusters.replicating import until
from support.virtual.keyed_restores import restore, save
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Mode
from holdfast.proto.errors import FailedPrecondition


@pytest.fixture(autouse=True)
def drop_terms_early(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.cluster.seal.reencryption.REQUESTS_GONE_MS", 0)


@pytest.mark.parametrize("case", ["plain", "forced", "keys dropped", "root key rotated", "saved by a secondary"])
@virtual
async def test_restore_after_a_failover_replaces_only_the_data(case: str, tmp_path: Path) -> None:
    async with clusters("London", "Paris", "Oslo", keys=True) as (london, paris, oslo):
        await london.put("shared/x", b"night")
        await paris.follow(london)
        await oslo.follow(london)
        file = await save(oslo if case == "saved by a secondary" else london)
        await london.put("shared/x", b"damaged")
        if case == "root key rotated":
            await london.hears_from_secondaries()
            await london.rotate_root_key()
        await paris.catch_up(london)
        await paris.promote()
        await london.catch_up(paris)
        if case == "keys dropped":
            await paris.drop_old_terms()
            await until(lambda: not paris.retains_keyrings, "Paris retires its earlier keyrings")
            with pytest.raises(FailedPrecondition, match="keeps its identity"):
                await restore(paris, file, tmp_path)
        site, epochs = paris.parts["a"].site(), paris.parts["a"].state_tracker.current.epochs

        restored = await restore(paris, file, tmp_path, force=case in ("forced", "keys dropped"))
        assert not restored.keys_replaced
        await paris.restart()
        assert (paris.parts["a"].site(), paris.parts["a"].state_tracker.current.epochs) == (site, epochs)
        assert await paris.get(JOIN_PATH) == b"Paris"
        await london.catch_up(paris)
        assert [await cluster.get("shared/x") for cluster in (paris, london)] == [b"night", b"night"]
        await until(lambda: not paris.retains_keyrings, "Paris re-encrypts what needs the snapshot's keys")
        await paris.decrypt_everything()


@virtual
async def test_snapshot_of_a_performance_secondary_needs_force(tmp_path: Path) -> None:
    async with clusters("London", "Rome", keys=True) as (london, rome):
        await rome.follow(london, Mode.PERFORMANCE)
        for cluster, other in ((london, rome), (rome, london)):
            with pytest.raises(FailedPrecondition, match="performance secondary"):
                await restore(cluster, await save(other), tmp_path)


@virtual
async def test_forced_restore_never_takes_the_identity_of_a_known_cluster(tmp_path: Path) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        file = await save(paris)  # with the keys that it had before it became a secondary
        await paris.follow(london)
        with pytest.raises(FailedPrecondition, match="a second Paris"):
            await restore(london, file, tmp_path, force=True)


@pytest.mark.parametrize("saved_by", ["London", "Paris", "Unrelated"])
@virtual
async def test_key_rotation_while_a_restore_is_prepared_does_not_fail_it(saved_by, tmp_path, monkeypatch) -> None:
    async with clusters("London", "Paris", "Unrelated", keys=True) as (london, paris, unrelated):
        for cluster in (london, unrelated):
            await cluster.put("shared/x", b"night")
        await paris.follow(london)
        file = await save({"London": london, "Paris": paris, "Unrelated": unrelated}[saved_by])
        await london.put("shared/x", b"damaged")
        exclusive = london.raft.exclusive

        @asynccontextmanager
        async def after_a_rotation(**options):
            await london.rotate()
            async with exclusive(**options):
                yield

        monkeypatch.setattr(london.raft, "exclusive", after_a_rotation)
        if (await restore(london, file, tmp_path, force=True)).keys_replaced:
            london.shares = unrelated.shares
        await london.restart()
        assert await london.get("shared/x") == b"night"
        await london.decrypt_everything()
