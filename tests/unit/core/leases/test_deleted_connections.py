"""A deleted connection is retained for its leases' revocation: for that alone, and no longer."""

from collections.abc import Mapping
from typing import Any

import pytest
from support.node.core_node import CoreNode, run_due_work
from support.node.engines import database_node, mounted_node
from support.node.leases import count_lease_records
from support.samples.database import FakeDriver
from support.samples.kubernetes import FakeCluster
from support.samples.ldap import CREATION, DELETION, FakeDirectory

from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.database.driver import Revocation, Target
from holdfast.engines.database.drivers import Connections
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.ldap import LdapEngine
from holdfast.proto.errors import HoldfastError, InvalidArgument, NotFound


class RecordingDriver(FakeDriver):
    def __init__(self) -> None:
        super().__init__()
        self.dropped: dict[str, tuple[str, str]] = {}
        """The URL and the password with which each user was dropped."""

    async def drop(
        self, target: Target, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        self.dropped |= dict.fromkeys(users, (target.url, target.passwords[0]))
        return await super().drop(target, users, until)


async def connect_and_issue(
    node: CoreNode, url: str, password: str = "first", name: str = "db", at: str = "database"
) -> str:
    config = {"plugin_name": "fake", "connection_url": url, "password": password, "allowed_roles": "*"}
    await node.ask("update", f"{at}/config/{name}", config)
    role = {"db_name": name, "creation_statements": "make {{name}} {{password}}"}
    await node.ask("update", f"{at}/roles/{name}", role)
    return str((await node.ask("read", f"{at}/creds/{name}"))["username"])


async def retained(node: CoreNode) -> list[str]:
    await run_due_work(node.jobs.housekeeper)
    findings = (await node.ask("read", "sys/diagnostics"))["findings"]
    return [finding["path"] for finding in findings if "deleted connection" in finding["problem"]]


async def test_teardown_in_terraforms_order_drops_the_user() -> None:
    driver = RecordingDriver()
    node = await database_node(Connections({"fake": driver}))
    user = await connect_and_issue(node, "fake://a")
    for path in ("database/roles/db", "database/config/db", "sys/mounts/database"):
        assert user in driver.users
        await node.ask("delete", path)
    assert user not in driver.users


@pytest.mark.parametrize("local", [False, True])
async def test_connection_is_retained_only_for_the_revocation_of_its_own_leases(local: bool) -> None:
    node = await database_node(Connections({"fake": FakeDriver()}))
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/mounts/sql", {"type": "database", "local": local})
    await connect_and_issue(node, "fake://a", at="team/sql")
    await connect_and_issue(node, "fake://a", name="other", at="team/sql")
    [ref] = (await node.ask("list", "team/sys/leases/lookup/sql/creds/db"))["keys"]
    await node.ask("delete", "team/sql/config/db")
    with pytest.raises(NotFound):
        await node.ask("read", "team/sql/config/db")
    with pytest.raises(InvalidArgument, match="does not exist"):
        await node.ask("read", "team/sql/creds/db")
    await connect_and_issue(node, "fake://b", at="team/sql")
    assert await retained(node) == ["team/sql/config/db"]
    await node.ask("update", f"team/sys/leases/revoke/sql/creds/db/{ref}", {"sync": True})
    assert await retained(node) == []


async def test_each_user_is_dropped_from_its_own_server_with_the_newest_password() -> None:
    driver = RecordingDriver()
    node = await database_node(Connections({"fake": driver}))
    users = []
    for url, password in (("fake://a", "first"), ("fake://b", "second"), ("fake://a", "third")):
        await node.ask("delete", "database/config/db")
        users.append(await connect_and_issue(node, url, password))
    await node.ask("update", "sys/leases/revoke-prefix/database", {"sync": True})
    expected = [("fake://a", "third"), ("fake://b", "second"), ("fake://a", "third")]
    assert [driver.dropped[user] for user in users] == expected


@pytest.mark.parametrize(
    ("operation", "path"),
    [("read", "ldap/creds/r"), ("update", "ldap/library/l/check-out"), ("update", "kubernetes/creds/r")],
)
async def test_other_engines_revoke_after_their_configuration_is_deleted(operation: str, path: str) -> None:
    mount = path.partition("/")[0]
    writes: dict[str, Any]
    if mount == "ldap":
        writes = {
            "config": {"url": "ldaps://directory.test", "binddn": "cn=admin", "bindpass": "first", "userdn": "dc=test"},
            "role/r": {"creation_ldif": CREATION, "deletion_ldif": DELETION},
            "library/l": {"service_account_names": "app"},
        }
        node = await mounted_node(LdapEngine(FakeDirectory()), writes)
    else:
        writes = {
            "config": {"kubernetes_host": "https://cluster.test", "service_account_jwt": "token"},
            "roles/r": {"allowed_kubernetes_namespaces": "shop", "kubernetes_role_name": "reader"},
        }
        node = await mounted_node(KubernetesEngine(FakeCluster()), writes)
    await node.ask(operation, path)
    await node.ask("delete", f"{mount}/config")
    assert await retained(node)
    await node.ask("update", f"sys/leases/revoke-prefix/{mount}", {"sync": True})
    assert await count_lease_records(node) == 0
    assert not await retained(node)
