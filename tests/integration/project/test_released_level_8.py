"""The kinds of state that release 0.9.0 added work with the current build, and its clusters grant nothing more.

The archive names fixed addresses, so these tests stay in one file, which runs on one worker.
"""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import requests
from support.fakes.webhook_receiver import WebhookReceiver
from support.processes.http_node import Node
from support.processes.running import Running, eventually
from support.released import extract, level_2, level_8, mode_rights
from support.released.clusters import start_and_unseal
from support.released.subscriptions import archived_receiver

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode, free_ports

pytestmark = pytest.mark.slow


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return extract("data-461d4f2c.tar.gz", tmp_path / "released")


@pytest.fixture
def facts(folder: Path) -> dict[str, Any]:
    """What the release returned when it wrote the archive."""
    return json.loads((folder / "facts.json").read_text())


@pytest.fixture
def receiver(folder: Path) -> Iterator[WebhookReceiver]:
    with archived_receiver(folder / "primary") as receiver:
        yield receiver


@pytest.mark.parametrize("mode", ["mode-off", "vault-rules"])
def test_denied_requests_stay_denied(mode: str, folder: Path, facts, tmp_path: Path) -> None:
    with Node(tmp_path / "upgraded", folder / mode / "data") as node:
        mode_rights.check(node, facts["modes"][mode])


@pytest.mark.parametrize("mode", ["mode-off", "vault-rules"])
def test_denied_requests_stay_denied_in_a_new_cluster(mode: str, folder: Path, facts, tmp_path: Path) -> None:
    with Node(tmp_path / "restored") as node:
        node.restore(folder / mode / "state.hfsnap", folder / mode / "keys.json")
        mode_rights.check(node, facts["modes"][mode])


def test_primary_works_and_gets_the_unsent_changes(
    folder: Path, facts, receiver: WebhookReceiver, tmp_path: Path
) -> None:
    with (
        level_8.node_with_hsm(folder, tmp_path / "primary", folder / "primary/data") as primary,
        level_8.node_with_hsm(folder, tmp_path / "former", folder / "former/data") as former,
    ):
        level_8.check_stored(primary, facts)
        level_8.check_unsent_changes(former, primary, facts, folder / "former/keys.json")
        # The apply runs each removal again, so its status may differ from the stored one.
        stored = {path: data for path, data in facts["stored"].items() if "person-removal/status/" not in path}
        level_8.check(primary, receiver, facts | {"stored": stored})


@pytest.mark.exhaustive
def test_promoted_secondary_works(folder: Path, facts, receiver: WebhookReceiver, tmp_path: Path) -> None:
    with level_8.node_with_hsm(folder, tmp_path / "promoted", folder / "former/data") as node:
        level_2.promote(node, folder / "former/keys.json")
        eventually(lambda: node.accepts("GET", "/v1/sys/mounts"), "the promoted cluster serves")
        level_8.check(node, receiver, facts)


def test_snapshot_works_in_a_new_cluster(folder: Path, facts, receiver: WebhookReceiver, tmp_path: Path) -> None:
    with level_8.node_with_hsm(folder, tmp_path / "restored") as node:
        node.restore(folder / "state.hfsnap", folder / "primary/keys.json")
        level_8.check(node, receiver, facts)


def test_stored_crl_is_served_without_the_hsm(folder: Path, facts, tmp_path: Path) -> None:
    with Node(tmp_path / "upgraded", folder / "primary/data") as node:
        level_8.check_crl(node, facts)


@pytest.fixture
def voters(folder: Path, tmp_path: Path) -> Iterator[Running]:
    """Two stopped nodes without data, at the addresses that the stored memberships have."""
    nodes = []
    for number in (1, 2):
        api_port, metrics_port = free_ports(2)
        directory = tmp_path / f"node-{number}"
        nodes.append(LocalNode(directory.name, directory, api_port, 18201, metrics_port, host=f"127.0.8.{number}"))
    keys = json.loads((folder / "member-1/keys.json").read_text())
    yield Running(LocalCluster.found(tmp_path, nodes), keys["keys"], keys["root_token"])
    for node in nodes:
        node.kill()


def is_outdated(running: Running, node: LocalNode) -> bool:
    url = f"https://{node.api_address}/v1/sys/seal-status"
    return bool(requests.get(url, verify=str(running.cluster.ca_file), timeout=60).json().get("outdated"))


def test_voters_keep_their_membership_and_the_list_of_undone_changes(voters: Running, folder: Path, facts) -> None:
    for number, node in enumerate(voters.cluster.nodes, 1):
        shutil.move(folder / f"member-{number}/data", node.data_dir)
    start_and_unseal(voters, voters.cluster.nodes)
    for node in voters.cluster.nodes:
        assert not is_outdated(voters, node)
        with voters.client(node.api_address) as client:
            assert sorted(peer.node_id for peer in client.raft.list_peers().peers if peer.voter) == ["node-1", "node-2"]
            assert client.kv.get("joined").data == {"v": "two voters"}
            client.kv.put(f"from-{node.node_id}", {"v": "1"})
    with voters.client() as client:
        assert client.logical.read("sys/storage/raft/autopilot/configuration").data["max_trailing_logs"] == 777
        changes = client.logical.read("sys/restore-repair").data["changes"]
    assert sorted([change["effect"], change["path"]] for change in changes) == facts["undone"]


def test_image_of_the_only_voter_remembers_that_it_is_outdated(voters: Running, folder: Path) -> None:
    """It runs alone, so only its own record says that the cluster has grown."""
    image = voters.cluster.nodes[0]
    shutil.move(folder / "image/data", image.data_dir)
    image.start()
    LocalCluster(voters.cluster.directory, [image]).wait_listening()
    eventually(lambda: is_outdated(voters, image), "the node reports it")
