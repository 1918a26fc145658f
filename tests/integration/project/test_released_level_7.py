"""The kinds of state that release 0.8.0 added work with the current build. `test_released.py` has the earlier kinds.

The archive names two fixed addresses, so these tests stay in one file, which runs on one worker.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.fakes.webhook_receiver import WebhookReceiver
from support.processes.http_node import Node
from support.processes.running import eventually
from support.released import extract, level_2, level_7, subscriptions, user_files
from support.released.subscriptions import SUBSCRIPTIONS, archived_receiver

from holdfast.storage.feature_level import FLOOR_LEVEL, NEWEST_LEVEL

pytestmark = pytest.mark.slow


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return extract("data-75fd0783.tar.gz", tmp_path / "released")


@pytest.fixture
def facts(folder: Path) -> dict[str, Any]:
    """What the release returned when it wrote the archive."""
    return json.loads((folder / "facts.json").read_text())


@pytest.fixture
def receiver(folder: Path) -> Iterator[WebhookReceiver]:
    with archived_receiver(folder) as receiver:
        yield receiver


def test_primary_data_and_user_files_work(folder: Path, facts, receiver: WebhookReceiver, tmp_path: Path) -> None:
    node = Node(tmp_path / "upgraded", folder / "data")
    node.add_listener(bind=user_files.CONTEXT_ADDRESS, tls_disable=True)
    with node:
        assert node.read("sys/feature-level")["level"] == FLOOR_LEVEL
        subscriptions.check(node, receiver, facts, has_gap=False)
        level_7.check(node, facts)
        user_files.check(node, folder, facts)


@pytest.mark.exhaustive  # it waits for up to a minute
def test_announced_item_is_not_announced_again(folder: Path, receiver: WebhookReceiver, tmp_path: Path) -> None:
    with Node(tmp_path / "upgraded", folder / "data") as node:
        subscriptions.check_announced_item(node, receiver)


@pytest.mark.exhaustive
def test_promoted_secondary_works_and_gets_the_unsent_changes(
    folder: Path, facts, receiver: WebhookReceiver, tmp_path: Path
) -> None:
    with Node(tmp_path / "promoted", folder / "secondary/data") as promoted:
        level_2.promote(promoted, folder / "secondary/keys.json")
        promoted.token = json.loads((folder / "keys.json").read_text())["root_token"]
        subscriptions.check(promoted, receiver, facts, has_gap=True)
        level_7.check(promoted, facts)
        with Node(tmp_path / "upgraded", folder / "data") as old_primary:
            level_7.check_unsent_changes(old_primary, promoted, folder / "keys.json")


@pytest.mark.exhaustive
def test_snapshot_works_at_the_newest_level(folder: Path, facts, receiver: WebhookReceiver, tmp_path: Path) -> None:
    with Node(tmp_path / "restored") as node:
        node.restore(folder / "state.hfsnap", folder / "keys.json")
        eventually(lambda: node.read(f"{SUBSCRIPTIONS}/deploy")["state"] == "paused", "the restore pauses it")
        assert receiver.requests == []
        node.write(f"{level_2.DR}/primary/revoke-secondary", id="paris")  # it would block a new level
        assert node.write("sys/feature-level")["level"] == NEWEST_LEVEL
        node.write(f"{SUBSCRIPTIONS}/deploy", paused=False)
        subscriptions.check(node, receiver, facts, has_gap=True)
        level_7.check(node, facts)


@pytest.mark.exhaustive
@pytest.mark.parametrize("snapshot", ["earlier", "replaced"])
def test_second_restore_is_ordered_by_the_records_of_the_first(
    snapshot: str, folder: Path, facts, tmp_path: Path
) -> None:
    with Node(tmp_path / "upgraded", folder / "lineage/data") as node:
        level_7.check_second_restore(node, folder / f"lineage/{snapshot}.hfsnap", facts["restored"])
