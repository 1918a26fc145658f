"""A binary database plugin in a namespace that may not use the node's cloud identity."""

import pytest
from support.node.cloud_identity import cloud_identity_for
from support.node.core_node import CoreNode
from support.sample_plugins import binary as plugins

from holdfast.core.plugin_host import catalog
from holdfast.core.plugin_host.plugin_host import PluginHost, Settings
from holdfast.engines.database.drivers import Connections
from holdfast.engines.database.engine import DatabaseEngine
from holdfast.proto.errors import FailedPrecondition, HoldfastError


def create_host(directory):
    name = plugins.DATABASE
    entry = catalog.Entry("database", name, name, plugins.install(directory, name))
    records = {catalog.record_path(entry.kind, name): catalog.encode(entry)}
    return PluginHost(Settings(directory=directory, user=None), read=records.get, check=lambda: 1)


async def test_plugin_of_an_unlisted_namespace_only_revokes(tmp_path):
    host, name = create_host(tmp_path / "plugins"), plugins.DATABASE
    node = CoreNode(engines=[DatabaseEngine(Connections(host=host))])
    database = plugins.FileDatabase(tmp_path / "users")
    connection = {"plugin_name": name, "allowed_roles": "*", **database.details}
    try:
        await node.bootstrap()
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", "team/sys/mounts/db", {"type": "database"})
        with cloud_identity_for("team"):
            await node.ask("update", "team/db/config/c", connection)
            await node.ask("update", "team/db/roles/r", {"db_name": "c"})
            static = {"db_name": "c", "username": "static", "rotation_period": "1h"}
            await node.ask("update", "team/db/static-roles/s", static)
            lease = {"lease_id": (await node.respond("read", "team/db/creds/r")).lease_id}
        for operation, path, data in (
            ("update", "db/config/other", connection),
            ("read", "db/creds/r", {}),
            ("update", "db/reset/c", {}),
            ("update", f"db/reload/{name}", {}),
            ("update", "db/rotate-root/c", {}),
            ("update", "db/rotate-role/s", {}),
            ("update", "sys/leases/renew", lease),
        ):
            with pytest.raises(FailedPrecondition, match="cloud_identity_namespaces"):
                await node.ask(operation, f"team/{path}", data)
        assert database.dynamic_users
        await node.ask("update", "team/sys/leases/revoke", {**lease, "sync": True})
        assert not database.dynamic_users
    finally:
        await host.stop()


async def test_a_pending_root_rotation_waits_until_the_namespace_is_listed(tmp_path):
    host, database = create_host(tmp_path / "plugins"), plugins.FileDatabase(tmp_path / "users")
    engine = DatabaseEngine(Connections(host=host))
    node = CoreNode(engines=[engine])

    async def run_due_work():
        node.time += 3600
        work = node.periodic_work(engine)
        while await work.step():
            pass

    try:
        await node.bootstrap()
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", "team/sys/mounts/db", {"type": "database"})
        with cloud_identity_for("team"):
            await node.ask("update", "team/db/config/c", {"plugin_name": plugins.DATABASE, **database.details})
            with database.failing("update"), pytest.raises(HoldfastError):
                await node.ask("update", "team/db/rotate-root/c")
        await run_due_work()
        assert database.users["admin"]["password"] == database.ROOT_PASSWORD
        with cloud_identity_for("team"):
            await run_due_work()
        assert database.users["admin"]["password"] != database.ROOT_PASSWORD
    finally:
        await host.stop()


async def test_an_import_keeps_the_static_passwords_of_an_unlisted_namespace(tmp_path):
    node = CoreNode(engines=[DatabaseEngine(Connections(host=create_host(tmp_path / "plugins")))])
    await node.bootstrap()
    await node.ask("delete", "sys/mounts/secret")
    await node.ask("update", "sys/import/begin", {"digest": "a" * 64})
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/mounts/db", {"type": "database"})
    connection = {"plugin_name": plugins.DATABASE, "allowed_roles": "*", "details": {"file": "users"}}
    await node.ask("update", "team/db/import/config/c", connection)
    role = {"db_name": "c", "username": "static", "rotation_period": "1h", "password": "kept"}
    await node.ask("update", "team/db/import/static-roles/s", role)
    assert (await node.ask("read", "team/db/static-creds/s"))["password"] == "kept"
