"""The file audit device on three nodes: requests and seal events are logged, and the hash chain can be verified."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, running_cluster

VALUE = "planted-value-4711"


@pytest.fixture(scope="module")
def logs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("audit")


@pytest.fixture(scope="module")
def running(logs: Path) -> Iterator[Running]:
    with running_cluster() as cluster:
        for node in cluster.cluster.nodes:
            (logs / node.node_id).mkdir()
        Holdfast(cluster)("audit", "enable", "file", f"file_path={logs}/{{node_id}}/audit.log")
        yield cluster


def lines(logs: Path, *node_ids: str) -> list[dict[str, Any]]:
    folders = [logs / node_id for node_id in node_ids] or sorted(logs.iterdir())
    files = [file for folder in folders for file in sorted(folder.glob("audit*.log"), reverse=True)]  # workers' first
    return [json.loads(line) for file in files for line in file.read_text().splitlines()]


@pytest.mark.parametrize("path", ["{node_id}/some.log", "one.log"])
def test_enabling_unusable_device_fails_and_names_the_nodes(
    running: Running, tmp_path: Path, holdfast: Holdfast, path: str
) -> None:
    (tmp_path / running.cluster.nodes[0].node_id).mkdir()
    told = holdfast("audit", "enable", "-path=some", "file", f"file_path={tmp_path}/{path}", code=2)
    assert sum(f"{node.node_id}: " in told for node in running.cluster.nodes) == 2, told
    with running.client() as client:
        assert list(client.logical.read("sys/audit").data or {}) == ["file/"]


def test_every_request_is_audited_without_plaintext_values(running: Running, logs: Path) -> None:
    for number, node in enumerate(running.cluster.nodes):
        with running.client(node.api_address) as client:
            client.kv.put(f"audited/{number}", {"password": VALUE})
            assert client.kv.get(f"audited/{number}").data == {"password": VALUE}
    for number in range(3):
        path = f"secret/data/audited/{number}"
        found = [
            (line["type"], line["request"]["operation"])
            for line in lines(logs)
            if line["type"] != "event" and line["request"]["path"] == path
        ]
        for kind in ("request", "response"):
            assert (kind, "create") in found
            assert (kind, "read") in found
    assert VALUE not in "".join(file.read_text() for file in logs.glob("*/audit*.log"))
    assert running.token not in "".join(file.read_text() for file in logs.glob("*/audit*.log"))


def test_seal_and_unseal_are_audited_as_node_events(running: Running, logs: Path) -> None:
    node = next(node for node in running.cluster.nodes if node is not running.cluster.wait_serving())
    with running.client(node.api_address) as client:
        client.kv.put("audited/sealed", {"n": 1})
        client.kv.get("audited/sealed")
        client.sys.seal()
    running.unseal(node)

    def events() -> list[str]:
        return [line["event"] for line in lines(logs, node.node_id) if line["type"] == "event"]

    eventually(lambda: events()[-2:] == ["sealed", "unsealed"], "both events are recorded")


def test_hash_chain_survives_sigkill_and_detects_removed_lines(
    running: Running, logs: Path, tmp_path: Path, holdfast: Holdfast
) -> None:
    node = running.cluster.wait_serving()
    log = logs / node.node_id / "audit.log"
    with running.client(node.api_address) as client:
        client.kv.put("chained", {"n": 1})
        for _ in range(5):  # a node's main process records these reads, whichever node leads
            client.logical.read("sys/internal/ui/mounts/secret/chained")
    before = len(log.read_bytes().splitlines())
    node.kill()
    running.restart([node])
    running.cluster.wait_serving()
    with running.client(node.api_address) as client:
        client.kv.get("chained")
    copy = tmp_path / "audit.log"
    shutil.copy(log, copy)
    of_workers = [shutil.copy(file, tmp_path) for file in log.parent.glob("audit.worker-*.log")]
    shown = holdfast.json("audit", "verify", str(copy), *of_workers)
    assert shown["valid"]
    assert shown["complete_from_start"]
    assert shown["lines"] > before

    whole = copy.read_bytes().splitlines(keepends=True)
    at = next(number for number, line in enumerate(whole) if b"chained" in line)
    for spoiled in (
        [*whole[:at], *whole[at + 1 :]],  # removed
        [*whole[:at], whole[at].replace(b"chained", b"changed"), *whole[at + 1 :]],
        [*whole[:at], whole[at + 1], whole[at], *whole[at + 2 :]],
        [*whole[:-1], whole[-1].replace(b'"type":"', b'"type": "')],  # the last one, which no other line vouches for
    ):
        copy.write_bytes(b"".join(spoiled))
        assert holdfast.json("audit", "verify", str(copy), *of_workers, code=2)["problems"]


def test_leader_with_failed_audit_transfers_leadership(running: Running, logs: Path) -> None:
    before = running.cluster.wait_serving()
    folder = logs / before.node_id
    folder.rename(folder.with_name("away"))
    try:
        with running.client() as client:

            def another_node_leads() -> bool:
                # A leader steps down only when it fails to audit a request. Unlike a secret, a policy reaches it.
                client.logical.write("sys/policies/acl/after", {"policy": 'path "x" { capabilities = ["read"] }'})
                return running.cluster.leader() not in (None, before)

            eventually(another_node_leads, "another node takes the write and leads")
            eventually(lambda: client.kv.put("after", {"n": 1}), "a secret is written")
    finally:
        folder.with_name("away").rename(folder)
    with running.client(before.api_address) as client:
        eventually(lambda: client.kv.get("after"), "the node serves again when its device works again")
