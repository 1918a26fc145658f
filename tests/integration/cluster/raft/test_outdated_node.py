"""Real nodes that return from an image of their time as the only voter."""

import json
import shutil
import signal
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.processes.running import Running, configure, eventually, running_cluster
from support.released import LAST_RELEASE, install

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode, free_ports
from holdfast.server.diagnose.cluster import judge_seal
from holdfast.server.diagnose.node_status import ask

pytestmark = pytest.mark.slow

SECRET_PATH = "secret/data/own"
PUBLIC_PATH = "identity/oidc/.well-known/keys"


def get(running: Running, node: LocalNode, path: str, headers: dict[str, str] | None = None) -> tuple[int, dict]:
    """Send one request on a new connection, which a worker may accept."""
    request = urllib.request.Request(f"https://{node.api_address}/v1/{path}", headers=headers or {})
    context = ssl.create_default_context(cafile=str(running.cluster.ca_file))
    try:
        with urllib.request.urlopen(request, context=context, timeout=30) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        with error:
            return error.code, json.load(error)


def read_in_every_way(running: Running, node: LocalNode) -> set[int]:
    """Return the statuses of current and stale reads, with and without a token. A worker waits for a leader first."""
    stale, token = {"X-Holdfast-Consistency": "stale"}, {"X-Vault-Token": running.token}
    requests = [(SECRET_PATH, token), (SECRET_PATH, token | stale), (PUBLIC_PATH, {}), (PUBLIC_PATH, stale)] * 6
    with ThreadPoolExecutor(len(requests)) as pool:
        return set(pool.map(lambda request: get(running, node, *request)[0], requests))


def status(running: Running, node: LocalNode) -> dict:
    return get(running, node, "sys/seal-status")[1]


def start(running: Running, node: LocalNode) -> None:
    node.start()
    LocalCluster(running.cluster.directory, [node]).wait_listening()


def recover(node: LocalNode) -> None:
    command = [Path(sys.executable).with_name("holdfast"), "operator", "raft", "recover", "apply"]
    subprocess.run([*command, f"-data-dir={node.data_dir}", "-confirm=local"], check=True, timeout=120)


def diagnose(running: Running, node: LocalNode) -> str:
    return judge_seal("self", ask(node.api_address, ca_file=running.cluster.ca_file, now_s=float, timeout_s=30)).detail


def restore_after_growth(running: Running, image: Path) -> LocalNode:
    """Add a voter, and start the first node alone on its earlier image, where it accepts a write. Return the voter."""
    (first,) = running.cluster.nodes
    first.signal(signal.SIGSTOP)
    shutil.copytree(first.data_dir, image)
    first.signal(signal.SIGCONT)
    second = LocalNode("node-2", running.cluster.directory / "node-2", *free_ports(3))
    running.cluster.add_node_files(second, founding=False)
    running.join(second, by=[first.api_address])
    with running.client(first.api_address) as client:
        eventually(lambda: all(peer.voter for peer in client.raft.list_peers().peers), "the second node votes")
    eventually(lambda: all(peer["voter"] for peer in status(running, second)["peers"]), "it knows that")
    second.stop()
    first.kill()
    shutil.rmtree(first.data_dir)
    shutil.copytree(image, first.data_dir)
    return second


def write_alone(running: Running, node: LocalNode) -> None:
    running.restart([node])
    with running.client(node.api_address) as client:
        client.kv.put("own", {"value": "only here"})


def test_restored_node_with_own_writes_serves_nothing_and_keeps_them(tmp_path: Path) -> None:
    with running_cluster(1) as running:
        (first,) = running.cluster.nodes
        second = restore_after_growth(running, tmp_path / "image")
        configure(first, workers=1, seal={"seal_on_quorum_loss": False})
        write_alone(running, first)
        running.cluster.wait_for_workers()
        assert read_in_every_way(running, first) == {200}

        start(running, second)
        eventually(lambda: status(running, first).get("outdated") == "has_own_writes", "the member reaches it")
        assert read_in_every_way(running, first) == {503}
        assert not status(running, first)["ready"]
        assert "move its data directory aside" in status(running, first)["next_step"]
        assert "older than the cluster's" in diagnose(running, first)
        eventually(lambda: status(running, second).get("failed_checks"), "the link's check fails")
        assert status(running, second)["outdated_peers"] == [first.node_id]
        assert "start that member" not in status(running, second)["next_step"]

        second.kill()
        first.kill()
        recover(first)
        running.restart([first])
        with running.client(first.api_address) as client:
            assert client.kv.get("own").data == {"value": "only here"}


@pytest.mark.exhaustive
def test_last_release_opens_the_directory_of_an_outdated_node(tmp_path: Path) -> None:
    with running_cluster(1, lambda cluster: install(cluster.nodes[0], LAST_RELEASE)) as running:
        (first,) = running.cluster.nodes
        second = restore_after_growth(running, tmp_path / "image")
        install(first, None)
        write_alone(running, first)
        start(running, second)
        eventually(lambda: status(running, first).get("outdated"), "the member reaches it")
        first.stop()
        second.stop()
        for node in (first, second):
            install(node, LAST_RELEASE)
            start(running, node)
            assert status(running, node)["version"].endswith(LAST_RELEASE)
            assert status(running, node)["initialized"]
            assert not status(running, node)["leader_id"]
            node.kill()
