"""Changes to a database or RabbitMQ role apply to its existing leases and passwords."""

import asyncio
import base64
import json
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.engines import database_node, mounted_node
from support.samples.database import FakeDriver
from support.samples.rabbitmq import FakeBroker

from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.database.drivers import Connections
from holdfast.engines.database.records import Config
from holdfast.engines.database.statements import decode_statements, find_account_hosts
from holdfast.engines.rabbitmq import RabbitmqEngine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

CONFIG = {"plugin_name": "fake", "connection_url": "fake://db", "allowed_roles": "*"}
STATIC = {"db_name": "db", "username": "app", "rotation_period": "1h"}


async def database(driver: FakeDriver | None = None) -> CoreNode:
    rig = await database_node(Connections({"fake": driver or FakeDriver()}), db=CONFIG)
    role = {"db_name": "db", "creation_statements": "make {{name}} {{password}}", "default_ttl": "1h", "max_ttl": "24h"}
    await rig.ask("update", "database/roles/web", role)
    return rig


async def rabbitmq() -> CoreNode:
    return await mounted_node(
        RabbitmqEngine(FakeBroker()),
        {
            "config/connection": {"connection_uri": "https://127.0.0.1:1", "username": "engine", "password": "x"},
            "config/lease": {"ttl": "1h", "max_ttl": "24h"},
            "roles/web": {"tags": "management"},
        },
    )


async def renew(rig: CoreNode, lease_id: str, **parameters: Any) -> int:
    return (await rig.respond("update", "sys/leases/renew", {"lease_id": lease_id, **parameters})).lease_duration_s


@pytest.mark.parametrize(
    ("start", "path", "ttl"),
    [(database, "database/roles/web", "default_ttl"), (rabbitmq, "rabbitmq/config/lease", "ttl")],
)
async def test_renewal_obeys_lowered_ttls_and_a_deleted_role(start: Any, path: str, ttl: str) -> None:
    rig = await start()
    old = (await rig.respond("read", f"{rig.engines[0].type}/creds/web")).lease_id
    rig.jobs.advance(700)
    recent = (await rig.respond("read", f"{rig.engines[0].type}/creds/web")).lease_id
    assert await renew(rig, recent, increment="20h") == 20 * 3600
    await rig.ask("update", path, {ttl: "5m", "max_ttl": "10m"})
    assert await renew(rig, recent) == 300
    assert await renew(rig, recent, increment="20h") == 600
    with pytest.raises(FailedPrecondition, match="older than the maximum TTL"):
        await renew(rig, old)
    await rig.ask("delete", f"{rig.engines[0].type}/roles/web")
    with pytest.raises(FailedPrecondition, match="role no longer exists"):
        await renew(rig, recent)


async def test_a_role_that_is_no_longer_allowed_is_not_renewed() -> None:
    rig = await database()
    lease_id = (await rig.respond("read", "database/creds/web")).lease_id
    await rig.ask("update", "database/config/db", {"allowed_roles": "other"})
    with pytest.raises(FailedPrecondition, match="no longer allows its role"):
        await renew(rig, lease_id)


async def test_a_static_role_that_is_no_longer_allowed_is_not_served_or_rotated_and_is_reported() -> None:
    driver = FakeDriver()
    rig = await database(driver)
    await rig.ask("update", "database/static-roles/app", STATIC)
    password = driver.users["app"]
    await rig.ask("update", "database/config/db", {"allowed_roles": "web"})
    for operation, path in (("read", "static-creds"), ("update", "rotate-role")):
        with pytest.raises(FailedPrecondition, match="does not allow this role"):
            await rig.ask(operation, f"database/{path}/app")
    rig.jobs.advance(3700)
    await rig.jobs.run_periodic()
    assert driver.users["app"] == password
    findings = (await rig.ask("read", "sys/diagnostics"))["findings"]
    problems = {finding["path"]: finding["problem"] for finding in findings}
    assert "does not allow the role" in problems["database/static-roles/app"]
    assert "not verified" in problems["database/config/db"]
    await rig.ask("update", "database/config/db", {"allowed_roles": "*"})
    rig.jobs.advance(700)
    await rig.jobs.run_periodic()
    assert (await rig.ask("read", "database/static-creds/app"))["password"] == driver.users["app"] != password


async def test_a_connection_can_skip_the_first_rotation_of_its_static_roles() -> None:
    driver = FakeDriver()
    rig = await database(driver)
    await rig.ask("update", "database/config/db", {"skip_static_role_import_rotation": True})
    await rig.ask("update", "database/static-roles/app", STATIC)
    assert driver.users["app"] == "first"


@pytest.mark.parametrize("parameter", [{"auth_type": "gcp_iam"}, {"self_managed": True}])
async def test_unsupported_auth_types_are_rejected_over_vault_api(parameter: dict[str, Any]) -> None:
    rig = await database()
    with pytest.raises(InvalidArgument, match=next(iter(parameter))):
        await rig.ask("update", "database/config/db", parameter, vault_api=True)


async def test_blocked_statements_leave_a_connection_for_revocation(monkeypatch: pytest.MonkeyPatch) -> None:
    driver, release = FakeDriver(), asyncio.Event()
    connections = Connections({"fake": driver})
    config = Config(plugin_name="fake", connection_url="fake://db", max_open_connections=2)
    monkeypatch.setattr(driver, "run", lambda *_: release.wait())
    blocked = [asyncio.create_task(connections.run(config, (), Deadline(60))) for _ in range(3)]
    await asyncio.sleep(0)
    assert await connections.drop(config, {}, Deadline(30)) == {}
    release.set()
    await asyncio.gather(*blocked)


@pytest.mark.parametrize(
    ("plugin", "url", "verified"),
    [
        ("postgresql", "postgresql://db/x?sslmode=verify-full", True),
        ("postgresql", "postgresql://db/x?sslmode=require", False),
        ("mysql", "a:b@tcp(db)/?tls=true", True),
        ("mysql", "a:b@tcp(db)/?tls=preferred", False),
    ],
)
async def test_a_connection_that_does_not_verify_its_server_is_reported(plugin: str, url: str, verified: bool) -> None:
    config = {"plugin_name": f"{plugin}-database-plugin", "connection_url": url, "verify_connection": False}
    rig = await database_node(db=config)
    paths = [finding["path"] for finding in (await rig.ask("read", "sys/diagnostics"))["findings"]]
    assert ("database/config/db" not in paths) == verified


async def test_an_empty_json_array_selects_the_default_rotation_statement() -> None:
    driver = FakeDriver()
    rig = await database(driver)
    await rig.ask("update", "database/static-roles/app", {**STATIC, "rotation_statements": "[]"})
    assert (await rig.ask("read", "database/static-creds/app"))["password"] == driver.users["app"]


@pytest.mark.parametrize(
    ("text", "statements"),
    [
        (base64.encodebytes(json.dumps(["A" * 60, " ", "B;C"]).encode()).decode(), ["A" * 60, "B;C"]),
        ("ROLLBACK", ["ROLLBACK"]),
        ('["a\\u0000"]', ['["a\\u0000"]']),
    ],
)
def test_statements_are_decoded_only_if_the_result_is_text(text: str, statements: list[str]) -> None:
    assert decode_statements([text]) == statements


@pytest.mark.parametrize(
    ("text", "hosts"),
    [
        ("CREATE USER '{{name}}'@'10.%'; GRANT ALL ON a.* TO `{{name}}`@localhost", ["10.%", "localhost"]),
        ("create user if not exists '{{username}}' IDENTIFIED BY 'x'", ["%"]),
        ("CALL create_account('{{name}}')", []),
    ],
)
def test_account_hosts_are_found_in_creation_statements(text: str, hosts: list[str]) -> None:
    assert find_account_hosts([text]) == hosts


async def test_a_role_overrides_the_password_policy() -> None:
    rig = await database()
    policy = 'length = 9\nrule "charset" { charset = "ab" }'
    await rig.ask("update", "sys/policies/password/short", {"policy": policy})
    own = {"credential_config": {"password_policy": "short"}}
    await rig.ask("update", "database/roles/web", own)
    await rig.ask("update", "database/static-roles/app", STATIC | own)
    for path in ("creds/web", "static-creds/app"):
        assert len((await rig.ask("read", f"database/{path}"))["password"]) == 9


async def test_long_revocation_statements_outlive_their_role() -> None:
    statements, revoked = [f"revoke {index:0200}" for index in range(100)], list[str]()

    class Recording(FakeDriver):
        async def drop(self, target: Any, users: Any, until: Deadline) -> Any:
            revoked.extend(text for revocation in users.values() for text in revocation.statements)
            return dict.fromkeys(users)

    rig = await database(Recording())
    await rig.ask("update", "database/roles/web", {"revocation_statements": statements})
    lease_id = (await rig.respond("read", "database/creds/web")).lease_id
    await rig.ask("delete", "database/roles/web")
    await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})
    assert revoked == statements
