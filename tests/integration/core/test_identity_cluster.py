"""Identity on three nodes: a user of two auth mounts is one entity, with group policies and a templated path."""

from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running

from holdfast.client import errors

PASSWORD = "correct horse battery"


def test_logins_through_two_mounts_share_one_entity(running: Running, tmp_path: Path) -> None:
    holdfast = Holdfast(running)
    with running.client() as client:
        for mount in ("userpass", "staff"):
            client.logical.write(f"sys/auth/{mount}", {"type": "userpass"})
            client.logical.write(f"auth/{mount}/users/ann", {"password": PASSWORD})
        mounts = client.logical.read("sys/auth").data or {}
    accessors = [mounts[f"{mount}/"]["accessor"] for mount in ("userpass", "staff")]

    entity = holdfast("write", "-field=id", "identity/entity", "name=ann", "metadata=team=web", "policies=own")
    for accessor in accessors:
        holdfast("write", "identity/entity-alias", "name=ann", f"mount_accessor={accessor}", f"canonical_id={entity}")
    holdfast("write", "identity/group", "name=web", "policies=web", f"member_entity_ids={entity}")
    assert holdfast.json("read", "identity/entity/name/ann")["data"]["metadata"] == {"team": "web"}
    assert holdfast.json("list", "identity/group/name") == ["web"]
    assert "web" in holdfast("read", "identity/group/name/web")

    own = tmp_path / "own.hcl"
    own.write_text('path "secret/data/{{identity.entity.id}}/*" {capabilities=["create","read","update"]}')
    holdfast("policy", "fmt", str(own))
    assert "\n  capabilities = [" in own.read_text()
    holdfast("policy", "write", "own", str(own))
    own.write_text('path "secret/data/team/{{identity.entity.metadata.team}}" { capabilities = ["read"] }')
    holdfast("policy", "write", "web", str(own))
    holdfast("kv", "put", "secret/team/web", "a=1")
    holdfast("kv", "put", "secret/team/other", "a=1")

    tokens = []
    for number, mount in enumerate(("userpass", "staff")):
        address = running.cluster.nodes[number].api_address
        with running.cluster.client(address, token="") as stranger:
            auth = stranger.logical.write(f"auth/{mount}/login/ann", {"password": PASSWORD}).auth
        assert auth is not None
        assert auth["entity_id"] == entity
        assert auth["identity_policies"] == ["own", "web"]
        tokens.append(auth["client_token"])
    for number, token in enumerate(tokens):
        address = running.cluster.nodes[2 - number].api_address
        with running.cluster.client(address, token=token) as ann:
            ann.kv.put(f"{entity}/note", {"by": str(number)})
            assert ann.kv.get(f"{entity}/note").data == {"by": str(number)}
            assert ann.kv.get("team/web").data == {"a": "1"}
            for path in ("team/other", "0/note"):
                with pytest.raises(errors.PermissionDenied):
                    ann.kv.get(path)
    why_denied = ("policy", "why-denied", f"-accessor={_accessor(running, tokens[0])}", "secret/data/team/other")
    assert "own (entity), web (group web)" in holdfast(*why_denied)
    why = holdfast.json(*why_denied)
    assert why["policy_sources"] == {"default": ["token"], "own": ["entity"], "web": ["group web"]}

    holdfast("write", "identity/entity/name/ann", "disabled=true")
    for node in running.cluster.nodes:
        for token in tokens:
            with (
                running.cluster.client(node.api_address, token=token) as ann,
                pytest.raises(errors.PermissionDenied, match="disabled"),
            ):
                ann.kv.get("team/web")


def _accessor(running: Running, token: str) -> str:
    with running.cluster.client(token=token) as client:
        return str((client.logical.read("auth/token/lookup-self").data or {})["accessor"])
