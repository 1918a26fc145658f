"""Policies and tokens on three nodes. No node accepts a revoked token."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.replicas import names
from support.processes.running import Running, eventually, own_cluster

from holdfast.client import errors
from holdfast.cluster.raft.state_machine import DATA
from holdfast.storage.keys import KeyClass

running = own_cluster()


def test_least_privilege_policy_for_application(running: Running, tmp_path: Path) -> None:
    root = Holdfast(running)
    policy = tmp_path / "web.hcl"
    policy.write_text('path "secret/data/web/*" {\n  capabilities = ["read"]\n}\n')
    root("policy", "write", "web", str(policy))
    root("kv", "put", "secret/web/db", "password=s3cr3t")
    token = root("token", "create", "-field=token", "-policy=web", "-ttl=1h")
    app = Holdfast(running, HOLDFAST_TOKEN=token)
    assert app("kv", "get", "-field=password", "secret/web/db") == "s3cr3t"
    assert "permission denied" in app("kv", "put", "secret/web/db", "password=x", code=2)
    assert app("token", "capabilities", "secret/data/web/db") == "read"
    accessor = app("token", "lookup", "-field=accessor")

    told = root.json("policy", "why-denied", f"-accessor={accessor}", "-operation=update", "secret/data/web/db")
    assert (told["reason"], told["missing_capability"]) == ("missing_capability", "update")
    assert told["deciding_rule"]["from"] == [{"policy": "web", "line": 1}]
    shown = root("policy", "why-denied", f"-accessor={accessor}", "-operation=update", "secret/data/web/db")
    assert "DENIED" in shown
    assert "web:1" in shown

    policy.write_text('path "secret/data/web/*" {\n  capabilities = ["raed"]\n}\n')
    assert "line 2, column 19" in root("policy", "write", "web", str(policy), code=2)
    root("token", "revoke", "-yes", f"-accessor={accessor}")
    app("kv", "get", "secret/web/db", code=2)


def test_acknowledged_token_tree_revocation_applies_on_every_node(running: Running) -> None:
    with running.client() as client:
        made = client.logical.write("auth/token/create", {"policies": ["root"]}).auth
        assert made is not None
        children = []
        with running.cluster.client(token=made["client_token"]) as parent:
            for _ in range(10):
                child = parent.logical.write("auth/token/create", {}).auth
                assert child is not None
                children.append(child["client_token"])
        client.logical.write("auth/token/revoke-accessor", {"accessor": made["accessor"]})
    for token in (made["client_token"], *children):
        for node in running.cluster.nodes:
            with (
                running.cluster.client(node.api_address, token=token) as revoked,
                pytest.raises(errors.Unauthenticated),
            ):
                revoked.kv.get("web/db")


def test_token_use_limit_is_exact_across_nodes(running: Running) -> None:
    with running.client() as client:
        client.kv.put("counted", {"a": 1})

    def read(number: int, token: str) -> bool:
        address = running.cluster.nodes[number % 3].api_address
        with running.cluster.client(address, token=token) as reader:
            try:
                return reader.kv.get("counted").data == {"a": 1}
            except errors.Unauthenticated:
                return False

    def as_often() -> bool:
        with running.client() as client:
            made = client.logical.write("auth/token/create", {"policies": ["root"], "num_uses": 7}).auth
        assert made is not None
        with ThreadPoolExecutor(8) as pool:
            answered = sum(pool.map(read, range(24), [made["client_token"]] * 24))
        assert answered <= 7
        return answered == 7

    eventually(as_often, "no answer is lost with a leader, which takes a use, too")


def kill_leader(running: Running) -> frozenset[bytes]:
    """Kill and restart the leader, and return the storage keys of its mount records."""
    victim = running.cluster.wait_serving()
    victim.kill()
    found = frozenset(key for key in names(victim.data_dir) if key.startswith(DATA + KeyClass.SHARED.value))
    running.restart([victim])
    return found


@pytest.mark.slow
def test_mount_remount_and_unmount_survive_leader_kills_without_orphaned_data(running: Running) -> None:
    root = Holdfast(running)
    before = kill_leader(running)
    root("secrets", "enable", "-path=team/web", "kv-v2")
    root("kv", "put", "-mount=team/web", "a/1", "value=x")
    with running.client(timeout_s=60) as client:
        for number in range(2, 300):
            client.logical.write(f"team/web/data/a/{number}", {"data": {"n": number}})
        root("secrets", "move", "team/web", "team/shop")
        assert root("kv", "get", "-mount=team/shop", "-field=value", "a/1") == "x"
        assert len(kill_leader(running) - before) >= 2 * 299  # a secret and its version
        with ThreadPoolExecutor(1) as pool:
            disabling = pool.submit(client.logical.delete, "sys/mounts/team/shop")
            kill_leader(running)
            disabling.result()
    assert "team/shop/" not in root.json("secrets", "list")
    for path in ("team/web", "team/shop"):
        root("secrets", "enable", f"-path={path}", "kv-v2")
        root("kv", "get", f"-mount={path}", "a/1", code=2)
        root("kv", "list", f"-mount={path}", "a", code=2)
    # Each check kills the leader that is removing the records. The interval gives it time to start.
    eventually(lambda: not kill_leader(running) - before, "nothing of the old mount is stored", 150, every_s=4)
