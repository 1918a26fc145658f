"""The engines' import paths, in the cases that a snapshot of a healthy Vault does not have."""

from datetime import UTC, datetime
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.engines import engine_node

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.translators.engines.rotations import convert_static_account
from holdfast.core.leases.expiration_manager import GRACE_S
from holdfast.core.plugin import Engine
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.ssh import SshEngine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

DIGEST = {"digest": "a" * 64}
CONNECTION = {
    "plugin_name": "postgresql-database-plugin",
    "connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1:1/postgres",
    "allowed_roles": "*",
}


async def start_import(engine: Engine) -> CoreNode:
    rig = engine_node(engine)
    await rig.bootstrap()
    await rig.ask("delete", "sys/mounts/secret")
    await rig.ask("update", "sys/import/begin", DIGEST)
    await rig.ask("update", f"sys/mounts/{engine.type}", {"type": engine.type})
    return rig


def format_time(rig: CoreNode, offset_s: float) -> str:
    return datetime.fromtimestamp(rig.time + offset_s, UTC).isoformat()


def describe_lease(rig: CoreNode, name: str, mount: str = "ssh", **more: Any) -> dict[str, Any]:
    times = {"issue_time": format_time(rig, -60), "expire_time": format_time(rig, 3600)}
    return {"lease_id": f"{mount}/creds/web/{name}", **times, "data": {"otp": name, "ip": "10.0.0.1"}, **more}


async def test_lease_of_expired_token_is_reported_and_revoked() -> None:
    rig = await start_import(SshEngine())
    leases = [describe_lease(rig, "ended", token="hvs.unknown"), describe_lease(rig, "owned", token=rig.token)]
    response = await rig.core.handle(rig.request("update", "sys/leases/import", {"leases": leases}))
    assert response.warnings == ("leases whose tokens have ended or were not imported will be revoked: 1",)
    await rig.ask("update", "sys/import/finish", DIGEST)
    await rig.ask("update", "sys/import/activate")
    await rig.jobs.expire_leases()
    rig.jobs.advance(GRACE_S + 10)
    await rig.jobs.expire_leases()
    assert (await rig.ask("list", "sys/leases/lookup/ssh/creds/web"))["keys"] == ["owned"]
    with pytest.raises(InvalidArgument, match="OTP not found"):
        await rig.ask("update", "ssh/verify", {"otp": "ended"})


@pytest.mark.parametrize(
    "invalid", [{"mount": "kv"}, {"lease_id": "ssh/name"}, {"data": {}}, {"issue_time": "2027-01-01T00:00:00"}]
)
async def test_an_invalid_lease_rejects_its_whole_batch(invalid: dict[str, Any]) -> None:
    rig = await start_import(SshEngine())
    await rig.ask("update", "sys/mounts/kv", {"type": "kv"})
    leases = [describe_lease(rig, "valid"), describe_lease(rig, "invalid", **invalid)]
    with pytest.raises(InvalidArgument):
        await rig.ask("update", "sys/leases/import", {"leases": leases})
    with pytest.raises(NotFound):
        await rig.ask("list", "sys/leases/lookup/ssh")


@pytest.mark.parametrize("schedule", [{"rotation_period": "24h"}, {"rotation_schedule": "0 * * * *"}])
async def test_a_static_role_whose_schedule_was_restarted_keeps_its_next_rotation(schedule: dict[str, str]) -> None:
    rig = await start_import(DatabaseEngine())
    rig.time += 600 - rig.time % 3600
    times = {"last_rotation": format_time(rig, -30 * 86_400), "next_rotation": format_time(rig, 3000)}
    role = {"db_name": "main", "username": "app", "password": "current", **schedule, **times}
    with pytest.raises(FailedPrecondition, match="connection"):
        await rig.ask("update", "database/import/static-roles/app", role)
    await rig.ask("update", "database/import/config/main", CONNECTION)
    await rig.ask("update", "database/import/static-roles/app", role)
    credentials = await rig.ask("read", "database/static-creds/app")
    assert (credentials["password"], credentials["ttl"]) == ("current", 3000)


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ({}, "pending"),
        ({"last_vault_rotation": "2026-01-01T00:00:00Z"}, None),
        ({"last_vault_rotation": "0001-01-01T00:00:00Z"}, None),
        ({"role_name": "other"}, None),
        ({"username": "other"}, None),
    ],
)
def test_a_logged_password_is_pending_only_if_no_rotation_followed(entry: dict[str, str], expected: str | None) -> None:
    account = {"username": "app", "last_vault_rotation": "2026-02-01T00:00:00Z"}
    log = [{**account, "role_name": "app", "new_password": "pending", **entry}]
    assert convert_static_account("app", Fields(account), log).finish().get("next_password") == expected
