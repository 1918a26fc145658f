"""Snapshots and restores of a secondary that has received only a part of a full copy. Virtual time."""

import asyncio
from pathlib import Path
from unittest import mock

import pytest
from structlog.testing import capture_logs
from support.virtual.simulated_sites import DR, PERFORMANCE, Site, run_sites

from holdfast.client.cli.operator.keys import decode_token
from holdfast.cluster.replication import undo, wire
from holdfast.cluster.replication.records import Bookmark
from holdfast.cluster.snapshot.restore import Restorer
from holdfast.core.request import Operation, Request, Response
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Unavailable
from holdfast.server.snapshots.snapshot_config import SnapshotSettings

MOUNTS = 6
SECRETS = [f"m{number % MOUNTS}/data/s{number}" for number in range(4 * MOUNTS)]
REMOVED, ADDED = ([f"m{number}/data/{name}" for number in range(MOUNTS)] for name in ("removed", "added"))
OLD = dict.fromkeys((*SECRETS, *REMOVED), "old") | dict.fromkeys(ADDED, "NotFound")
NEW = dict.fromkeys((*SECRETS, *ADDED), "new") | dict.fromkeys(REMOVED, "NotFound")


def as_release_0_8():
    """Save and restore without regard to an unfinished copy."""
    return mock.patch.object(undo, "unfinished_copy", return_value=None)


async def store(site: Site, paths: list[str], value: str) -> None:
    for path in paths:
        await site.write(path, data={"value": value, "padding": "x" * 60_000})


async def read_all(site: Site) -> dict[str, str]:
    async def read(path: str) -> str:
        try:
            return (await site.cluster.request("read", path, token=site.token)).data["data"]["value"]
        except HoldfastError as error:
            return type(error).__name__

    return {path: await read(path) for path in OLD}


async def fill(london: Site) -> None:
    for number in range(MOUNTS):
        await london.write(f"sys/mounts/m{number}", type="kv", options={"version": "2"})
    await store(london, [*SECRETS, *REMOVED], "old")


async def fall_behind(london: Site, paris: Site, base: str) -> None:
    """Leave paris disconnected with the old data, and london with the new data and no log to send."""
    await fill(london)
    await paris.follow(london, base)
    await asyncio.sleep(3)
    if base == PERFORMANCE:
        began = (await paris.cluster.request("update", "sys/generate-root/attempt")).data
        share = {"nonce": began["nonce"], "key": paris.cluster.shares[0]}
        ended = (await paris.cluster.request("update", "sys/generate-root/update", share)).data
        paris.token = decode_token(ended["encoded_token"], began["otp"])
    paris.disconnect(london)
    await asyncio.sleep(2)
    await london.write("sys/rotate")
    for path in REMOVED:
        await london.cluster.request("delete", path.replace("/data/", "/metadata/"), token=london.token)
    await store(london, [*SECRETS, *ADDED], "new")
    london.cluster.crash()
    await london.cluster.start()
    await london.cluster.unseal()


async def copy_halfway(london: Site, paris: Site) -> None:
    """Let the copy proceed until paris has half of the data, and then drop all messages without an error."""
    network, stalled = london.cluster.network, asyncio.Event()
    receiver = paris.cluster.running_node().consensus.replication.receiver
    received = receiver.progress.received

    def stall(name: str) -> None:
        if name == wire.READ and receiver.progress.received - received > len(SECRETS):
            network.silent = True
            paris.disconnect(london)
            stalled.set()

    network.on_message = stall
    network.cut.clear()
    await asyncio.wait_for(stalled.wait(), 60)
    await asyncio.sleep(0.5)
    network.on_message = lambda _name: None
    assert receiver.bookmark.copying


async def finish_copy(paris: Site, base: str) -> None:
    paris.cluster.network.silent = False
    paris.cluster.network.cut.clear()
    receiver = paris.cluster.running_node().consensus.replication.receiver
    await paris.until(lambda status: status["whole"] and receiver.progress.state == "following", base)


async def save(site: Site) -> bytes:
    async def join() -> bytes:
        return b"".join([part.data async for part in site.cluster.running_node().leader.snapshots.maker.make()])

    return await site.cluster.run(join())


async def save_halfway(london: Site, paris: Site) -> bytes:
    await copy_halfway(london, paris)
    with as_release_0_8():
        return await save(paris)


async def as_parts(content: bytes):
    yield content


async def restore(site: Site, content: bytes, **options: bool) -> Response:
    request = Request(operation=Operation.UPDATE, path="", token=site.token)
    return await site.cluster.run(site.cluster.running_node().snapshots.restore(request, as_parts(content), **options))


async def rebuild(site: Site, content: bytes) -> None:
    """Restore a cluster's snapshot onto empty disks."""
    shares, token = site.cluster.shares, site.token
    site.token = await site.cluster.initialize()
    await restore(site, content, force=True)
    site.cluster.shares, site.token = shares, token
    await asyncio.sleep(1)
    await site.cluster.unseal()
    await asyncio.sleep(30)


@pytest.mark.parametrize("base", [DR, PERFORMANCE])
def test_no_snapshot_is_saved_until_the_copy_has_finished(base: str, tmp_path: Path):
    async def create(nodes, receivers):
        nodes[1].settings = {"snapshots": SnapshotSettings(target=str(tmp_path), interval=4, keep=100)}
        return [Site(node, await node.initialize(), receivers) for node in nodes]

    def list_files() -> set[Path]:
        return set(tmp_path.rglob("*.hfsnap"))

    async def run(london: Site, paris: Site) -> None:
        await fall_behind(london, paris, base)
        await copy_halfway(london, paris)
        before = list_files()
        with capture_logs() as logs:
            await asyncio.sleep(10)
        assert list_files() == before
        assert "scheduled_snapshot_failed" not in {entry["event"] for entry in logs}
        with pytest.raises(Unavailable, match="a snapshot would be inconsistent"):
            await save(paris)
        await finish_copy(paris, base)
        await asyncio.sleep(10)
        assert list_files() > before

    run_sites(run, create=create)


@pytest.mark.parametrize("skip_safety_copy", [False, True])
def test_restore_is_rejected_if_a_copy_begins_while_its_file_is_staged(skip_safety_copy: bool):
    async def run(london: Site, paris: Site) -> None:
        await fall_behind(london, paris, PERFORMANCE)
        stage = Restorer._stage

        async def stage_slowly(*arguments):
            await copy_halfway(london, paris)
            return await stage(*arguments)

        with mock.patch.object(Restorer, "_stage", stage_slowly), pytest.raises(Unavailable, match="receiving a copy"):
            await restore(paris, await save(paris), force=False, skip_safety_copy=skip_safety_copy)
        await finish_copy(paris, PERFORMANCE)
        assert await read_all(paris) == NEW

    run_sites(run)


@pytest.mark.parametrize("base", [DR, PERFORMANCE])
def test_old_file_restores_the_data_from_before_the_copy(base: str):
    async def run(london: Site, paris: Site) -> None:
        await fall_behind(london, paris, base)
        content = await save_halfway(london, paris)
        await finish_copy(paris, base)
        paris.disconnect(london)
        restored = london if base == DR else paris
        [warning] = (await restore(restored, content, force=False)).warnings
        assert "from before that copy" in warning
        assert await read_all(restored) == OLD
        assert not (await restore(restored, await save(restored), force=False)).warnings

    run_sites(run)


def test_kv_restore_rejects_an_old_file():
    async def run(london: Site, paris: Site) -> None:
        await fall_behind(london, paris, DR)
        content = await save_halfway(london, paris)
        request = Request(operation=Operation.UPDATE, path="", token=london.token)
        upload = await london.cluster.run(london.cluster.running_node().snapshots.load(request, as_parts(content)))
        with pytest.raises(FailedPrecondition, match="mixes old and new values"):
            await london.write("sys/kv/restore", path="m0/", at="1s", snapshot=upload, recover_destroyed=True)

    run_sites(run)


@pytest.mark.parametrize("copying", [False, True])
def test_file_without_undo_records_cannot_be_rolled_back(copying: bool):
    assert undo.snapshot_changes(Bookmark(epoch="e", usable=True, copying=copying, whole_at=1), ()) is None


@pytest.mark.parametrize("base", [DR, PERFORMANCE])
def test_cluster_rebuilt_from_an_old_file_is_promoted_with_the_data_from_before_the_copy(base: str):
    async def run(london: Site, paris: Site) -> None:
        await fall_behind(london, paris, base)
        await rebuild(paris, await save_halfway(london, paris))
        promote = paris.recover if base == DR else paris.write
        await promote(f"{base}/secondary/promote", force=True)
        assert await read_all(paris) == OLD

    run_sites(run)


@pytest.mark.parametrize("base", [DR, PERFORMANCE])
def test_cluster_that_release_0_8_rebuilt_halfway_serves_nothing_until_a_copy_finishes(base: str):
    async def run(london: Site, paris: Site) -> None:
        await fall_behind(london, paris, base)
        content = await save_halfway(london, paris)
        with as_release_0_8():
            await rebuild(paris, content)
        with pytest.raises(FailedPrecondition, match="never had a complete copy"):
            await paris.recover(f"{base}/secondary/promote", force=True)
        assert set((await read_all(paris)).values()) == {"Unavailable"}
        with as_release_0_8():
            second = await save(paris)
        with pytest.raises(FailedPrecondition, match="only a part of its primary's data"):
            await restore(london, second, force=True)
        await finish_copy(paris, base)
        if base == DR:
            await paris.recover(f"{base}/secondary/promote")
        assert await read_all(paris) == NEW

    run_sites(run)


def test_old_file_from_a_first_copy_is_rejected():
    async def run(london: Site, paris: Site) -> None:
        await fill(london)
        await london.write(f"{DR}/primary/enable")
        invitation = await london.write(f"{DR}/primary/secondary-token", id="paris")
        saving = asyncio.ensure_future(save_halfway(london, paris))
        await paris.write(f"{DR}/secondary/enable", token=invitation["token"])
        with pytest.raises(FailedPrecondition, match="only a part of its primary's data"):
            await restore(london, await saving, force=True)
        assert await read_all(london) == OLD

    run_sites(run)
