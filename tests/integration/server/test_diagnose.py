"""`holdfast operator diagnose` on a real cluster: healthy, with a node down, and with a sealed node."""

import json
import subprocess
import sys

from support.processes.command import Holdfast
from support.processes.running import Running, eventually, eventually_passes, own_cluster

from holdfast.client.local.node import LocalNode

running = own_cluster(3)


def diagnose(node: LocalNode) -> tuple[int, dict[str, str]]:
    command = [sys.executable, "-m", "holdfast.server.main", "diagnose", "--config", str(node.config_file)]
    result = subprocess.run([*command, "--format", "json"], capture_output=True, text=True, timeout=120)
    assert not result.stderr
    return result.returncode, {f["check"]: f["result"] for f in json.loads(result.stdout)["findings"]}


def test_healthy_cluster_passes_without_side_effects(running: Running) -> None:
    node = running.cluster.nodes[0]

    def settled() -> bool:
        code, found = diagnose(node)
        # Host checks may warn. No check may fail, and every cluster check must pass.
        own = {result for check, result in found.items() if not check.startswith(("host.", "data_dir.", "clock."))}
        return code == 0 and own == {"pass"} and {"seal.self", "seal.node-2", "clock.node-3"} <= set(found)

    eventually(settled, "every finding of a running cluster is a pass")
    with running.client() as client:
        client.kv.put("diagnosed", {"a": 1})
    assert all("wrong" not in node.log_tail(50) for node in running.cluster.nodes)


def test_stored_configuration_is_checked_without_a_configuration_file(running: Running) -> None:
    holdfast = Holdfast(running)
    assert "No problems" in holdfast("operator diagnose")
    holdfast("auth enable kubernetes")
    holdfast("write auth/kubernetes/role/all bound_service_account_names=* bound_service_account_namespaces=*")
    assert "warn  auth/kubernetes/role/all\n      the role accepts every pod" in holdfast("operator diagnose")
    accessor = holdfast.json("auth list")["kubernetes/"]["accessor"]
    rule = f'path "secret/{{{{identity.entity.aliases.{accessor}.name}}}}" {{ capabilities = ["read"] }}'
    holdfast("policy write own -", stdin=rule)
    holdfast("auth disable kubernetes")
    ended = holdfast.run("operator diagnose -format=json")
    assert (ended.code, [finding["path"] for finding in ended.json["findings"]]) == (1, ["sys/policies/acl/own"])
    assert "No problems" in holdfast("operator diagnose -prefix=auth/")


def test_a_sealed_peer_warns_and_a_dead_one_fails(running: Running) -> None:
    first, second, third = running.cluster.nodes
    with running.client(second.api_address) as client:
        client.sys.seal()
    third.kill()

    def reported() -> None:
        code, found = diagnose(first)
        assert code == 1
        assert found["seal.node-2"] == "warn"
        assert found["peer.node-2.cluster"] == "pass"
        assert found["peer.node-3.cluster"] == found["peer.node-3.api"] == "fail"

    eventually_passes(reported, "the sealed one and the dead one are told apart")


def test_stopped_node_is_diagnosed_without_changes(running: Running) -> None:
    third = running.cluster.nodes[2]
    before = sorted(path.name for path in third.data_dir.iterdir())

    def well() -> bool:
        code, found = diagnose(third)
        return code == 0 and {
            result for check, result in found.items() if check.startswith(("peer.", "port.", "certificate."))
        } == {"pass"}

    eventually(well, "nothing hinders its start")
    assert sorted(path.name for path in third.data_dir.iterdir()) == before
    running.restart([third])
    running.cluster.wait_serving()
