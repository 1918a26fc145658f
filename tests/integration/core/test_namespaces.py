"""Namespaces for an operator and two teams, on three nodes and through the CLI."""

from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually

from holdfast.client import errors


def test_namespaces_isolate_two_teams(running: Running, tmp_path: Path) -> None:
    root = Holdfast(running)
    policy = tmp_path / "admin.hcl"
    policy.write_text('path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }')
    tokens = {}
    for team in ("red", "blue"):
        made = root.json("namespace", "create", f"-custom-metadata=owner={team}", team)
        assert (made["path"], made["custom_metadata"]) == (f"{team}/", {"owner": team})
        root("secrets", "enable", f"-namespace={team}", "-version=2", "kv")
        root("policy", "write", f"-ns={team}", "admin", str(policy))
        tokens[team] = root("token", "create", "-namespace", team, "-policy=admin", "-field=token")
        root("kv", "put", f"-namespace={team}", "kv/db", f"password={team}-s3cr3t")
    red = Holdfast(running, HOLDFAST_TOKEN=tokens["red"], VAULT_NAMESPACE="red")
    assert red("kv", "get", "-field=password", "kv/db") == "red-s3cr3t"
    assert "permission denied" in red("kv", "get", "-namespace=blue", "kv/db", code=2)
    assert "permission denied" in red("kv", "get", "-namespace=root", "secret/db", code=2)
    assert list(red.json("secrets", "list")) == ["kv/", "sys/"]
    assert root("kv", "get", "-field=password", "-mount=blue/kv", "db") == "blue-s3cr3t"

    assert "permission denied" in red("token", "revoke", "-", stdin=tokens["blue"], code=2)
    for by_accessor in (False, True):
        leaked = red("token", "create", "-ttl=1h", "-field=token")
        accessor = red("read", "-field=accessor", "auth/token/lookup-self", HOLDFAST_TOKEN=leaked)
        for verb in ("lookup", "renew", "revoke"):
            root("token", verb, f"-accessor={accessor}" if by_accessor else "-", stdin=f"{leaked}\n")
        assert "not valid" in red("token", "lookup", HOLDFAST_TOKEN=leaked, code=2)

    unprivileged = red("token", "create", "-policy=default", "-field=token")
    assert "Next: add -output-policy" in red("read", "sys/mounts", HOLDFAST_TOKEN=unprivileged, code=2)
    assert "no auth method is enabled at auth/userpass/" in red(
        "login", "-method=userpass", "username=amy", "password=-", stdin="x", code=2
    )

    red("namespace", "create", "web")
    assert red.json("namespace", "list") == ["web/"]
    assert root.json("namespace", "list", "-recursive") == ["blue/", "red/", "red/web/"]
    assert red.json("namespace", "lookup", "web")["path"] == "red/web/"
    assert red.json("namespace", "patch", "-custom-metadata=a=b", "web")["custom_metadata"] == {"a": "b"}
    assert "root namespace" in root("operator", "step-down", "-namespace=red", code=2)

    # Every node serves every namespace, and forwards its writes to the leader.
    for number, node in enumerate(running.cluster.nodes):
        with running.client(node.api_address, token=tokens["red"], namespace="red") as client:
            client.kv.put("db", {"password": str(number)}, mount="kv")
            assert (client.kv.get("db", mount="kv").data or {})["password"] == str(number)


def test_namespace_lock_and_deletion_apply_on_every_node(running: Running) -> None:
    root = Holdfast(running)
    root("namespace", "create", "green")
    root("secrets", "enable", "-namespace=green", "-version=2", "kv")
    root("kv", "put", "-namespace=green", "kv/x", "a=b")
    key = root.json("namespace", "lock", "-yes", "green")["unlock_key"]
    for node in running.cluster.nodes:
        with running.client(node.api_address) as client, pytest.raises(errors.NamespaceLocked):
            client.logical.read("green/kv/data/x")
    assert "not the key" in root("namespace", "unlock", "-unlock-key=wrong", "green", code=2)
    root("namespace", "unlock", f"-unlock-key={key}", "green")
    assert root("kv", "get", "-field=a", "-namespace=green", "kv/x") == "b"

    root("namespace", "delete", "green")
    assert "no such namespace" in root("kv", "get", "-namespace=green", "kv/x", code=2)
    root("namespace", "create", "green")
    assert root.json("secrets", "list", "-namespace=green").keys() == {"sys/"}
    with running.client() as client:
        assert eventually(lambda: client.logical.read("sys/namespaces/green").data, "the new one is there")
