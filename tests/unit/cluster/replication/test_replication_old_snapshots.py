"""Restoring snapshots from before a change of keys or CAs, in clusters that replicate. Virtual time."""

from pathlib import Path

import pytest
from structlog.testing import capture_logs
from support.virtual.clusters import clusters
from support.virtual.clusters.replicating import until
from support.virtual.keyed_restores import force_restore, restore, save
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Mode
from holdfast.cluster.seal import retained_keyrings
from holdfast.cluster.seal.retirement import Retirement
from holdfast.cluster.seal.root_rotation import RootRotation
from holdfast.cluster.snapshot.restore import read_head
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.certificates.pki import create_ca
from holdfast.server.snapshots.loaded import LoadedSnapshots
from holdfast.storage.batch import Batch


async def do_nothing(*_: object) -> int:
    return 0


@pytest.fixture
def rotation_of_0_6(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave the retained keyrings under their old wrapping key."""
    monkeypatch.setattr(RootRotation, "_rewrap_retained", lambda *_: [])


@pytest.fixture(autouse=True)
def drop_terms_early(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.cluster.seal.reencryption.REQUESTS_GONE_MS", 0)
    monkeypatch.setattr("holdfast.cluster.seal.retirement.REQUESTS_GONE_MS", 0)


@pytest.mark.parametrize("saved_by", ["London", "Paris"])
@virtual
async def test_dropped_data_keys_reach_a_secondary_that_joined_after_a_root_key_rotation(saved_by, tmp_path) -> None:
    async with clusters("London", "Paris", "Rome", keys=True) as (london, paris, rome):
        await london.put("shared/x", b"night")
        await paris.follow(london)
        file = await save(london if saved_by == "London" else paris)
        await london.put("shared/x", b"damaged")
        await london.hears_from_secondaries()
        await london.rotate_root_key()
        await london.drop_old_terms()
        await rome.follow(london, Mode.PERFORMANCE)

        assert not (await restore(london, file, tmp_path, force=saved_by == "Paris")).keys_replaced
        london.seal.seal("the secondaries copy the records before they are re-encrypted")
        for secondary in (paris, rome):
            await secondary.catch_up(london)
            assert await secondary.get("shared/x") == b"night"
        await london.restart()
        await until(lambda: not london.retains_keyrings, "London re-encrypts what needs the snapshot's keys")
        await london.decrypt_everything()
        assert await london.get("shared/x") == b"night"


@pytest.mark.parametrize("saved_by", ["London", "Paris"])
@virtual
async def test_keys_that_only_the_promoted_cluster_retains_reach_a_later_secondary(
    saved_by: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holdfast.cluster.seal.retirement.REQUESTS_GONE_MS", 10**9)
    async with clusters("London", "Paris", "Rome", keys=True) as (london, paris, rome):
        await london.put("shared/x", b"night")
        await paris.follow(london)
        file = await save(london if saved_by == "London" else paris)
        await london.put("shared/x", b"damaged")
        await london.hears_from_secondaries()
        await london.drop_old_terms()
        await london.rotate_root_key()
        await rome.follow(london, Mode.PERFORMANCE)
        await paris.catch_up(london)
        await until(lambda: paris.parts["a"].state_tracker.current.siblings, "Paris learns of Rome")
        await paris.promote()
        await rome.catch_up(paris)

        assert not (await restore(paris, file, tmp_path)).keys_replaced
        paris.seal.seal("Rome copies the records before they are re-encrypted")
        await rome.catch_up(paris)
        assert await rome.get("shared/x") == b"night"
        await rome.decrypt_everything()


@pytest.mark.usefixtures("rotation_of_0_6")
@virtual
async def test_snapshot_is_rejected_only_if_it_needs_a_retained_keyring_that_cannot_be_opened(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await london.put("shared/x", b"night")
        first = await save(london)
        await london.drop_old_terms()
        with monkeypatch.context() as slow:
            slow.setattr(Retirement, "step", do_nothing)
            await restore(london, first, tmp_path)
            await london.leader()
            await london.rotate_root_key()
            during_reencryption = await save(london)
        with monkeypatch.context() as early:
            early.setattr(Retirement, "_delete_retained", do_nothing)
            await until(lambda: london.keys.retirement.undecryptable == 0, "London re-encrypts the restored records")
            rewritten = await save(london)
            assert london.retains_keyrings
        await until(lambda: not london.retains_keyrings, "London retires the snapshot's keyring")
        await paris.follow(london)
        await paris.promote()

        with pytest.raises(FailedPrecondition, match="of the snapshot's records need keys from before"):
            await restore(paris, during_reencryption, tmp_path, force=True)
        assert not (await restore(paris, rewritten, tmp_path, force=True)).keys_replaced
        await paris.leader()
        await paris.decrypt_everything()
        assert await paris.get("shared/x") == b"night"


@pytest.mark.parametrize("mode", [Mode.DR, Mode.PERFORMANCE])
@pytest.mark.usefixtures("rotation_of_0_6")
@virtual
async def test_secondary_that_is_activated_again_gets_the_keys_of_retained_keyrings(
    mode: Mode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await london.put("shared/x", b"night")
        first = await save(london)
        await london.drop_old_terms()
        with monkeypatch.context() as slow:
            slow.setattr(Retirement, "step", do_nothing)
            await restore(london, first, tmp_path)
            await london.leader()
            await london.rotate_root_key()
            during_reencryption = await save(london)
        await until(lambda: not london.retains_keyrings, "London retires the snapshot's keyring")
        await paris.follow(london, mode)
        await london.drop_old_terms()
        monkeypatch.setattr(Retirement, "step", do_nothing)
        await force_restore(london, during_reencryption, tmp_path)
        await london.restart()

        await paris.follow(london, mode)

        await paris.decrypt_everything()
        assert await paris.get("shared/x") == b"night"


@virtual
async def test_rotation_keeps_retained_keyrings_readable_for_a_later_chained_secondary(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with clusters("London", "Paris", "Oslo", keys=True) as (london, paris, oslo):
        await paris.follow(london, Mode.PERFORMANCE)
        await london.put("shared/x", b"night")
        first = await save(london)
        await london.drop_old_terms()
        with monkeypatch.context() as slow:
            slow.setattr(Retirement, "step", do_nothing)
            await restore(london, first, tmp_path)
            await london.leader()
            await paris.catch_up(london)
            await london.hears_from_secondaries()
            await london.rotate_root_key()
            during_reencryption = await save(london)
        await until(lambda: not london.retains_keyrings and not paris.retains_keyrings, "both retire their keyrings")
        await oslo.follow(paris)
        await london.drop_old_terms()
        monkeypatch.setattr(Retirement, "step", do_nothing)

        await force_restore(london, during_reencryption, tmp_path)
        await london.restart()
        await paris.catch_up(london)
        await oslo.catch_up(paris)

        await oslo.decrypt_everything()
        assert await oslo.get("shared/x") == b"night"


@pytest.mark.parametrize(
    ("page_bytes", "unreadable", "expected"),
    [(100_000, [], []), (1, [], [2]), (100_000, [b"\x01" * 100], [1])],
    ids=["none", "beyond_the_page", "unreadable"],
)
@virtual
async def test_rotation_logs_how_many_retained_keyrings_it_did_not_rewrap(
    page_bytes: int, unreadable: list[bytes], expected: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with clusters("London", keys=True) as (london,):
        await london.put("shared/x", b"night")
        first = await save(london)
        await london.drop_old_terms()
        with monkeypatch.context() as slow, capture_logs() as lines:
            slow.setattr(Retirement, "step", do_nothing)
            slow.setattr(retained_keyrings, "PAGE_BYTES", page_bytes)
            await restore(london, first, tmp_path)
            await london.leader()
            readable = [london.seal.rewrap_keyring(london.shared_keyring) for _ in range(2)]
            puts = [retained_keyrings.retention_put(wrapped) for wrapped in (*readable, *unreadable)]
            await london.raft.propose(Batch(puts=(retained_keyrings.MARKER, *puts)), timeout_s=10)

            await london.rotate_root_key()

            await london.restart()
            assert await london.get("shared/x") == b"night"
        assert [line["keyrings"] for line in lines if line["event"] == "keyrings_not_rewrapped"] == expected
        await until(lambda: not london.retains_keyrings, "London retires them all")


@virtual
async def test_snapshot_with_later_key_terms_stays_readable_through_further_rotations(tmp_path: Path) -> None:
    async with clusters("London", keys=True) as (london,):
        earlier = await save(london)
        await london.put("shared/x", b"later")
        for _ in range(6):
            await london.drop_old_terms()
        later = await save(london)
        await force_restore(london, earlier, tmp_path)
        await london.restart()

        assert not (await restore(london, later, tmp_path)).keys_replaced
        await until(lambda: not london.retains_keyrings, "London re-encrypts what needs the snapshot's keys")
        await london.drop_old_terms()
        await london.decrypt_everything()
        assert await london.get("shared/x") == b"later"


@virtual
async def test_forced_restore_does_not_bring_back_the_replaced_ca_of_the_primary(tmp_path: Path) -> None:
    async with clusters("London", "Rome", keys=True) as (london, rome):
        await rome.follow(london, Mode.PERFORMANCE)
        file = await save(rome)
        new_ca = create_ca(tmp_path / "ca", "second").cert_file.read_text()
        london.parts["a"].set_authority(new_ca)
        await london.drop_old_terms()
        await rome.catch_up(london)
        await until(lambda: not rome.retains_keyrings, "Rome retires its earlier keyrings")
        rome.disconnect(london)

        await force_restore(rome, file, tmp_path)
        assert [site.authority for site in rome.parts["a"].state_tracker.current.known_sites()] == [new_ca]


@virtual
async def test_clusters_load_each_others_snapshots_after_a_root_key_rotation(tmp_path: Path) -> None:
    async with clusters("London", "Paris", keys=True) as (london, paris):
        await london.rotate_root_key()
        await paris.follow(london)
        file = tmp_path / "night.hfsnap"
        for saver, loader in ((london, paris), (paris, london)):
            file.write_bytes(await save(saver))
            snapshots = LoadedSnapshots(loader.seal, None, None, loader.runtime("a"))
            assert snapshots._open_keyring(read_head(file)).covers(saver.seal.barrier.keyring)
