"""Each kind of scheduled work is listed when it fails or does not run, and each mount's CA before it expires."""

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest
from support.inputs.client_certificates import Authority
from support.network.faulty_peers import faulty_peer
from support.node.attention import attention_items, attention_paths, edit_mount
from support.node.core_node import CoreNode
from support.node.engines import database_node, mounted_node, rotation_node

from holdfast.core.plugin import records
from holdfast.core.plugin.helpers.due_index import due_at
from holdfast.engines.aws import AwsEngine
from holdfast.engines.database.records import Config
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.gcp.obligations import schedule_deletion
from holdfast.engines.gcp.records import PendingDeletion
from holdfast.engines.transit import TransitEngine, store
from holdfast.server import plugins

HOUR_S = 3600
DAY_S = 86_400
DIRECTORY = {"binddn": "cn=a", "bindpass": "s", "url": "ldaps://127.0.0.1"}


def database(port: int) -> dict[str, Any]:
    return {
        "plugin_name": "postgresql-database-plugin",
        "connection_url": f"postgresql://127.0.0.1:{port}/db?sslmode=verify-full",
        "username": "admin",
        "password": "current",
        "allowed_roles": "*",
        "verify_connection": False,
    }


async def errors(node: CoreNode) -> dict[str, str]:
    return {item["path"]: item["last_error"] for item in await attention_items(node)}


async def test_kv_rotation_that_missed_its_window_is_listed_until_the_next() -> None:
    node = await rotation_node()
    await node.ask("update", "secret/data/app", {"data": {"password": "first"}})
    schedule = {"schedule": "cron(0 9 * * ? *)", "window_hours": 1, "immediately": False}  # it is 08:00
    await node.ask("update", "secret/rotation/app", schedule)
    assert await errors(node) == {}
    await node.jobs.run_periodic(3 * HOUR_S)
    assert await errors(node) == {"secret/metadata/app": ""}
    await node.jobs.run_periodic(22 * HOUR_S + 60)
    assert await errors(node) == {}


async def test_failing_kv_rotation_is_listed_until_it_is_cancelled() -> None:
    node = await rotation_node()
    await node.ask("update", "secret/data/app", {"data": {"password": "first"}})
    await node.ask("update", "secret/rotation/app")
    await node.ask("delete", "secret/data/app")
    await node.jobs.run_periodic(20)
    assert "no current value" in (await errors(node))["secret/metadata/app"]
    await node.ask("delete", "secret/rotation/app")
    assert await errors(node) == {}


@pytest.mark.parametrize(
    ("path", "data"), [("data", {"text": "by hand"}), ("rotation", {"after_days": 30, "immediately": False})]
)
async def test_postponed_kv_rotation_is_no_longer_listed(path: str, data: dict[str, Any]) -> None:
    node = await rotation_node()
    await node.ask("update", "secret/data/app", {"text": "first"})
    await node.ask("update", "secret/rotation/app", {"after_days": 1, "immediately": False})
    await node.ask("update", "secret/data/app", {"text": "left", "stages": ["AWSPENDING"], "version_id": "a" * 32})
    await node.jobs.run_periodic(DAY_S + 20)
    assert "not finished" in (await errors(node))["secret/metadata/app"]
    await node.ask("update", "secret/stages/app", {"stage": "AWSPENDING", "remove_from": "a" * 32})
    await node.ask("update", f"secret/{path}/app", data)
    await node.jobs.run_periodic(60)
    assert await errors(node) == {}


async def test_transit_key_is_listed_with_its_error_until_it_rotates(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await mounted_node(TransitEngine(), {"keys/a": {"auto_rotate_period": "1h"}})
    with monkeypatch.context() as patch:
        patch.setattr(store, "KEY_BYTES_MAX", 10)
        await node.jobs.run_periodic(HOUR_S)
    assert "trim" in (await errors(node))["transit/keys/a"]
    await node.jobs.run_periodic(HOUR_S)
    assert await errors(node) == {}


async def test_static_role_and_root_rotation_are_listed_with_their_errors() -> None:
    with faulty_peer("refuses") as port:
        node = await database_node(db=database(port))
        role = {"db_name": "db", "username": "app", "rotation_period": "1h", "skip_import_rotation": True}
        await node.ask("update", "database/static-roles/app", role)
        assert await errors(node) == {}
        async with edit_mount(node, "database/") as view:  # as a leader that crashed in rotate-root leaves it
            config = await records.find(view, "config/db", Config)
            records.save(view, "config/db", msgspec.structs.replace(config, next_password="pending"))
            view.put(due_at(node.time, "config", "db"), b"")
        node.jobs.advance(2 * HOUR_S)
        assert await errors(node) == {"database/static-roles/app": "", "database/config/db": ""}
        await node.jobs.run_periodic()
    assert [bool(error) for error in (await errors(node)).values()] == [True, True]


async def test_failing_cleanup_of_an_aws_user_is_listed() -> None:
    with faulty_peer("refuses") as port:
        endpoints = dict.fromkeys(("iam_endpoint", "sts_endpoint"), f"http://127.0.0.1:{port}")
        root = {"access_key": "AKIA" + "A" * 16, "secret_key": "s", "max_retries": 0, **endpoints}
        node = await mounted_node(AwsEngine(), {"config/root": root})
        async with edit_mount(node, "aws/") as view:
            view.put(due_at(node.time, "users", "amy"), b"")
        assert await errors(node) == {}
        await node.jobs.run_periodic(20)
    (item,) = await attention_items(node)
    assert (item["reason"], item["detail"], bool(item["last_error"])) == ("not_revoked", "amy", True)


async def test_failing_cleanup_of_a_google_account_is_listed() -> None:
    with faulty_peer("refuses") as port:
        node = await mounted_node(GcpEngine(), {"config": {"endpoint": f"http://127.0.0.1:{port}"}})
        async with edit_mount(node, "gcp/") as view:
            await schedule_deletion(view, "a", PendingDeletion(email="amy@shop.test", whole=True), node.time)
        assert await errors(node) == {}
        await node.jobs.run_periodic(20)
    (item,) = await attention_items(node)
    assert (item["reason"], item["detail"], bool(item["last_error"])) == ("not_revoked", "amy@shop.test", True)


KUBERNETES = {"kubernetes_host": "https://127.0.0.1", "disable_local_ca_jwt": True}
RABBITMQ = {"connection_uri": "https://127.0.0.1", "username": "a", "password": "s", "verify_connection": False}


@pytest.mark.parametrize(
    ("mount", "path", "field", "settings"),
    [
        ("database", "config/db", "tls_ca", database(1)),
        ("ldap", "config", "certificate", DIRECTORY),
        ("kubernetes", "config", "kubernetes_ca_cert", {**KUBERNETES, "service_account_jwt": "a"}),
        ("rabbitmq", "config/connection", "certificate", RABBITMQ),
        ("auth/kubernetes", "config", "kubernetes_ca_cert", KUBERNETES),
        ("auth/ldap", "config", "certificate", {**DIRECTORY, "userdn": "dc=a"}),
        ("auth/kerberos", "config/ldap", "certificate", {**DIRECTORY, "userdn": "dc=a"}),
        ("auth/azure", "config", "jwks_ca_pem", {"tenant_id": "a", "resource": "b", "jwks_url": "https://127.0.0.1"}),
    ],
)
async def test_trusted_ca_is_listed_until_it_has_a_successor(
    mount: str, path: str, field: str, settings: dict[str, Any]
) -> None:
    loaded = plugins.load(())
    engines, methods = (list(plugins.served(loaded, kind).values()) for kind in ("secret", "auth"))
    node = await CoreNode(engines=engines, methods=methods).bootstrap()
    await node.ask("update", f"sys/{mount}" if "/" in mount else f"sys/mounts/{mount}", {"type": mount.split("/")[-1]})
    old, new = (Authority(now=datetime.fromtimestamp(node.time - days * DAY_S, UTC)).pem for days in (3640, 0))
    for bundle, listed in ((old, [f"{mount}/{path}"]), (new + old, [])):
        await node.ask("update", f"{mount}/{path}", {**settings, field: bundle})
        assert await attention_paths(node) == listed
