"""The accounts that may remain at a connection's previous server are listed until an operator dismisses them."""

import pytest
from support.node.core_node import run_due_work
from support.node.engines import database_node, mounted_node, restart_node
from support.samples.database import FakeDriver
from support.samples.kubernetes import FakeCluster
from support.samples.ldap import CREATION, DELETION, FakeDirectory
from support.samples.rabbitmq import FakeBroker

from holdfast.core.leases import repointing
from holdfast.engines.database.driver import name_servers
from holdfast.engines.database.drivers import Connections
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.rabbitmq import RabbitmqEngine


async def list_left(node):
    await run_due_work(node.jobs.housekeeper)
    items = (await node.ask("read", "sys/leases/obligations"))["items"]
    return [item for item in items if item["state"] == "left_in_place"]


@pytest.mark.parametrize("verify", [False, True])
async def test_exactly_the_earlier_leases_are_listed_until_dismissed(monkeypatch, verify):
    monkeypatch.setattr(repointing, "PAGE", 2)
    config = {"plugin_name": "fake", "connection_url": "fake://u:s3cret@old/shop", "allowed_roles": "*"}
    config["verify_connection"] = verify
    node = await database_node(Connections({"fake": FakeDriver()}), db=config, other=config)
    for name in ("db", "other"):
        role = {"db_name": name, "creation_statements": "make {{name}} {{password}}"}
        await node.ask("update", f"database/roles/{name}", role)
    await node.ask("read", "database/creds/other")

    async def point(url):
        return (await node.respond("update", "database/config/db", {"connection_url": url})).warnings

    assert not await point("fake://u:s3cret@first/shop")
    earlier = [await node.respond("read", "database/creds/db") for _ in range(5)]
    assert not await point("fake://v:s3cret@first/shop?sslmode=require")
    assert "sys/leases/obligations" in (await point("fake://second/shop"))[0]
    await node.ask("read", "database/creds/db")
    node = restart_node(node)

    items = await list_left(node)
    assert sorted(item["object"] for item in items) == sorted(
        f"the account {one.data['username']} of the lease {one.lease_id}, issued before its connection left first"
        for one in earlier
    )
    await node.ask("update", "sys/leases/revoke-prefix/database", {"sync": True})
    assert await list_left(node) == items
    for item in items:
        await node.ask("delete", f"sys/leases/obligations/{item['id']}")
    assert await list_left(node) == []


_LDAP = {
    "config": {"url": "ldaps://first.test", "binddn": "cn=admin", "bindpass": "p", "userdn": "dc=test"},
    "role/r": {"creation_ldif": CREATION, "deletion_ldif": DELETION},
    "library/l": {"service_account_names": "app"},
}
_KUBERNETES = {
    "config": {"kubernetes_host": "https://first.test", "service_account_jwt": "token"},
    "roles/r": {"allowed_kubernetes_namespaces": "shop", "kubernetes_role_name": "reader"},
}
_RABBITMQ = {
    "config/connection": {
        "connection_uri": "https://admin:s3cret@first.test",
        "username": "admin",
        "password": "p",
        "verify_connection": "false",
    },
    "roles/r": {"tags": "management"},
}


@pytest.mark.parametrize(
    ("engine", "server", "writes", "operation", "path", "field"),
    [
        (LdapEngine, FakeDirectory, _LDAP, "read", "creds/r", "username"),
        (LdapEngine, FakeDirectory, _LDAP, "update", "library/l/check-out", "service_account_name"),
        (KubernetesEngine, FakeCluster, _KUBERNETES, "update", "creds/r", "service_account_name"),
        (RabbitmqEngine, FakeBroker, _RABBITMQ, "read", "creds/r", "username"),
    ],
)
async def test_other_engines_list_their_accounts(engine, server, writes, operation, path, field):
    node = await mounted_node(engine(server()), writes)
    account = (await node.ask(operation, f"{engine.type}/{path}"))[field]
    route, config = next(iter(writes.items()))
    moved = {name: value.replace("first", "second") for name, value in config.items()}
    assert (await node.respond("update", f"{engine.type}/{route}", moved)).warnings
    (item,) = await list_left(node)
    assert account in item["object"]
    assert "first.test" in item["object"]
    assert "s3cret" not in item["object"]


@pytest.mark.parametrize(
    ("url", "servers"),
    [
        ("postgresql://ada:s3:c@ret@a:1,b:2/x?sslmode=require", "a:1,b:2"),
        ("postgresql://db/x?user=ada@corp&password=s3@cret", "db"),
        ("postgresql://ada@corp:s3c/ret@db/x", "db"),
        ("postgresql:///x?host=db&port=1", "host=db port=1"),
        ("port=1 host=db password='s3 host=cret'", "host=db port=1"),
        ("ada:s3c/r?et@tcp(db:3306)/?tls=true", "tcp(db:3306)"),
        ("mongodb+srv://{{username}}:{{password}}@db/admin", "db"),
        ("mongodb://ada:s3cret@db:1/?ssl=true&appName=@shop@", "db:1"),
        ("mongodb://db/?tlsCertificateKeyFilePassword=s3@cret", "db"),
        ("ada:s3cret@unix(/run/first.sock)/shop", "unix(/run/first.sock)"),
        ("cache:6379", "cache:6379"),
    ],
)
def test_servers_are_named_without_credentials(url, servers):
    assert name_servers(url) == servers
