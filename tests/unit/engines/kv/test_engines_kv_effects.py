"""An effect that is denied on one route is denied on the others."""

import json
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.engines import rotation_node

from holdfast.proto.errors import PermissionDenied

DAY_S = 86_400
VALUE = {"data": {"a": "b"}}


async def with_secret(path: str, *capabilities: str) -> tuple[CoreNode, str]:
    """Return a node with the secret `app`, and a token with these capabilities on a path of its mount."""
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/data/app", VALUE)
    rule = f'path "secret/{path}" {{ capabilities = {json.dumps(capabilities)} }}'
    await node.ask("update", "sys/policies/acl/app", {"policy": rule})
    return node, await node.token_by("auth/token/create", {"policies": ["app"]})


async def test_shortening_the_recovery_window_needs_the_right_to_purge() -> None:
    node, token = await with_secret("metadata/*", "delete")
    await node.ask("update", "secret/config", {"recovery_window": "30d"})
    with pytest.raises(PermissionDenied, match="purge/"):
        await node.ask("delete", "secret/metadata/app", {"recovery_window": 0}, token=token)
    await node.ask("delete", "secret/metadata/app", {"recovery_window": "1s"}, token=token)
    node.time += 29 * DAY_S
    await node.ask("update", "secret/recover/app")
    await node.ask("delete", "secret/metadata/app", {"recovery_window": 0})
    assert (await node.ask("update", "secret/data/app", VALUE))["version"] == 1


@pytest.mark.parametrize("capabilities", ['["deny"]', '["read", "list"]'])
async def test_a_broad_grant_does_not_purge_a_secret_whose_deletion_is_excluded(capabilities: str) -> None:
    node, token = await with_secret("*", "read", "update", "delete")
    rules = 'path "secret/*" { capabilities = ["read", "update", "delete"] }\n'
    rules += f'path "secret/metadata/*" {{ capabilities = {capabilities} }}\n'
    await node.ask("update", "sys/policies/acl/app", {"policy": rules})
    with pytest.raises(PermissionDenied, match=r"secret\.delete"):
        await node.ask("update", "secret/purge/app", token=token)
    rules += 'path "secret/purge/*" { capabilities = ["update"] }'
    await node.ask("update", "sys/policies/acl/app", {"policy": rules})
    await node.ask("update", "secret/purge/app", token=token)


@pytest.mark.parametrize("change", [{"key": ""}, {"replicas": ["elsewhere"]}])
async def test_tag_permission_cannot_change_read_access(change: dict[str, Any]) -> None:
    node, token = await with_secret("metadata/*", "patch")
    await node.ask("patch", "secret/metadata/app", {"key": "transit/k"})
    with pytest.raises(PermissionDenied, match="key or replicas"):
        await node.ask("patch", "secret/metadata/app", change, token=token)
    await node.ask("patch", "secret/metadata/app", {"key": "transit/k", "replicas": [], "max_versions": 3}, token=token)


@pytest.mark.parametrize(
    ("operation", "route", "data", "denied_by"),
    [
        ("update", "data", VALUE, ()),
        ("update", "data", VALUE | {"tags": {}}, ()),
        ("update", "data", VALUE | {"settings": {"key": ""}}, ("UpdateSecret",)),
        ("update", "data", VALUE | {"tags": {"a": "b"}}, ("TagResource",)),
        ("update", "data", VALUE | {"settings": {"custom_metadata": {"a": "b"}}}, ("TagResource",)),
        ("patch", "metadata", {"max_versions": 1}, ("UpdateSecret",)),
        ("patch", "metadata", {"tags": {"a": "b"}}, ("TagResource",)),
        ("update", "metadata", {"custom_metadata": {"a": "b"}}, ("UpdateSecret", "TagResource")),
        ("update", "attributes", {"tags": {"a": "b"}}, ("UpdateSecret", "TagResource")),
    ],
)
async def test_resource_policy_denies_by_request_effect(
    operation: str, route: str, data: dict[str, Any], denied_by: tuple[str, ...]
) -> None:
    for action in ("UpdateSecret", "TagResource"):
        node, token = await with_secret("*", "update", "patch")
        statement = {"Effect": "Deny", "Principal": "*", "Action": f"secretsmanager:{action}"}
        await node.ask("update", "secret/resource-policy/app", {"policy": json.dumps({"Statement": statement})})
        request = node.ask(operation, f"secret/{route}/app", data, token=token)
        if action in denied_by:
            with pytest.raises(PermissionDenied, match="resource policy"):
                await request
        else:
            await request


async def test_a_rotation_does_not_copy_a_disabled_version() -> None:
    rig = await rotation_node()
    await rig.ask("update", "secret/data/app", {"data": {"password": "old", "api_key": "withdrawn"}, "enabled": False})
    await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=10)
    assert "disabled" in (await rig.ask("read", "secret/rotation/app"))["problem"]
    assert len((await rig.ask("read", "secret/metadata/app"))["versions"]) == 1


@pytest.mark.parametrize(
    ("operation", "route", "data"),
    [
        ("update", "stages", {"stage": "AWSCURRENT", "move_to": "1", "remove_from": "2"}),
        ("update", "rotation", {"rotator": "r"}),
        ("read", "backup", {}),
    ],
)
@pytest.mark.parametrize("rule", ['capabilities = ["deny"]', 'capabilities = ["list"]'])
async def test_a_broad_grant_does_not_change_or_back_up_an_excluded_secret(
    operation: str, route: str, data: dict[str, Any], rule: str
) -> None:
    node, token = await with_secret("*", "read", "update")
    await node.ask("update", "secret/data/app", VALUE)
    rules = f'path "secret/*" {{ capabilities = ["read", "update"] }}\npath "secret/data/app" {{ {rule} }}'
    await node.ask("update", "sys/policies/acl/app", {"policy": rules})
    is_protected = operation == "update" and "deny" in rule  # the request's own path is then denied
    with pytest.raises(PermissionDenied, match="policies do not allow" if is_protected else "data/<path>"):
        await node.ask(operation, f"secret/{route}/app", data, token=token)
