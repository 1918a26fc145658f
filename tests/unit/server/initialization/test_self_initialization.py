"""Unattended initialization, with whole nodes in this process."""

import asyncio
import json
import shutil
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pysequoia
import pytest
from support.network.peers import PATIENCE_S, patient
from support.node.self_initializing import HOLDER, PUBLIC_KEY, REQUESTS, avoid_slow_work, new_nodes

from holdfast.client.snapshot_files import read_unseal_keys
from holdfast.cluster.raft.autopilot import Autopilot
from holdfast.common.files import replace_file
from holdfast.core.request import Operation, Request
from holdfast.proto.errors import NotFound, Unavailable
from holdfast.server.initialization import contacts, service
from holdfast.server.join import automatic
from holdfast.server.node import Node
from holdfast.server.snapshots import schedule

FOREIGN_BACKUP = "holdfast-0123abcd-20200101T000000Z-7.hfsnap"


@pytest.fixture(autouse=True)
def _quick_and_patient(monkeypatch: pytest.MonkeyPatch) -> None:
    avoid_slow_work(monkeypatch)
    monkeypatch.setattr(contacts, "ROUNDS", 0)
    monkeypatch.setattr(Autopilot, "may_vote", lambda *_: True)
    monkeypatch.setattr(service, "POLL_S", 0.1)
    monkeypatch.setattr(service, "RETRY_S", 0.3)
    monkeypatch.setattr(schedule, "INITIAL_DELAY_S", 0)
    monkeypatch.setattr(automatic, "TIMEOUT_S", PATIENCE_S)
    monkeypatch.setattr("holdfast.cluster.peer.network.PeerLimits", patient)


def decrypt(message: str) -> str:
    return pysequoia.decrypt(decryptor=HOLDER.decryptor(), bytes=message.encode()).bytes.decode()


async def test_manual_init_with_declared_seal_leaves_cluster_unsealed(tmp_path: Path) -> None:
    async with new_nodes(tmp_path) as nodes:
        await nodes.start(0, initialize=None)
        await nodes.call("sys/init", "update")
        assert not nodes.running[0].sealed
        assert (await nodes.running[0].keys.sealing.wraps.stored()).find("file")
        with pytest.raises(NotFound, match="did not initialize itself"):
            await nodes.call("sys/init/keys")


@pytest.mark.exhaustive
async def test_follower_that_receives_manual_init_responds_once_it_is_unsealed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holdfast.server.sys.initialization.UNSEAL_WAIT_S", 90)
    async with new_nodes(tmp_path, 3, "initial_members") as nodes:
        await nodes.start(0, 1, 2, initialize=None)
        statuses = [await nodes.wait_status(number, lambda status: status["leader_id"]) for number in (0, 1)]
        follower = nodes.running[1 if statuses[0]["leader_id"] == "n0" else 0]
        async with asyncio.timeout(90):  # until it has the cluster's history ID, a forwarded request gets 503
            while not follower.consensus.raft.status().history_id:  # noqa: ASYNC110
                await asyncio.sleep(0.02)
        await follower.requests.handle(Request(operation=Operation.UPDATE, path="sys/init", timeout_s=180))
        assert not follower.sealed


async def test_manual_init_without_auto_unseal_says_that_nodes_seal_themselves(tmp_path: Path) -> None:
    async with new_nodes(tmp_path) as nodes:
        await nodes.start(0, initialize=None, seal={"quorum_loss_grace": "5m"})
        response = await nodes.running[0].requests.handle(Request(operation=Operation.UPDATE, path="sys/init"))
        (warning,) = response.warnings
        assert "seals itself" in warning


async def test_manual_init_with_failing_provider_returns_keys_and_warning(tmp_path: Path) -> None:
    async with new_nodes(tmp_path) as nodes:
        (tmp_path / "age").write_text("")
        await nodes.start(0, initialize=None)
        response = await nodes.running[0].requests.handle(Request(operation=Operation.UPDATE, path="sys/init"))
        assert len(response.data["keys"]) == 5
        assert "auto-unseal does not work yet" in response.warnings[0]


@pytest.mark.parametrize("discovery", ["retry_join", pytest.param("initial_members", marks=pytest.mark.exhaustive)])
async def test_cluster_is_founded_only_when_all_nodes_are_empty(tmp_path: Path, discovery: str) -> None:
    async with new_nodes(tmp_path, 3, discovery) as nodes:
        await nodes.start(0, 1)
        (tmp_path / "data-0" / automatic.FORCE_INIT_FILE).touch()
        for number in (0, 1):
            assert not (await nodes.wait_advice(number, "has not confirmed that it is empty"))["initialized"]
        await nodes.start(2)
        await nodes.check_finished()
        status = await nodes.call("sys/seal-status")

        await nodes.stop()
        survivor = 1 if status["leader_id"] == "n0" else 0
        emptied = {0, 1, 2} - {survivor}
        for number in emptied:
            shutil.rmtree(tmp_path / f"data-{number}")
        await nodes.start(survivor, *emptied)
        for number in emptied:
            loop = nodes.running[number].leader.initialization
            now = await nodes.wait_status(
                number, lambda now, loop=loop: now["initialized"] or "already has the data" in loop.advise()
            )
            assert now["cluster_id"] in ("", status["cluster_id"])


async def test_node_that_others_do_not_list_founds_no_cluster(tmp_path: Path) -> None:
    async with new_nodes(tmp_path, 2) as nodes:
        del nodes.discovery["retry_join"][1]
        await nodes.start(0, initialize=None)
        await nodes.start(1)
        assert not (await nodes.wait_advice(1, "n0 has not asked to join"))["peers"]


@pytest.mark.exhaustive
async def test_node_that_waits_for_the_founder_does_not_advise_manual_init(tmp_path: Path) -> None:
    async with new_nodes(tmp_path, 2) as nodes:
        (tmp_path / "age").write_text("")
        await nodes.start(0)
        await nodes.start(1, initialize=None)
        await nodes.wait_advice(1, "n0 responded: the cluster has no keys yet")


async def test_backup_on_any_node_prevents_initialization(tmp_path: Path) -> None:
    (tmp_path / "backups-1").mkdir()
    (tmp_path / "backups-1" / "saved-by-hand.hfsnap").touch()
    async with new_nodes(tmp_path, 2) as nodes:
        for number in (0, 1):
            await nodes.start(number, snapshots={"target": f"backups-{number}"})
        for number in (0, 1):
            assert not (await nodes.wait_advice(number, "target of n1 already holds backups"))["peers"]


async def test_initialization_continues_as_each_cause_is_fixed(tmp_path: Path) -> None:
    key_file = tmp_path / "holder.asc"
    password_file = tmp_path / "password"
    password = {"eval_source": "file", "path": str(password_file)}
    user = {"name": "user", "path": "auth/userpass/users/ann", "data": {"password": password}}
    settings = {
        "snapshots": {"target": "backups"},
        "initialize": {"pgp_keys": [f"file://{key_file}"], "requests": [*REQUESTS, user]},
        "audit": {"devices": [{"type": "file", "options": {"file_path": str(tmp_path / "audit.log")}}]},
    }
    async with new_nodes(tmp_path) as nodes:
        (tmp_path / "backups").touch()
        await nodes.start(0, **settings)
        (tmp_path / "age").rename(tmp_path / "moved")
        await nodes.wait_advice(0, "target cannot be listed")
        (tmp_path / "backups").unlink()
        await nodes.wait_advice(0, "pgp_keys cannot be used")
        key_file.write_text(PUBLIC_KEY)
        assert not (await nodes.wait_advice(0, "provider fails"))["initialized"]
        (tmp_path / "moved").rename(tmp_path / "age")
        await nodes.wait_advice(0, "the request user failed")
        await nodes.running[0].leader.snapshots.schedule.step()
        assert not (tmp_path / "backups").exists()
        replace_file(password_file, b"correct horse", mode=0o600)
        await nodes.check_finished()
        await nodes.call("auth/userpass/login/ann", "update", password="correct horse")
    entries = map(json.loads, (tmp_path / "audit.log").read_text().splitlines())
    audited = [entry["request"]["path"] for entry in entries if entry["type"] == "response"]
    assert list(dict.fromkeys(audited))[:6] == [request["path"].strip("/") for request in (*REQUESTS, user)]


async def test_failed_request_blocks_clients_on_all_nodes_until_corrected(tmp_path: Path) -> None:
    wrong = {"name": "wrong", "path": "sys/mounts/other", "data": {"type": "misspelled"}}
    async with new_nodes(tmp_path, 2) as nodes:
        nodes.requests = [*REQUESTS[:4], wrong, REQUESTS[4]]
        await nodes.start(0, 1)
        for number in (0, 1):
            status = await nodes.wait_advice(number, "the request wrong failed")
            assert (status["ready"], status["reason"]) == (False, "initializing")
            for operation in ("read", "delete"):
                with pytest.raises(Unavailable, match="not finished initializing"):
                    await nodes.call("secret/data/first", operation, at=number)

        await nodes.stop()
        await nodes.start(0, 1, initialize=None)
        assert not (await nodes.wait_advice(0, "has no initialize section"))["ready"]

        await nodes.stop()
        skipped = wrong | {"name": "skipped", "when": False}
        tolerated = wrong | {"name": "tolerated", "allow_failure": True}
        nodes.requests = [*REQUESTS[:4], wrong | {"data": {"type": "kv"}}, skipped, tolerated, REQUESTS[4]]
        await nodes.start(0, 1)
        await nodes.check_finished()
        assert "other/" in await nodes.call("sys/mounts")


STEPS = 3 + 3 * len(REQUESTS)
"""Founding, the keys, three writes for each request, and the revocation of the root token."""


def halt_after(node: Node, steps: int) -> asyncio.Event:
    """Suspend the node's initialization forever when a step has taken effect, before it learns the outcome."""
    halted = asyncio.Event()

    def counted(function: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
        async def run(*arguments: Any, **options: Any) -> Any:
            nonlocal steps
            result = await function(*arguments, **options)
            steps -= 1
            if not steps:
                halted.set()
                await asyncio.Future()
            return result

        return run

    class CountedConsensus:
        propose = staticmethod(counted(node.consensus.instrumented.propose))

        def __getattr__(self, name: str) -> Any:
            return getattr(node.consensus.instrumented, name)

    initialization = node.leader.initialization
    initialization.consensus = CountedConsensus()
    initialization.handle = counted(initialization.handle)
    initialization.seal.initialize = counted(initialization.seal.initialize)
    initialization.join.found_cluster = counted(initialization.join.found_cluster)
    return halted


@pytest.mark.parametrize(
    "step",
    [pytest.param(step, marks=() if step in (1, 7) else pytest.mark.exhaustive) for step in range(1, STEPS + 1)],
)
async def test_restart_after_any_step_finishes_initialization(tmp_path: Path, step: int) -> None:
    async with new_nodes(tmp_path) as nodes:
        node = nodes.build(0)
        halted = halt_after(node, step)
        await node.start()
        await asyncio.wait_for(halted.wait(), 90)
        with pytest.raises(Unavailable) if step < STEPS else nullcontext():
            await nodes.call("secret/data/first")
        await nodes.stop()
        await nodes.start(0)
        await nodes.check_finished()


@pytest.mark.exhaustive
@pytest.mark.parametrize("step", [4, 7])
async def test_new_leader_continues_without_repeating_a_request(tmp_path: Path, step: int) -> None:
    async with new_nodes(tmp_path, 3, "initial_members") as nodes:
        halts = [asyncio.create_task(halt_after(nodes.build(number), step).wait()) for number in range(3)]
        for node in nodes.running.values():
            await node.start()
        await asyncio.wait(halts, timeout=90, return_when=asyncio.FIRST_COMPLETED)
        [leader] = [number for number, halt in enumerate(halts) if not halt.cancel()]
        await nodes.stop()
        await nodes.start(*{0, 1, 2} - {leader})
        await nodes.wait_status((leader + 1) % 3, lambda status: status["ready"])
        await nodes.start(leader)
        await nodes.check_finished()


@pytest.mark.parametrize("verify", [pytest.param(False, marks=pytest.mark.exhaustive), True])
async def test_stored_keys_unseal_and_follow_a_rekey(tmp_path: Path, *, verify: bool) -> None:
    async def fetch_key() -> str:
        return decrypt((await nodes.call("sys/init/keys"))["keys"][0])

    async def rekey(*, backup: bool) -> None:
        options = {"pgp_keys": [PUBLIC_KEY], "backup": backup, "require_verification": verify}
        started = await nodes.call("sys/rekey/init", "update", secret_shares=1, secret_threshold=1, **options)
        new = await nodes.call("sys/rekey/update", "update", nonce=started["nonce"], key=await fetch_key())
        if verify:
            await nodes.call("sys/rekey/verify", "update", nonce=new["verification_nonce"], key=decrypt(new["keys"][0]))

    async with new_nodes(tmp_path) as nodes:
        await nodes.start(0)
        await nodes.check_finished()
        await rekey(backup=True)
        snapshot = tmp_path / "snapshot"
        snapshot.write_bytes(b"".join([part.data async for part in nodes.running[0].leader.snapshots.maker.make()]))
        await nodes.call("sys/seal", "update")
        assert decrypt(read_unseal_keys(snapshot).keys[0]) == await fetch_key()
        assert not (await nodes.call("sys/unseal", "update", key=await fetch_key()))["sealed"]
        await rekey(backup=False)
        await nodes.call("sys/rekey/backup", "delete")
        await rekey(backup=False)
        await nodes.call("sys/rekey/stored-keys", "delete")
        with pytest.raises(NotFound, match="were deleted"):
            await fetch_key()


async def test_new_cluster_keeps_backups_of_another(tmp_path: Path) -> None:
    foreign = tmp_path / "backups" / FOREIGN_BACKUP
    foreign.parent.mkdir()
    foreign.write_text("old")
    async with new_nodes(tmp_path) as nodes:
        await nodes.start(0, snapshots={"target": "backups", "keep": 1, "keep_for": "24h"})
        await nodes.call("sys/init", "update")
        await nodes.wait_status(0, lambda _: len(list(foreign.parent.glob("*.hfsnap"))) == 2)
        await nodes.running[0].leader.snapshots.schedule._remove_old(just_saved="")
    assert foreign.read_text() == "old"
