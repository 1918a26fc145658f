"""The copies that commands keep of the data they replace, on complete nodes in virtual time."""

import asyncio
import errno
import re
import shlex
import shutil
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.virtual.restored_sites import restore, save
from support.virtual.simulated_sites import DR, Site, run_sites

from holdfast.cluster.snapshot.safety_copies import FOLDER, SafetyCopy
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NotFound

COPIES = "sys/storage/raft/safety-copies"


async def copies(site: Site) -> list[dict[str, Any]]:
    return (await site.cluster.request("read", COPIES, token=site.token)).data["copies"]


async def reminder(site: Site) -> str:
    return (await site.cluster.request("read", "sys/seal-status")).data["next_step"]


async def invite(primary: Site, name: str) -> str:
    await primary.write(f"{DR}/primary/enable")
    return (await primary.write(f"{DR}/primary/secondary-token", id=name))["token"]


def test_repeated_restores_keep_every_copy_until_it_is_deleted() -> None:
    async def test(london: Site) -> None:
        await london.put("night")
        night = await save(london)
        await london.put("a secret of today")
        messages = [(await restore(london, night))["safety_copy"] for _ in range(3)]
        kept = await copies(london)
        [first] = [copy for copy in kept if copy["path"] in messages[0]]
        file = Path(first["path"]).read_bytes()
        assert (len(kept), await london.get(), b"a secret of today" in file) == (3, "night", False)
        assert "3 safety copies" in await reminder(london)
        await restore(london, file, skip_safety_copy=True)
        assert await london.get() == "a secret of today"
        for copy in kept:
            await london.cluster.request("delete", f"{COPIES}/{copy['id']}", token=london.token)
        assert (await copies(london), await reminder(london)) == ([], "")
        with pytest.raises(NotFound):
            await london.cluster.request("delete", f"{COPIES}/{first['id']}", token=london.token)

    run_sites(test, 1)


def test_copy_has_every_write_acknowledged_before_the_restore() -> None:
    async def test(london: Site) -> None:
        await london.put("night")
        night, acknowledged = await save(london), []
        copies_of_node = london.cluster.running_node().leader.snapshots.safety_copies
        write_file = copies_of_node._write_file

        async def write() -> None:
            with suppress(HoldfastError):
                await london.cluster.request("update", "secret/data/x", {"data": {"value": "late"}}, token=london.token)
                acknowledged.append("late")

        async def slowly() -> bytes:
            sha256 = await write_file()
            await write()
            return sha256

        with mock.patch.object(copies_of_node, "_write_file", slowly):
            await restore(london, night)
        assert (acknowledged, await london.get()) == ([], "night")

    run_sites(test, 1)


@pytest.mark.parametrize("command", ["restore", "enable"])
def test_command_stops_if_the_copy_fails_unless_overridden(command: str) -> None:
    async def test(london: Site, paris: Site) -> None:
        await paris.put("night")
        night, token = await save(paris), await invite(london, "paris")
        await paris.put("today")

        async def run(**options: bool) -> object:
            if command == "restore":
                return await restore(paris, night, **options)
            return await paris.write(f"{DR}/secondary/enable", token=token, confirm="paris", **options)

        full = OSError(errno.ENOSPC, "No space left on device")
        with mock.patch.object(
            paris.cluster.running_node().leader.snapshots.safety_copies._spool, "check_disk_space", side_effect=full
        ):
            with pytest.raises(FailedPrecondition, match=r"No space left.*-skip-safety-copy"):
                await run()
            assert (await paris.get(), await copies(paris)) == ("today", [])
            await run(skip_safety_copy=True)

    run_sites(test)


@pytest.mark.parametrize("was_secondary", [False, True])
def test_documented_steps_undo_following_an_unrelated_primary(was_secondary: bool) -> None:
    async def test(london: Site, paris: Site, berlin: Site) -> None:
        await (london if was_secondary else paris).put("only copy")
        if was_secondary:
            await paris.follow(london)
            london.cluster.crash()
        token, own_token = await invite(berlin, "paris"), paris.token

        async def follow(**confirmation: str) -> Any:
            if was_secondary:
                return await paris.recover(f"{DR}/secondary/update-primary", token=token, **confirmation)
            return await paris.cluster.request(
                "update", f"{DR}/secondary/enable", {"token": token, **confirmation}, token=own_token
            )

        with pytest.raises(FailedPrecondition, match="set confirm"):
            await follow()
        assert await copies(paris) == []
        [warning] = (await follow(confirm="paris")).warnings
        await paris.until(lambda status: status["whole"])
        paris.token = berlin.token
        [copy] = await copies(paris)
        assert copy["path"] in warning

        await paris.recover(f"{DR}/secondary/disable")
        await restore(paris, Path(copy["path"]).read_bytes())
        paris.token = own_token
        if was_secondary:
            await paris.recover(f"{DR}/secondary/promote", force=True)
        assert await paris.get() == "only copy"

    run_sites(test, 3)


@pytest.mark.parametrize("command", ["restore", "enable", "update-primary"])
def test_secrets_in_a_namespace_need_confirmation_and_get_a_copy(command: str) -> None:
    async def test(london: Site, paris: Site, berlin: Site) -> None:
        owner = london if command == "update-primary" else paris
        await owner.write("sys/namespaces/team")
        await owner.write("team/sys/mounts/kv", type="kv")
        await owner.write("team/kv/data/x", data={"value": "only copy"})
        if command == "restore":
            file = await save(berlin)
            paris.cluster.shares = berlin.cluster.shares
            await restore(paris, file)
        else:
            follow = partial(paris.write, f"{DR}/secondary/enable")
            if command == "update-primary":
                await paris.follow(london)
                follow = partial(paris.recover, f"{DR}/secondary/update-primary")
            token = await invite(berlin, "paris")
            with pytest.raises(FailedPrecondition, match="set confirm"):
                await follow(token=token)
            await follow(token=token, confirm="paris")
        assert "1 safety copy" in await reminder(paris)

    run_sites(test, 3)


@pytest.mark.parametrize(
    ("path", "data"),
    [
        ("sys/policies/acl/app", {"policy": 'path "x" { capabilities = ["read"] }'}),
        ("identity/entity", {"name": "ann"}),
    ],
)
def test_policies_and_identities_get_a_copy_without_confirmation(path: str, data: dict[str, str]) -> None:
    async def test(london: Site, paris: Site) -> None:
        await paris.write(path, **data)
        await paris.follow(london)
        assert len(await copies(paris)) == 1

    run_sites(test)


def test_restore_with_other_keys_says_how_to_return_without_them() -> None:
    async def test(london: Site, paris: Site, berlin: Site) -> None:
        await london.put("production")
        shares, london.cluster.shares = london.cluster.shares, paris.cluster.shares
        message = (await restore(london, await save(paris)))["safety_copy"]
        assert "Without the snapshot's unseal keys" in message
        [path] = re.findall(r"-force (\S+)`", message)
        berlin.cluster.shares = shares
        await restore(berlin, Path(path).read_bytes())
        berlin.token = london.token
        assert await berlin.get() == "production"

    run_sites(test, 3)


@pytest.mark.parametrize("drill", [False, True])
def test_status_mentions_the_copy_and_that_the_original_may_be_running(drill: bool) -> None:
    async def test(london: Site, paris: Site) -> None:
        await paris.put("replaced")
        paris.cluster.shares = london.cluster.shares
        await restore(paris, await save(london), drill=drill)
        status = (await paris.cluster.request("read", "sys/seal-status")).data
        assert ("may still be running" in status["last_seal_reason"]) is not drill
        assert "1 safety copy" in status["next_step"]

    run_sites(test)


def test_copy_is_saved_after_its_directory_was_removed() -> None:
    async def test(london: Site) -> None:
        await london.put("night")
        shutil.rmtree(london.cluster.running_node().base.data_dir / FOLDER)
        await restore(london, await save(london))
        assert len(await copies(london)) == 1

    run_sites(test, 1)


def test_other_files_in_the_directory_are_not_copies() -> None:
    async def test(london: Site) -> None:
        (london.cluster.running_node().base.data_dir / FOLDER / f"{'x' * 64}.hfsnap").touch()
        assert await copies(london) == []

    run_sites(test, 1)


def test_rejected_update_primary_during_a_copy_keeps_the_primary() -> None:
    async def test(london: Site, paris: Site, berlin: Site) -> None:
        await london.put("1")
        await paris.follow(london)
        token = await invite(berlin, "paris")
        tracker = paris.cluster.running_node().consensus.replication.state_tracker
        operation_token = await paris.operation_token()
        with mock.patch.object(tracker, "whole", False), pytest.raises(FailedPrecondition, match="set confirm"):
            await paris.recover(f"{DR}/secondary/update-primary", token=token, dr_operation_token=operation_token)
        assert (await paris.status())["primary"]["cluster_name"] == "london"

    run_sites(test, 3)


def test_new_cluster_keeps_no_copy_and_root_key_rotation_warns_of_copies() -> None:
    async def test(london: Site, paris: Site) -> None:
        await paris.follow(london)
        assert await copies(paris) == []
        settings = {"secret_shares": 1, "secret_threshold": 1, "rotate_root_key": True}
        await asyncio.sleep(10)  # paris reports its public key
        began = await london.cluster.request("update", "sys/rekey/init", settings, token=london.token)
        assert "safety copies keep the old keys" in began.warnings[0]

    run_sites(test)


def test_printed_restore_command_quotes_a_path_with_spaces() -> None:
    copy = SafetyCopy(id="1", node_id="a", path="/var/my data/1.snap", size=1, created=0)
    assert shlex.split(copy.describe().split("`")[1])[-1] == copy.path
