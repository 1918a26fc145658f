"""Restores and rotations follow the version that was current, and not the order of versions."""

import random
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Any
from unittest import mock

import pytest
from support.node.core_node import CoreNode
from support.node.engines import read_app_secret, rotation_node
from support.node.kv import KvNode

from holdfast.engines.kv import records, timeline
from holdfast.engines.kv.rotation import runner
from holdfast.proto.errors import Unavailable


async def move_current(node: CoreNode, number: int) -> None:
    node.time += 1
    details = await node.ask("read", "secret/metadata/app", {"details": True})
    ids = {version["version"]: version["version_id"] for version in details["versions"]}
    data = {"stage": "AWSCURRENT", "move_to": ids[number], "remove_from": details["stages"]["AWSCURRENT"]}
    await node.ask("update", "secret/stages/app", data)


async def preview(node: KvNode, at: str) -> dict[str, Any]:
    [result] = await node.pages("restore", {"path": "secret/app", "at": at, "preview": True})
    return result


@pytest.mark.parametrize("seed", range(3))
async def test_restore_finds_the_version_that_a_read_returned(seed: int) -> None:
    rng = random.Random(seed)
    node = await KvNode().bootstrap()
    await node.write("secret/metadata/app", {"max_versions": 5})
    served: dict[str, int] = {}
    for step in range(16):
        numbers = [int(number) for number in (await node.ask("read", "secret/metadata/app"))["versions"]]
        if numbers and rng.random() < 0.4:
            await move_current(node, rng.choice(numbers))
        else:
            stages = {"stages": ["AWSPENDING"]} if rng.random() < 0.3 else {}
            await node.write("secret/data/app", {"data": {"v": step}, **stages})
        served[node.now()] = (await node.ask("read", "secret/data/app"))["metadata"]["version"]
    oldest = (await node.ask("read", "secret/metadata/app"))["oldest_version"]
    for at, number in served.items():
        result = await preview(node, at)
        assert result["from_version"] == number or (number < oldest and result["reason"] == "HISTORY_GONE")
        assert not result["notes"]


@contextmanager
def without_moves() -> Iterator[None]:
    """Write secrets as release 0.7.0 did, without a timeline."""
    unchanged = mock.Mock(side_effect=lambda _before, after, _now: after)
    with mock.patch.object(records, "with_move", unchanged), mock.patch.object(runner, "with_move", unchanged):
        yield


@pytest.mark.parametrize("gap", ["old record", "old record with a new move", "too many moves"])
async def test_restore_notes_a_time_without_a_record(gap: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timeline, "MOVES_MAX", 1)
    node = await KvNode().bootstrap()
    with nullcontext() if gap == "too many moves" else without_moves():
        for value in ("good", "withdrawn"):
            await node.put("secret/app", value)
        await move_current(node, 1)
        at = node.now()
        for value in ("mistake", "second mistake"):
            await node.put("secret/app", value)
    if gap != "old record":
        await move_current(node, 3)
    assert "does not record which version was current" in (await preview(node, at))["notes"][-1]


async def test_restore_fails_if_the_current_version_was_disabled_since() -> None:
    node = await KvNode().bootstrap()
    await node.put("secret/app", "old")
    at = node.now()
    await node.write("secret/attributes/app", {"enabled": False})
    assert (await preview(node, at))["action"] == "failed"
    assert (await preview(node, node.now()))["action"] == "unchanged"


class FlakyDatabases:
    is_unreachable = True

    async def run_as(self, *_arguments: object) -> None:
        if self.is_unreachable:
            raise Unavailable("the database cannot be reached")


@pytest.mark.parametrize("is_old", [True, False])
async def test_rotation_continues_from_a_rollback(is_old: bool) -> None:
    databases = FlakyDatabases()
    node = await rotation_node(databases, type="postgresql", hosts=["db.example"])
    login = {"username": "app", "password": "old", "host": "db.example"}
    with without_moves() if is_old else nullcontext():
        for data in (login, login | {"endpoint": "withdrawn"}):
            await node.ask("update", "secret/data/app", {"data": data})
        await node.ask("update", "secret/rotation/app")
        await node.jobs.run_periodic(after_s=10)
        await move_current(node, 1)
    databases.is_unreachable = False
    await node.jobs.run_periodic(after_s=60)
    value = await read_app_secret(node)
    assert value.keys() == login.keys()
    assert value["password"] != "old"
