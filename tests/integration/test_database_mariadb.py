"""The database engine with a real MariaDB."""

from collections.abc import Iterator

import pymysql
import pytest
from support.database_rig import DatabaseRig
from support.mariadb import ADMIN, CREATION, PASSWORD, MariaDb, mariadb
from support.rotation_rig import RotationRig

from holdfast.core.leases.times import SLOT_S
from holdfast.core.plugin.acting import LATE_S
from holdfast.engines.database.drivers import Connections
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, NotFound, Unavailable

ROLE = {"db_name": "postgresql", "creation_statements": CREATION, "default_ttl": "1h", "max_ttl": "24h"}


@pytest.fixture(scope="module")
def server() -> Iterator[MariaDb]:
    with mariadb() as server:
        yield server


async def started(server: MariaDb) -> DatabaseRig:
    rig = await DatabaseRig().start(postgresql=server.config)
    await rig.ask("update", "database/roles/readonly", ROLE)
    return rig


async def test_a_user_is_made_used_renewed_revoked_and_gone(server: MariaDb) -> None:
    rig = await started(server)
    given = await rig.whole("read", "database/creds/readonly")
    name, password = given.data["username"], given.data["password"]
    assert len(name) <= 32
    assert server.sql("SELECT name FROM shop.things", user=name, password=password) == (("one",),)
    with pytest.raises(pymysql.OperationalError):
        server.sql("DELETE FROM shop.things", user=name, password=password)
    await rig.ask("update", "sys/leases/renew", {"lease_id": given.lease_id, "increment": "2h"})
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.keep()
    assert not server.users()
    assert await rig.lease_records() == 0


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"password": "wrong-s3cr3t"}, "rejected the username or password"),
        ({"connection_url": "{{username}}:{{password}}@tcp(127.0.0.1:1)/"}, "cannot be reached"),
        ({"connection_url": "mysql://s3cr3t"}, "not a valid MySQL DSN"),
        (
            {"connection_url": "{{username}}:{{password}}@tcp(127.0.0.1:1)/?allowAllFiles=true"},
            "supports only the option tls",
        ),
    ],
)
async def test_a_wrong_connection_is_refused_with_its_reason(
    server: MariaDb, change: dict[str, str], message: str
) -> None:
    rig = await started(server)
    with pytest.raises((InvalidArgument, FailedPrecondition, Unavailable), match=message) as refused:
        await rig.ask("update", "database/config/postgresql", change)
    assert "s3cr3t" not in repr(refused.value)


async def test_a_user_of_certain_hosts_is_dropped(server: MariaDb) -> None:
    rig = await started(server)
    hosts = "".join(
        f"CREATE USER '{{{{name}}}}'@'{host}' IDENTIFIED BY '{{{{password}}}}';" for host in ("10.%", "::1")
    )
    await rig.ask("update", "database/roles/bound", {**ROLE, "creation_statements": hosts})
    given = await rig.whole("read", "database/creds/bound")
    assert server.users()
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.keep()
    assert not server.users()


async def test_a_user_that_was_made_halfway_is_dropped(server: MariaDb) -> None:
    """Each statement takes effect at once there."""
    rig = await started(server)
    torn = CREATION + "GRANT {{password}} TO nobody;"
    await rig.ask("update", "database/roles/torn", {**ROLE, "creation_statements": torn})
    with pytest.raises(FailedPrecondition, match="rejected a statement"):
        await rig.ask("read", "database/creds/torn")
    assert server.users()
    await rig.keep()
    assert not server.users()
    rig.advance(LATE_S + SLOT_S)
    await rig.keep()
    assert await rig.lease_records() == 0


async def test_a_user_whose_making_was_not_answered_is_dropped(server: MariaDb) -> None:
    rig = await started(server)
    server.sql(
        "CREATE PROCEDURE shop.make(name text) BEGIN EXECUTE IMMEDIATE CONCAT('CREATE USER ', QUOTE(name));"
        " KILL CONNECTION_ID(); DO SLEEP(1); END"
    )
    await rig.ask("update", "database/roles/silent", {**ROLE, "creation_statements": "CALL shop.make('{{name}}')"})
    with pytest.raises(HoldfastError):
        await rig.ask("read", "database/creds/silent")
    assert server.users()
    await rig.keep()
    assert not server.users()


async def test_a_static_role_of_nobody_is_refused_and_not_kept(server: MariaDb) -> None:
    rig = await started(server)
    role = {"db_name": "postgresql", "username": "nobody-here", "rotation_period": "1h"}
    with pytest.raises(FailedPrecondition, match="rejected a statement"):
        await rig.ask("update", "database/static-roles/nobody", role)
    with pytest.raises(NotFound):
        await rig.ask("read", "database/static-roles/nobody")


async def test_passwords_are_rotated(server: MariaDb) -> None:
    rig = await started(server)
    server.sql("CREATE USER 'app'@'%' IDENTIFIED BY 'first'")
    server.sql("CREATE USER 'root2'@'%' IDENTIFIED BY 'first'")
    server.sql("GRANT ALL ON *.* TO 'root2'@'%' WITH GRANT OPTION")
    role = {"db_name": "postgresql", "username": "app", "rotation_period": "1h"}
    await rig.ask("update", "database/static-roles/app", role)
    found = await rig.ask("read", "database/static-creds/app")
    assert server.sql("SELECT 1", user="app", password=found["password"]) == ((1,),)
    await rig.ask("update", "database/config/postgresql", {"username": "root2", "password": "first"})
    await rig.ask("update", "database/rotate-root/postgresql")
    with pytest.raises(pymysql.OperationalError):
        server.sql("SELECT 1", user="root2", password="first")
    await rig.ask("update", "database/reset/postgresql")


async def test_tls_is_verified_unless_it_is_not_to_be(server: MariaDb) -> None:
    rig = await started(server)
    url = server.config["connection_url"]
    with pytest.raises(Unavailable, match="cannot be reached"):
        await rig.ask("update", "database/config/postgresql", {"connection_url": f"{url}?tls=true"})
    await rig.ask("update", "database/config/postgresql", {"connection_url": f"{url}?tls=skip-verify"})
    server.sql(f"ALTER USER '{ADMIN}'@'%' REQUIRE SSL")
    try:
        await rig.ask("update", "database/reset/postgresql")
        with pytest.raises(FailedPrecondition, match="rejected the username"):
            await rig.ask("update", "database/config/postgresql", {"connection_url": f"{url}?tls=false"})
    finally:
        server.sql(f"ALTER USER '{ADMIN}'@'%' REQUIRE NONE", tls=True)


async def test_a_secrets_user_changes_its_own_password(server: MariaDb) -> None:
    rig = RotationRig(Connections())
    await rig.start(type="mariadb", hosts=["127.0.0.1"])
    server.sql("CREATE USER 'own'@'%' IDENTIFIED BY 'old'")
    where = {"host": "127.0.0.1", "port": server.port}
    await rig.ask("update", "data/app", {"data": {"username": "own", "password": "old", **where}})
    await rig.ask("update", "rotation/app")
    await rig.passes()
    assert not (await rig.ask("read", "rotation/app"))["problem"]
    assert server.sql("SELECT 1", user="own", password=(await rig.value())["password"])
    with pytest.raises(pymysql.OperationalError):
        server.sql("SELECT 1", user="own", password="old")


async def test_the_second_of_a_secrets_users_may_what_the_first_may(server: MariaDb) -> None:
    rig = RotationRig(Connections())
    await rig.start(type="mariadb", hosts=["127.0.0.1"], admin="admin")
    server.sql("CREATE USER 'turns'@'%' IDENTIFIED BY 'old'")
    server.sql("GRANT SELECT ON shop.* TO 'turns'@'%'")
    where = {"host": "127.0.0.1", "port": server.port, "dbname": "shop"}
    await rig.ask("update", "data/admin", {"data": {"username": ADMIN, "password": PASSWORD, **where}})
    await rig.ask("update", "data/app", {"data": {"username": "turns", "password": "old", **where}})
    for name in ("turns_clone", "turns"):
        before = await rig.value()
        await rig.ask("update", "rotation/app")
        await rig.passes(LATE_S + 10)
        after = await rig.value()
        assert after["username"] == name, await rig.ask("read", "rotation/app")
        for value in (before, after):
            given = {"user": value["username"], "password": value["password"]}
            assert server.sql("SELECT name FROM shop.things", **given) == (("one",),)


async def test_the_password_of_another_account_of_the_same_name_does_not_rotate_a_user(server: MariaDb) -> None:
    rig = RotationRig(Connections())
    await rig.start(type="mariadb", hosts=["127.0.0.1"], admin="admin")
    server.sql("CREATE USER 'twice'@'%' IDENTIFIED BY 'strong'")
    server.sql("GRANT SELECT ON shop.* TO 'twice'@'%'")
    server.sql("CREATE USER 'twice'@'127.0.0.1' IDENTIFIED BY 'weak'")
    assert server.sql("SELECT 1", user="twice", password="weak")
    location = {"host": "127.0.0.1", "port": server.port}
    await rig.ask("update", "data/admin", {"data": {"username": ADMIN, "password": PASSWORD, **location}})
    await rig.ask("update", "data/app", {"data": {"username": "twice", "password": "weak", **location}})
    await rig.ask("update", "rotation/app")
    await rig.passes(LATE_S + 10)
    assert (await rig.ask("read", "rotation/app"))["problem"]
    assert not server.sql("SELECT 1 FROM mysql.user WHERE user = 'twice_clone'")
