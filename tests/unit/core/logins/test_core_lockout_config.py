"""`user_lockout_config` sets when failed logins lock a user out of a mount, and for how long."""

from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.auth.jwt.engine import JwtMethod
from holdfast.proto.errors import InvalidArgument, PermissionDenied, Unauthenticated

PASSWORD = "long-password"


async def node_with(**lockout: Any) -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"config": {"user_lockout_config": lockout}})
    await node.ask("update", "auth/userpass/users/amy", {"password": PASSWORD})
    return node


async def log_in(node: CoreNode, password: str = PASSWORD) -> None:
    await node.auth("auth/userpass/login/amy", {"password": password}, token="")


async def fail(node: CoreNode, times: int) -> None:
    for _ in range(times):
        with pytest.raises(Unauthenticated):
            await log_in(node, "wrong")


async def test_a_user_is_locked_at_the_threshold_for_the_duration() -> None:
    node = await node_with(lockout_threshold="2", lockout_duration="2h")
    await fail(node, 2)
    node.time += 7199
    await node.housekeeper().step()
    with pytest.raises(PermissionDenied, match="120 minutes"):
        await log_in(node)
    assert (await node.ask("read", "sys/locked-users"))["total"] == 1
    node.time += 1
    await log_in(node)


@pytest.mark.parametrize("name", ["lockout_counter_reset", "lockout_counter_reset_duration"])
async def test_failures_count_until_the_counter_resets(name: str) -> None:
    node = await node_with(lockout_threshold=2, **{name: "1h"})
    for pause_s in (3600, 3599, 0):
        await fail(node, 1)
        node.time += pause_s
    with pytest.raises(PermissionDenied, match="locked"):
        await log_in(node)


async def test_lockout_can_be_disabled() -> None:
    node = await node_with(lockout_threshold=1, lockout_disable=True)
    await fail(node, 2)
    await log_in(node)


async def test_tuning_changes_only_the_given_settings_and_zero_restores_a_default() -> None:
    node = await node_with(lockout_threshold=2, lockout_duration="2h", lockout_counter_reset="1h")
    changes = {"lockout_threshold": "", "lockout_duration": 0}
    await node.ask("update", "sys/mounts/auth/userpass/tune", {"user_lockout_config": changes})
    expected = {
        "user_lockout_threshold": 2,
        "user_lockout_duration": 900,
        "user_lockout_counter_reset_duration": 3600,
        "user_lockout_disable": False,
    }
    assert expected.items() <= (await node.ask("read", "sys/auth/userpass/tune")).items()
    assert (await node.ask("read", "sys/auth/userpass"))["config"]["user_lockout_config"] == expected


@pytest.mark.parametrize("mount", ["sys/auth/jwt", "sys/mounts/secret"])
async def test_a_mount_without_lockout_rejects_the_settings(mount: str) -> None:
    node = await CoreNode(methods=[JwtMethod()]).bootstrap()
    await node.ask("update", "sys/auth/jwt")
    for settings in ({"lockout_threshold": 2}, {"lockout_threshold": 5}):
        with pytest.raises(InvalidArgument, match="usernames and passwords"):
            await node.ask("update", f"{mount}/tune", {"user_lockout_config": settings})
    for settings in ({}, {"lockout_disable": False, "lockout_threshold": ""}, {"lockout_disable": True}):
        await node.ask("update", f"{mount}/tune", {"user_lockout_config": settings})


async def approle_with(**lockout: Any) -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/approle", {"config": {"user_lockout_config": lockout}})
    for name in ("Web", "Batch"):
        await node.ask("update", f"auth/approle/role/{name.lower()}", {"role_id": name})
        await node.ask("update", f"auth/approle/role/{name.lower()}/custom-secret-id", {"secret_id": PASSWORD})
    return node


async def log_in_role(node: CoreNode, role_id: str = "Web", secret_id: str = PASSWORD) -> None:
    await node.auth("auth/approle/login", {"role_id": role_id, "secret_id": secret_id}, token="")


async def fail_role(node: CoreNode, times: int, role_id: str = "Web", secret_id: str = "wrong") -> None:
    for _ in range(times):
        with pytest.raises(Unauthenticated):
            await log_in_role(node, role_id, secret_id)


async def test_wrong_secret_ids_lock_a_role_until_it_is_unlocked() -> None:
    node = await approle_with(lockout_threshold=2)
    await fail_role(node, 1)
    await log_in_role(node)
    await fail_role(node, 1)
    await fail_role(node, 1, "Web\n")
    for role_id in ("Web", " Web"):
        with pytest.raises(PermissionDenied, match="locked"):
            await log_in_role(node, role_id)
    await log_in_role(node, "Batch")
    (locked,) = (await node.ask("read", "sys/locked-users"))["by_namespace"][0]["mount_accessors"]
    assert locked["alias_identifiers"] == ["Web"]
    await node.ask("update", f"sys/locked-users/{locked['mount_accessor']}/unlock/Web")
    await log_in_role(node)


async def test_a_role_id_with_a_slash_can_be_unlocked() -> None:
    node = await approle_with(lockout_threshold=1)
    await node.ask("update", "auth/approle/role/web/role-id", {"role_id": "team/web"})
    await fail_role(node, 1, "team/web")
    (locked,) = (await node.ask("read", "sys/locked-users"))["by_namespace"][0]["mount_accessors"]
    await node.ask("update", f"sys/locked-users/{locked['mount_accessor']}/unlock/team/web")
    await log_in_role(node, "team/web")


async def test_approle_lockout_counts_only_wrong_secret_ids() -> None:
    node = await approle_with(lockout_threshold=1)
    remote = await node.ask("update", "auth/approle/role/web/secret-id", {"cidr_list": "192.0.2.0/24"})
    await fail_role(node, 2, "unknown")
    await fail_role(node, 2, secret_id="")
    await fail_role(node, 2, secret_id=remote["secret_id"])
    await log_in_role(node)


@pytest.mark.parametrize("lockout", [{}, {"lockout_threshold": 1, "lockout_disable": True}])
async def test_approle_has_no_lockout_unless_it_is_configured(lockout: dict[str, Any]) -> None:
    node = await approle_with(**lockout)
    await fail_role(node, 6)
    await log_in_role(node)
