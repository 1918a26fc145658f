"""The setting under which Holdfast follows Vault where release 0.3.0 behaved differently."""

import pytest
from support.core_node import CoreNode
from support.feature_levels import set_level

from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.feature_level import FeatureLevel

PATH = "sys/config/vault-mode"


async def test_preview_changes_nothing_and_setting_takes_effect() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/kv", {"type": "kv"}, lenient=True)

    async def options(**more: bool) -> dict[str, str]:
        return (await node.ask("read", "sys/mounts/kv", **more))["options"]

    preview = await node.ask("update", PATH, {"enabled": True, "dry_run": True})
    assert "KV mounts" in [change["subject"] for change in preview["changes"]]
    assert (await node.ask("read", PATH), await options(lenient=True)) == ({"enabled": False}, {"version": "1"})
    assert await node.ask("update", PATH, {"enabled": True}) == {"enabled": True, "changes": preview["changes"]}
    assert (await node.ask("read", PATH), await options(lenient=True)) == ({"enabled": True}, {})
    assert await options() == {"version": "1"}, "gRPC does not change"
    assert (await node.ask("update", PATH, {"enabled": True}))["changes"] == []
    await node.ask("update", PATH, {"enabled": False})
    assert await options(lenient=True) == {"version": "1"}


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
