"""On Vault's API, the settings of a path below a mount are those of the mount."""

import json
from contextlib import nullcontext
from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.auth.gcp import GcpMethod
from holdfast.proto.errors import AlreadyExists, InvalidArgument, NotFound, PermissionDenied

CHANGE = {"description": "changed"}
WRITE = {"capabilities": ["read", "update"]}
SUDO = {"capabilities": ["read", "update", "sudo"]}


async def new_node() -> CoreNode:
    node = await CoreNode(methods=[GcpMethod()]).bootstrap()
    await node.ask("update", "sys/mounts/team/apps", {"type": "kv"})
    await node.ask("update", "sys/auth/gcp", {"type": "gcp"})
    return node


@pytest.mark.each_api
@pytest.mark.parametrize(
    "mount", ["mounts/team/apps", "mounts/auth/gcp", "auth/gcp", "mounts/auth/token", "auth/token"]
)
async def test_path_below_a_mount_is_read_but_tuned_only_as_terraform_does(mount: str, vault_api: bool) -> None:
    node = await new_node()
    is_tuned = vault_api and "auth/" in mount
    for below in ("x", "config/a", "config"):
        with nullcontext() if is_tuned and below == "config" else pytest.raises(NotFound):
            await node.ask("update", f"sys/{mount}/{below}/tune", CHANGE)
    description = (await node.ask("read", f"sys/{mount}/tune"))["description"]
    assert (description == "changed") == is_tuned
    for suffix in ("/tune", ""):
        is_found = vault_api and bool(suffix or mount.startswith("mounts/"))  # sys/auth/PATH is exact in Vault too
        with nullcontext() if is_found else pytest.raises(NotFound):
            assert (await node.ask("read", f"sys/{mount}/config{suffix}"))["description"] == description


@pytest.mark.parametrize(
    "path", ["team", "team/app", "team/apps-x", "team/apps/ ", "team/apps/ /x", "team/apps//x", "auth"]
)
async def test_blank_segment_or_path_outside_a_mount_tunes_nothing(path: str) -> None:
    node = await new_node()
    with pytest.raises((NotFound, InvalidArgument)):
        await node.ask("update", f"sys/mounts/{path}/tune", CHANGE, vault_api=True)
    assert "changed" not in str(await node.ask("read", "sys/mounts"))


async def test_enabling_and_disabling_need_the_exact_path() -> None:
    node = await new_node()
    with pytest.raises(AlreadyExists):
        await node.ask("update", "sys/mounts/team/apps/x", {"type": "kv"}, vault_api=True)
    await node.ask("delete", "sys/mounts/team/apps/x", vault_api=True)
    assert "team/apps/" in await node.ask("read", "sys/mounts")


@pytest.mark.parametrize(
    ("mount", "rules", "is_allowed"),
    [
        ("mounts/auth/gcp", {}, False),
        ("mounts/auth/gcp", {"mounts/*": WRITE, "mounts/auth/gcp/tune": {"capabilities": ["deny"]}}, False),
        ("mounts/auth/gcp", {"mounts/auth/gcp/tune": WRITE | {"allowed_parameters": {"options": []}}}, False),
        ("mounts/auth/gcp", {"mounts/auth/gcp/tune": WRITE}, True),
        ("mounts/auth/gcp", {"mounts/auth/gcp/tune": WRITE, "auth/gcp/tune": {"capabilities": ["deny"]}}, False),
        ("auth/gcp", {"auth/gcp/tune": WRITE}, False),
        ("auth/gcp", {"auth/gcp/tune": SUDO}, True),
    ],
)
async def test_caller_needs_the_rights_for_the_mount_itself(
    mount: str, rules: dict[str, Any], is_allowed: bool
) -> None:
    node = await new_node()
    paths = {f"sys/{path}": rule for path, rule in {f"{mount}/config/*": SUDO, **rules}.items()}
    await node.ask("update", "sys/policies/acl/tuner", {"policy": json.dumps({"path": paths})})
    token = await node.token_by("auth/token/create", {"policies": ["tuner"]})
    with nullcontext() if is_allowed else pytest.raises(PermissionDenied):
        await node.ask("update", f"sys/{mount}/config/tune", CHANGE, token=token, vault_api=True)
    assert ((await node.ask("read", f"sys/{mount}/tune"))["description"] == "changed") == is_allowed
    if not rules:
        with pytest.raises(PermissionDenied):
            await node.ask("read", f"sys/{mount}/config/tune", token=token, vault_api=True)


async def test_network_rule_on_the_mount_itself_vault_api() -> None:
    node = await new_node()
    rule = {"path": "sys/mounts/auth/gcp/tune", "cidrs": ["10.1.0.0/16"], "mode": "enforced"}
    await node.ask("update", "sys/network-rules/rule/tuning", rule, remote_address="10.1.0.1:1")
    request = ("update", "sys/mounts/auth/gcp/config/tune", CHANGE)
    await node.ask(*request, vault_api=True, remote_address="10.1.0.1:1")
    with pytest.raises(PermissionDenied):
        await node.ask(*request, vault_api=True, remote_address="192.0.2.1:1")


async def test_path_below_a_mount_is_resolved_in_its_namespace() -> None:
    node = await new_node()
    await node.ask("update", "sys/namespaces/shop")
    await node.ask("update", "shop/sys/mounts/own", {"type": "kv", **CHANGE})
    rules = {f"shop/sys/mounts/{path}": WRITE for path in ("own/*", "team/*")}
    await node.ask("update", "sys/policies/acl/tuner", {"policy": json.dumps({"path": rules})})
    token = await node.token_by("auth/token/create", {"policies": ["tuner"]})
    tuning = await node.ask("read", "shop/sys/mounts/own/x/tune", token=token, vault_api=True)
    assert tuning["description"] == "changed"
    with pytest.raises(NotFound):
        await node.ask("read", "shop/sys/mounts/team/apps/x/tune", token=token, vault_api=True)
