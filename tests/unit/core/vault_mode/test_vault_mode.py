"""The setting under which Holdfast follows Vault where its own defaults differ."""

import pytest
from support.node.core_node import CoreNode
from support.node.feature_levels import set_level

from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.feature_level import FeatureLevel

PATH = "sys/config/vault-mode"


async def test_preview_changes_nothing_and_setting_takes_effect() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/kv", {"type": "kv"}, vault_api=True)

    async def options(**more: bool) -> dict[str, str]:
        return (await node.ask("read", "sys/mounts/kv", **more))["options"]

    preview = await node.ask("update", PATH, {"enabled": True, "dry_run": True})
    assert "KV mounts" in [change["subject"] for change in preview["changes"]]
    assert (await node.ask("read", PATH), await options(vault_api=True)) == ({"enabled": False}, {"version": "1"})
    assert await node.ask("update", PATH, {"enabled": True}) == {"enabled": True, "changes": preview["changes"]}
    assert (await node.ask("read", PATH), await options(vault_api=True)) == ({"enabled": True}, {})
    assert await options() == {"version": "1"}, "gRPC does not change"
    assert (await node.ask("update", PATH, {"enabled": True}))["changes"] == []
    await node.ask("update", PATH, {"enabled": False})
    assert await options(vault_api=True) == {"version": "1"}


async def test_change_needs_a_root_token() -> None:
    node = await CoreNode().bootstrap()
    policy = 'path "*" { capabilities = ["create", "read", "update", "sudo"] }'
    await node.ask("update", "sys/policies/acl/admin", {"policy": policy})
    token = (await node.auth("auth/token/create", {"policies": ["admin"]}))["client_token"]
    with pytest.raises(PermissionDenied, match="root token"):
        await node.ask("update", PATH, {"enabled": True}, token=token)


async def test_enabling_needs_feature_level_3() -> None:
    node = await CoreNode().bootstrap()
    await set_level(node, FeatureLevel.V0_3)
    with pytest.raises(FailedPrecondition, match="feature level 3"):
        await node.ask("update", PATH, {"enabled": True})


async def test_strict_rules_outlast_the_mode_and_can_be_lifted() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/kv", {"type": "kv"}, vault_api=True)
    await node.ask("update", "kv/payroll/db", {"a": "b"})
    policy = 'path "kv/*" { capabilities = ["list"] }\npath "kv/payroll/*" { capabilities = ["deny"] }'
    await node.ask("update", "sys/policies/acl/staff", {"policy": policy})
    token = (await node.auth("auth/token/create", {"policies": ["staff"]}))["client_token"]
    for data in ({"enabled": True, "strict_rules": True}, {"enabled": False}, {"enabled": True}):
        assert (await node.ask("update", PATH, data | {"dry_run": True}))["policies"] == []
        await node.ask("update", PATH, data)
        with pytest.raises(PermissionDenied):
            await node.ask("list", "kv/payroll", token=token)
    lifted = {"enabled": True, "strict_rules": False}
    preview = await node.ask("update", PATH, lifted | {"dry_run": True})
    assert [change["subject"] for change in preview["changes"]] == ["lists", "templates"]
    assert [(impact["policy"], impact["access"]) for impact in preview["policies"]] == [("staff", "widens")]
    await node.ask("update", PATH, lifted)
    assert (await node.ask("list", "kv/payroll", token=token))["keys"] == ["db"]


@pytest.mark.parametrize(("path", "data"), [(PATH, {"enabled": True}), ("sys/import/begin", {"digest": "0" * 64})])
async def test_strict_rules_need_feature_level_4(path: str, data: dict[str, object]) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("delete", "sys/mounts/secret")
    await set_level(node, FeatureLevel.V0_4)
    with pytest.raises(FailedPrecondition, match="feature level 4"):
        await node.ask("update", path, data | {"strict_rules": True})
