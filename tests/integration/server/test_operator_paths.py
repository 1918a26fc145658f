"""Operator endpoints return Vault-compatible responses on every node of a real cluster."""

from collections.abc import Callable
from typing import Any

import pytest
from support.clients.hvac_clients import hvac_client
from support.processes.running import Running, eventually, eventually_passes, own_cluster

from holdfast.client import Client, errors

running = own_cluster()


def follower(running: Running) -> str:
    with running.client() as client:
        return next(peer.api_address for peer in client.raft.list_peers().peers if not peer.leader)


def read(client: Client, path: str) -> dict[str, Any]:
    return client.logical.read(f"sys/{path}").data or {}


def write(client: Client, path: str, **data: Any) -> dict[str, Any]:
    return client.logical.write(f"sys/{path}", data).data or {}


def complete(give: Callable[[str], dict[str, Any]], running: Running) -> dict[str, Any]:
    """Return the response to the last share. Progress is in the leader's memory, so a leader change resets it."""
    for share in running.shares[:3] * 3:
        if (done := give(share)).get("complete"):
            return done
    raise AssertionError(done)


def test_a_follower_reports_the_cluster_as_vault_does(running: Running) -> None:
    def reported() -> None:
        with running.client(follower(running)) as client:
            servers = read(client, "storage/raft/configuration")["config"]["servers"]
            assert sorted(server["node_id"] for server in servers) == ["node-1", "node-2", "node-3"]
            assert sum(server["leader"] for server in servers) == 1
            leader = read(client, "leader")
            assert (leader["ha_enabled"], leader["is_self"]) == (True, False)
            assert leader["leader_address"].startswith("https://")
            nodes = read(client, "ha-status")["nodes"]
            assert [node["last_echo"] is None for node in nodes] == [node["active_node"] for node in nodes]
            state = read(client, "storage/raft/autopilot/state")
            assert state["leader"] == leader["leader_id"]
            assert state["servers"][state["leader"]]["status"] == "leader"
            assert read(client, "seal-status")["n"] == len(running.shares)
            assert read(client, "health")["standby"] is True
            assert read(client, "init") == {"initialized": True}
            assert read(client, "host-info")["memory"]["total"] > 0

    eventually_passes(reported, "a follower reports the leader that there is")


def test_key_rotation_and_rotation_config_over_http(running: Running) -> None:
    with running.client(follower(running)) as client:
        before = read(client, "key-status")["term"]
        assert write(client, "rotate")["term"] == before + 1
        write(client, "rotate/config", interval="4320h", max_operations=2_000_000_000)
        config = read(client, "rotate/config")
        assert (config["interval"], config["max_operations"], config["enabled"]) == ("4320h0m0s", 2_000_000_000, True)
        for wrong in ({"max_operations": 1}, {"interval": "1s"}):
            with pytest.raises(errors.InvalidArgument) as refused:
                write(client, "rotate/config", **wrong)
            assert refused.value.field == next(iter(wrong))
        write(client, "storage/raft/autopilot/configuration", last_contact_threshold="1.5s")
        assert read(client, "storage/raft/autopilot/configuration")["last_contact_threshold"] == "1.5s"


def test_generate_root_with_shares_needs_no_token(running: Running) -> None:
    with running.cluster.client(token="") as client:
        began = write(client, "generate-root/attempt")
        done = complete(lambda key: write(client, "generate-root/update", nonce=began["nonce"], key=key), running)
        assert done["progress"] == 3
        with pytest.raises(errors.Unauthenticated):
            write(client, "rotate")


def test_step_down_seal_and_unseal_over_http(running: Running) -> None:
    with running.client(follower(running)) as client:
        before = read(client, "leader")["leader_id"]
        eventually(lambda: write(client, "step-down")["new_leader_id"] != before, "another node takes over")
        eventually(lambda: read(client, "leader")["leader_id"] not in ("", before), "the new leader is known")
    with running.client(follower(running)) as client:
        write(client, "seal")
        assert read(client, "seal-status")["sealed"] is True
        for share in running.shares[:3]:
            status = write(client, "unseal", key=share)
        assert status["sealed"] is False


def test_hvac_operates_the_cluster_as_it_operates_vault(running: Running) -> None:
    address = follower(running)
    client = hvac_client(running, next(node for node in running.cluster.nodes if node.api_address == address)).sys
    assert len(client.read_raft_config()["data"]["config"]["servers"]) == 3
    term = client.get_encryption_key_status()["data"]["term"]
    client.rotate_encryption_key()
    assert client.get_encryption_key_status()["data"]["term"] == term + 1
    began = client.start_root_token_generation()
    assert complete(lambda key: client.generate_root(key, began["nonce"]), running)["progress"] == 3
    began = client.start_rekey(secret_shares=3, secret_threshold=2)
    done = complete(lambda key: client.rekey(key, began["nonce"]), running)
    running.shares = tuple(done["keys"])
    assert client.read_rekey_progress()["started"] is False
