"""Network rules on real nodes: staging, promotion, a complete lockout, and break-glass access with key shares."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, running_cluster

from holdfast.client import errors
from holdfast.client.cli.operator.keys import decode_token

ELSEWHERE = "192.0.2.0/24"


@pytest.fixture(scope="module")
def logs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("audit")


@pytest.fixture(scope="module")
def running(logs: Path) -> Iterator[Running]:
    with running_cluster() as cluster:
        Holdfast(cluster)("audit", "enable", "file", f"file_path={logs}/{{node_id}}.log")
        yield cluster


def refused(running: Running, address: str, path: str = "ruled") -> bool:
    def answer() -> str:
        try:
            client.kv.get(path)
        except errors.PermissionDenied:
            return "refused"
        return "served"

    with running.client(address, max_retries=0) as client:
        return eventually(answer, "the node answers, though it may look for a leader first") == "refused"


def test_staged_rule_reports_on_every_node_and_rejects_when_it_is_promoted(
    running: Running, holdfast: Holdfast
) -> None:
    with running.client() as client:
        client.kv.put("ruled", {"n": 1})
    write = ("network-rule", "write", "ruled", "-path=secret/data/ruled", f"-cidr={ELSEWHERE}")
    holdfast(*write)
    for node in running.cluster.nodes:
        assert not refused(running, node.api_address)
    told = holdfast.json("network-rule", "report")
    assert not told["failed"]
    assert {report["node_id"] for report in told["nodes"]} == {node.node_id for node in running.cluster.nodes}
    for report in told["nodes"]:
        (entry,) = report["rules"]
        assert (entry["rule"], entry["mode"]) == ("ruled", "staged")
        assert entry["networks"] == {"127.0.0.0/24": entry["count"]}
    holdfast("network-rule", "promote", "ruled")
    assert all(refused(running, node.api_address) for node in running.cluster.nodes)
    for node in running.cluster.nodes:
        with running.client(node.api_address) as client, pytest.raises(errors.PermissionDenied):
            client.kv.put("ruled", {"n": 2})
    holdfast("network-rule", "remove", "-yes", "ruled")
    assert not any(refused(running, node.api_address) for node in running.cluster.nodes)


def test_break_glass_access_is_temporary_and_audited(running: Running, logs: Path, holdfast: Holdfast) -> None:
    with running.client() as client:
        client.kv.put("ruled", {"n": 1})
    rule = ("network-rule", "write", "all", f"-cidr={ELSEWHERE}", "-enforce")
    assert "would stop your own address" in holdfast(*rule, code=2)
    holdfast(*rule, "-force")
    holdfast("network-rule", "list", code=2)
    assert all(refused(running, node.api_address) for node in running.cluster.nodes)
    breaking = ("network-rule", "break-glass", "-yes", "-reason=everybody is cut off", "-duration=30m")
    holdfast(*breaking, HOLDFAST_TOKEN="hfs.wrong", code=2)
    holdfast("operator", "step-down", code=2)

    token = root_token(running)
    holdfast(*breaking, HOLDFAST_TOKEN=token)
    for node in running.cluster.nodes:
        assert not refused(running, node.api_address)
    assert holdfast.json("network-rule", "list")["break_glass"]["reason"] == "everybody is cut off"
    for node in running.cluster.nodes:
        assert (running.metric(node, "holdfast_break_glass_until_timestamp_seconds") or 0) > 1.7e9
    holdfast("network-rule", "close", HOLDFAST_TOKEN=token)
    assert all(refused(running, node.api_address) for node in running.cluster.nodes)

    def events(node_id: str) -> list[str]:
        lines = [json.loads(line) for line in (logs / f"{node_id}.log").read_text().splitlines()]
        return [line["event"] for line in lines if line["type"] == "event" and "break_glass" in line["event"]]

    for node in running.cluster.nodes:
        eventually(
            lambda node=node: events(node.node_id) == ["break_glass_open", "break_glass_ended"], "both are audited"
        )

    holdfast(*breaking, "-duration=2s", HOLDFAST_TOKEN=token)
    eventually(lambda: all(refused(running, node.api_address) for node in running.cluster.nodes), "it ends by itself")

    holdfast(*breaking, HOLDFAST_TOKEN=token)
    holdfast("network-rule", "remove", "-yes", "all")
    holdfast("network-rule", "close")
    assert not any(refused(running, node.api_address) for node in running.cluster.nodes)


def root_token(running: Running) -> str:
    """Generate a root token from the key shares."""
    with running.client() as client:
        begun = client.keys.root_init()
        status = begun
        for share in running.shares:
            status = client.keys.root_update(share, begun.nonce)
            if status.complete:
                break
    return decode_token(status.encoded_token, begun.otp)
