"""The evidence that an empty node needs to found a cluster, and the manual's procedures on such a cluster."""

import asyncio
import os
import shutil
import threading
from contextlib import suppress
from pathlib import Path
from unittest import mock

import pytest
from structlog.testing import capture_logs
from support.virtual.founding import FOUNDING_S, Site, new_site
from support.virtual.virtual_time import virtual

from holdfast.core.request import Operation, Request
from holdfast.proto.errors import OutcomeUnknown, Uninitialized
from holdfast.server.diagnose.initialization import check_initialization
from holdfast.server.initialization.backups import BackupProbe
from holdfast.server.quorum_recovery import data_folders


async def grow_from_one_node(site: Site, setting: str) -> None:
    site.list_nodes(0, setting, 0)
    await site.start(0)
    await site.write_at_first_ready()
    assert "failed_checks" not in await site.read_status(0)
    await site.start(*range(1, len(site.members)))
    await site.wait_all_vote()


@virtual
async def test_only_initial_member_is_reported_and_rejoins_after_losing_its_volume(tmp_path: Path) -> None:
    async with new_site(tmp_path, 3) as site:
        await grow_from_one_node(site, "initial_members")
        assert (await site.read_status(0))["failed_checks"] == [{"check": "join_list"}]
        assert "Checks fail on n0:" in (await site.call("sys/service-status", at=1))["next_step"]
        await site.lose(0)
        await site.stop()
        await site.start(0)
        await asyncio.sleep(6)
        await site.start(1, 2)
        await site.check_write_is_served()


@virtual
async def test_contact_prevents_self_initialization_across_restarts_but_not_manual_init(tmp_path: Path) -> None:
    async with new_site(tmp_path, 2) as site:
        await grow_from_one_node(site, "retry_join")
        await site.lose(0)
        await site.start(0)
        await site.wait_advice(0, "has made contact from n1")
        await site.stop()
        await site.start(0)
        await site.wait_advice(0, "has made contact from n1")
        response = await site.running[0].requests.handle(Request(operation=Operation.UPDATE, path="sys/init"))
        assert "the declared requests never run" in response.warnings[0]


@virtual
async def test_first_write_survives_the_loss_of_the_founder(tmp_path: Path) -> None:
    async with new_site(tmp_path, 3) as site:
        await site.start(0, 1, 2)
        status = await site.read_status(await site.write_at_first_ready())
        founder = int(status["leader_id"].removeprefix("n"))
        await site.lose(founder)
        await site.start(founder)
        await site.wait_ready(founder)
        await site.check_write_is_served()


@virtual
async def test_restarted_founder_still_waits_for_its_voters(tmp_path: Path) -> None:
    async with new_site(tmp_path, 2) as site:
        await site.start(0)
        await site.start(1, initialize=None)
        await site.wait_status(0, lambda status: status["initialized"])
        await site.stop()
        await site.start(0)
        await asyncio.sleep(FOUNDING_S)
        assert not (await site.wait_advice(0, "start n1"))["ready"]
        await site.start(1)
        await site.check_finished()


@virtual
async def test_founder_does_not_wait_for_a_node_that_only_an_operator_can_add(tmp_path: Path) -> None:
    async with new_site(tmp_path, 2) as site:
        site.list_nodes(0, "retry_join", 0, 1)
        site.files[0]["cluster"]["join_ids"] = []
        await site.start(0)
        await site.start(1, initialize=None)
        await site.wait_ready(0)


@virtual
async def test_target_that_cannot_be_created_prevents_founding(tmp_path: Path) -> None:
    (tmp_path / "share").touch()
    async with new_site(tmp_path, 2) as site:
        await site.start(0)
        await site.start(1, snapshots={"target": "share/backups"})
        for number in (0, 1):
            await site.wait_advice(number, "on n1, the snapshot target cannot be listed or written")


async def test_hanging_target_is_an_obstacle_and_is_called_once() -> None:
    released = threading.Event()
    target = mock.Mock(has_backups=mock.Mock(side_effect=released.wait))
    probe = BackupProbe(target)
    states = [await probe.inspect(0) for _ in range(3)]
    released.set()
    assert all("does not respond" in state.problem for state in states)
    assert not (await probe.inspect(90)).problem
    assert target.has_backups.call_count == 1


@virtual
async def test_missing_seal_is_an_obstacle_only_for_founding(tmp_path: Path) -> None:
    async with new_site(tmp_path, 1) as site:
        site.list_nodes(0, "initial_members", 0)
        await site.start(0, seal={})
        await site.wait_advice(0, "needs auto-unseal")
        with pytest.raises(Uninitialized, match="holdfast status"):
            await site.call("secret/data/first")
        keys = (await site.call("sys/init", "update", secret_shares=1, secret_threshold=1))["keys"]
        await site.call("sys/unseal", "update", key=keys[0])
        await site.wait_ready(0)


@pytest.mark.parametrize(("target", "warns"), [(None, True), ("data-0/backups", True), ("backups", False)])
@virtual
async def test_cluster_that_could_return_empty_is_reported(tmp_path: Path, target: str | None, *, warns: bool) -> None:
    async with new_site(tmp_path, 1) as site:
        with capture_logs() as entries:
            await site.start(0, snapshots=target and {"target": target})
            await site.wait_ready(0)
        assert ("self_initialization_may_repeat" in [entry["event"] for entry in entries]) == warns
        assert bool(list(check_initialization(mock.Mock(config=site.running[0].base.config)))) == warns


@virtual
async def test_quorum_recovery_is_advised_before_a_restore_and_works(tmp_path: Path) -> None:
    async with new_site(tmp_path, 3) as site:
        for file in site.files:
            file["snapshots"] = {"target": "backups"}
        await site.start(0, 1, 2)
        await site.write_at_first_ready()
        await site.check_write_is_served()
        (tmp_path / "backups").mkdir()
        (tmp_path / "backups" / "old.hfsnap").touch()
        await site.lose(0, 1)
        await asyncio.sleep(5)
        await site.start(0, 1)
        await site.wait_advice(0, "has the data on n2")
        for number in (0, 1, 2):
            assert "Restore one" not in (await site.wait_advice(number, "quorum-recovery.md"))["next_step"]

        await site.stop()
        data_folders.apply(
            [tmp_path / "data-2"], [], cluster_address="", api_address="", confirm=print, random_bytes=os.urandom
        )
        for number in (0, 1):
            shutil.rmtree(tmp_path / f"data-{number}")
        site.list_nodes(1, "initial_members")
        await site.start(2, 0, 1)
        await site.wait_advice(1, "holdfast operator raft join n1")
        await site.wait_ready(0)
        await site.call_when_served("sys/storage/raft/join", "update", at=2, **site.members[1])
        await site.check_write_is_served()


@virtual
async def test_founder_is_replaced_with_another_machine(tmp_path: Path) -> None:
    async with new_site(tmp_path, 2) as site:
        await grow_from_one_node(site, "initial_members")
        with suppress(OutcomeUnknown):  # n1 may close its session to the removed leader before the response arrives
            await site.call_when_served("sys/storage/raft/remove-peer", "update", at=1, server_id="n0")
        await site.wait_advice(0, "was removed")
        await site.lose(0)
        await site.check_write_is_served()
