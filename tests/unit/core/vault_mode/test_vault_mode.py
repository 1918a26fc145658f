"""The setting under which Holdfast follows Vault where its own defaults differ."""

import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import PermissionDenied

PATH = "sys/config/vault-mode"


async def test_preview_changes_nothing_and_setting_takes_effect() -> None:
    node = await CoreNode().bootstrap()

    async def display_name() -> str:
        token = await node.token_by("auth/token/create", {"display_name": "a_b"})
        return (await node.ask("read", "auth/token/lookup-self", token=token))["display_name"]

    preview = await node.ask("update", PATH, {"enabled": True, "dry_run": True})
    assert "created tokens" in [change["subject"] for change in preview["changes"]]
    assert (await node.ask("read", PATH), await display_name()) == ({"enabled": False}, "token-a_b")
    assert await node.ask("update", PATH, {"enabled": True}) == {"enabled": True, "changes": preview["changes"]}
    assert (await node.ask("read", PATH), await display_name()) == ({"enabled": True}, "token-a-b")
    assert (await node.ask("update", PATH, {"enabled": True}))["changes"] == []
    await node.ask("update", PATH, {"enabled": False})
    assert await display_name() == "token-a_b"


async def test_change_needs_a_root_token() -> None:
    node = await CoreNode().bootstrap()
    policy = 'path "*" { capabilities = ["create", "read", "update", "sudo"] }'
    await node.ask("update", "sys/policies/acl/admin", {"policy": policy})
    token = (await node.auth("auth/token/create", {"policies": ["admin"]}))["client_token"]
    with pytest.raises(PermissionDenied, match="root token"):
        await node.ask("update", PATH, {"enabled": True}, token=token)


async def test_strict_rules_outlast_the_mode_and_can_be_lifted() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/kv", {"type": "kv"}, vault_api=True)
    await node.ask("update", "kv/payroll/db", {"a": "b"})
    policy = 'path "kv/*" { capabilities = ["list"] }\npath "kv/payroll/*" { capabilities = ["read"] }'
    await node.ask("update", "sys/policies/acl/staff", {"policy": policy})
    token = (await node.auth("auth/token/create", {"policies": ["staff"]}))["client_token"]
    for data in ({"enabled": True, "strict_rules": True}, {"enabled": False}, {"enabled": True}):
        assert (await node.ask("update", PATH, data | {"dry_run": True}))["policies"] == []
        await node.ask("update", PATH, data)
        with pytest.raises(PermissionDenied):
            await node.ask("list", "kv/payroll", token=token)
    lifted = {"enabled": True, "strict_rules": False}
    preview = await node.ask("update", PATH, lifted | {"dry_run": True})
    assert [change["subject"] for change in preview["changes"]] == ["lists"]
    assert [(impact["policy"], impact["access"]) for impact in preview["policies"]] == [("staff", "widens")]
    await node.ask("update", PATH, lifted)
    assert (await node.ask("list", "kv/payroll", token=token))["keys"] == ["db"]
