"""The database engine with real MySQL and MariaDB servers."""

import base64
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pymysql
import pytest
from structlog.testing import capture_logs
from support.node.core_node import CoreNode
from support.node.engines import database_node, read_app_secret, rotation_node
from support.node.leases import count_lease_records
from support.node.removals import remove_holder
from support.servers.mysql import ADMIN, CREATION, PASSWORD, MysqlServer, mysql_server

from holdfast.core.leases.times import SLOT_S
from holdfast.core.plugin.side_effects import LATE_S, Deadline, LoginRejected
from holdfast.engines.database.drivers import Connections
from holdfast.engines.database.records import Config
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, NotFound, Unavailable

ROLE = {"db_name": "postgresql", "creation_statements": CREATION, "default_ttl": "1h", "max_ttl": "24h"}


@pytest.fixture(scope="module")
def mariadb() -> Iterator[MysqlServer]:
    with mysql_server("mariadb") as server:
        yield server


@pytest.fixture(scope="module")
def mysql() -> Iterator[MysqlServer]:
    with mysql_server("mysql") as server:
        yield server


@pytest.fixture(params=["mariadb", pytest.param("mysql", marks=pytest.mark.exhaustive)])
def server(request: pytest.FixtureRequest) -> MysqlServer:
    server: MysqlServer = request.getfixturevalue(request.param)
    server.sql("DROP VIEW IF EXISTS shop.own; DROP USER IF EXISTS limited; DELETE FROM shop.things WHERE name <> 'one'")
    for name, host in server.sql("SELECT user, host FROM mysql.user WHERE user LIKE 'v-%'"):  # from the previous test
        server.sql(f"DROP USER '{name}'@'{host}'")
    return server


async def started(server: MysqlServer) -> CoreNode:
    rig = await database_node(postgresql=server.config)
    await rig.ask("update", "database/roles/readonly", ROLE)
    return rig


async def test_absence_at_a_read_only_server_confirms_no_revocation(server: MysqlServer) -> None:
    rig = await started(server)
    given = await rig.respond("read", "database/creds/readonly")
    revocation = {"lease_id": given.lease_id, "sync": True}
    server.sql(f"DROP USER '{given.data['username']}'; SET GLOBAL read_only = ON")
    try:
        with pytest.raises(FailedPrecondition, match="read-only server"):
            await rig.ask("update", "sys/leases/revoke", revocation)
    finally:
        server.sql("SET GLOBAL read_only = OFF")
    await rig.ask("update", "sys/leases/revoke", revocation)


async def test_dynamic_user_lifecycle(server: MysqlServer) -> None:
    rig = await started(server)
    given = await rig.respond("read", "database/creds/readonly")
    name, password = given.data["username"], given.data["password"]
    assert len(name) <= 32
    assert server.sql("SELECT name FROM shop.things", user=name, password=password) == [("one",)]
    with pytest.raises(pymysql.OperationalError):
        server.sql("DELETE FROM shop.things", user=name, password=password)
    await rig.ask("update", "sys/leases/renew", {"lease_id": given.lease_id, "increment": "2h"})
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.jobs.expire_leases()
    assert not server.users()
    assert await count_lease_records(rig) == 0


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"password": "wrong-s3cr3t"}, "rejected the username or password"),
        ({"connection_url": "{{username}}:{{password}}@tcp(127.0.0.1:1)/"}, "cannot be reached"),
        ({"connection_url": "mysql://s3cr3t"}, "not a valid MySQL DSN"),
        (
            {"connection_url": "{{username}}:{{password}}@tcp(127.0.0.1:1)/?allowAllFiles=true"},
            "unsupported option",
        ),
    ],
)
async def test_invalid_connection_config_is_rejected_with_reason(
    server: MysqlServer, change: dict[str, str], message: str
) -> None:
    rig = await started(server)
    with pytest.raises((InvalidArgument, FailedPrecondition, Unavailable), match=message) as refused:
        await rig.ask("update", "database/config/postgresql", change)
    assert "s3cr3t" not in repr(refused.value)


async def test_host_restricted_user_is_dropped(server: MysqlServer) -> None:
    rig = await started(server)
    hosts = "".join(
        f"CREATE USER '{{{{name}}}}'@'{host}' IDENTIFIED BY '{{{{password}}}}';" for host in ("10.%", "::1")
    )
    await rig.ask("update", "database/roles/bound", {**ROLE, "creation_statements": hosts})
    given = await rig.respond("read", "database/creds/bound")
    assert server.users()
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.jobs.expire_leases()
    assert not server.users()


async def test_partially_created_user_is_dropped(server: MysqlServer) -> None:
    """MySQL commits each statement immediately."""
    rig = await started(server)
    torn = CREATION + "GRANT {{password}} TO nobody;"
    await rig.ask("update", "database/roles/torn", {**ROLE, "creation_statements": torn})
    with pytest.raises(FailedPrecondition, match="rejected a statement"):
        await rig.ask("read", "database/creds/torn")
    assert server.users()
    await rig.jobs.expire_leases()
    assert not server.users()
    rig.jobs.advance(LATE_S + SLOT_S)
    await rig.jobs.expire_leases()
    assert await count_lease_records(rig) == 0


async def test_user_is_dropped_after_lost_creation_response(server: MysqlServer) -> None:
    rig = await started(server)
    server.sql(
        "CREATE PROCEDURE shop.make(name text) BEGIN SET @text = CONCAT('CREATE USER ', QUOTE(name));"
        " PREPARE creation FROM @text; EXECUTE creation; KILL CONNECTION_ID(); DO SLEEP(1); END"
    )
    await rig.ask("update", "database/roles/silent", {**ROLE, "creation_statements": "CALL shop.make('{{name}}')"})
    with pytest.raises(HoldfastError):
        await rig.ask("read", "database/creds/silent")
    assert server.users()
    await rig.jobs.expire_leases()
    assert not server.users()


async def test_static_role_for_missing_user_is_rejected(server: MysqlServer) -> None:
    rig = await started(server)
    role = {"db_name": "postgresql", "username": "nobody-here", "rotation_period": "1h"}
    with pytest.raises(FailedPrecondition, match="rejected a statement"):
        await rig.ask("update", "database/static-roles/nobody", role)
    with pytest.raises(NotFound):
        await rig.ask("read", "database/static-roles/nobody")


async def test_passwords_are_rotated(server: MysqlServer) -> None:
    rig = await started(server)
    server.sql("CREATE USER 'app'@'%' IDENTIFIED BY 'first'")
    server.sql("CREATE USER 'root2'@'%' IDENTIFIED BY 'first'")
    server.sql("GRANT ALL ON *.* TO 'root2'@'%' WITH GRANT OPTION")
    role = {"db_name": "postgresql", "username": "app", "rotation_period": "1h"}
    await rig.ask("update", "database/static-roles/app", role)
    found = await rig.ask("read", "database/static-creds/app")
    assert server.sql("SELECT 1", user="app", password=found["password"]) == [(1,)]
    await rig.ask("update", "database/config/postgresql", {"username": "root2", "password": "first"})
    await rig.ask("update", "database/rotate-root/postgresql")
    with pytest.raises(pymysql.OperationalError):
        server.sql("SELECT 1", user="root2", password="first")
    await rig.ask("update", "database/reset/postgresql")


async def test_tls_is_verified_unless_disabled(server: MysqlServer) -> None:
    rig = await started(server)
    url = server.config["connection_url"]
    with pytest.raises(FailedPrecondition, match="TLS handshake"):
        await rig.ask("update", "database/config/postgresql", {"connection_url": f"{url}?tls=true"})
    await rig.ask("update", "database/config/postgresql", {"connection_url": f"{url}?tls=skip-verify"})
    server.sql(f"ALTER USER '{ADMIN}'@'%' REQUIRE SSL")
    try:
        await rig.ask("update", "database/reset/postgresql")
        with pytest.raises(FailedPrecondition, match="rejected the username"):
            await rig.ask("update", "database/config/postgresql", {"connection_url": f"{url}?tls=false"})
    finally:
        server.sql(f"ALTER USER '{ADMIN}'@'%' REQUIRE NONE", tls=True)


async def configure(rig: CoreNode, **parameters: object) -> None:
    await rig.ask("update", "database/config/postgresql", parameters)


async def limit_administrator(rig: CoreNode, server: MysqlServer, privileges: str = "CREATE USER") -> None:
    """Connect as a user that cannot read mysql.user."""
    server.sql(
        f"CREATE USER limited IDENTIFIED BY 'pw-\u20ac'; GRANT {privileges} ON *.* TO limited;"
        " GRANT ALL ON shop.* TO limited WITH GRANT OPTION"
    )
    await configure(rig, username="limited", password="pw-\u20ac")


async def issue(rig: CoreNode, **role: object) -> tuple[str, dict[str, Any]]:
    """Return a new user's lease ID and login."""
    await rig.ask("update", "database/roles/readonly", role)
    response = await rig.respond("read", "database/creds/readonly")
    return response.lease_id, {"user": response.data["username"], "password": response.data["password"]}


async def revoke(rig: CoreNode, lease_id: str) -> None:
    await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})


async def test_tls_ca_makes_verified_tls_mandatory(server: MysqlServer) -> None:
    rig, pem = await started(server), server.certificates.read
    for option in ("", "?tls=false", "?tls=skip-verify"):
        with pytest.raises(FailedPrecondition, match="TLS handshake"):
            await configure(rig, connection_url=server.url + option, tls_ca=pem("other-ca.crt"))
    await configure(rig, tls_ca=pem("ca.crt"))
    with pytest.raises(FailedPrecondition, match="mismatch"):
        await configure(rig, tls_server_name="other.example.test")
    await configure(rig, tls_server_name="db.example.test")
    await revoke(rig, (await issue(rig))[0])
    await configure(rig, tls_ca=pem("other-ca.crt"), tls_skip_verify=True)


async def test_the_administrator_logs_in_with_a_client_certificate(server: MysqlServer) -> None:
    rig, pem = await started(server), server.certificates.read
    await limit_administrator(rig, server)
    server.sql("ALTER USER limited REQUIRE X509")
    with pytest.raises(FailedPrecondition, match="rejected the username"):
        await configure(rig, tls_ca=pem("ca.crt"))
    with pytest.raises(InvalidArgument, match="client certificate cannot be loaded"):
        await configure(rig, tls_certificate_key=pem("client.crt", "server.key"))
    await configure(rig, tls_ca=pem("ca.crt"), tls_certificate_key=pem("client.crt", "client.key"))
    assert "PRIVATE KEY" not in repr(await rig.ask("read", "database/config/postgresql"))


async def test_the_url_accepts_vaults_options_and_sets_session_variables(server: MysqlServer) -> None:
    rig = await started(server)
    await configure(rig, connection_url=f"{server.url}?charset=utf8mb4&timeout=5s&time_zone=%27%2B03:00%27")
    await issue(rig, creation_statements="INSERT INTO shop.things VALUES (@@time_zone)")
    assert server.sql("SELECT 1 FROM shop.things WHERE name = '+03:00'")
    with pytest.raises(InvalidArgument, match="unsupported option"):
        await configure(rig, connection_url=f"{server.url}?ssl_mode=VERIFY_CA")


@pytest.mark.parametrize("variant", ["legacy", "rds", "aurora"])
async def test_the_plugin_variants_generate_names_of_16_characters(server: MysqlServer, variant: str) -> None:
    rig = await started(server)
    await configure(rig, plugin_name=f"mysql-{variant}-database-plugin")
    assert len((await issue(rig))[1]["user"]) == 16


async def test_revocation_ends_open_sessions_and_their_locks(server: MysqlServer) -> None:
    rig = await started(server)
    lease_id, login = await issue(rig, creation_statements=CREATION + "GRANT SELECT, LOCK TABLES ON *.* TO '{{name}}'")
    with closing(server.connect(**login)) as session, session.cursor() as cursor:
        cursor.execute("SET PASSWORD = 'own'" if server.product == "mysql" else "SET PASSWORD = PASSWORD('own')")
        cursor.execute("LOCK TABLES mysql.db READ")
        with capture_logs() as logs:
            await revoke(rig, lease_id)
        assert "database_sessions_not_terminated" not in [line["event"] for line in logs]
        with pytest.raises(pymysql.OperationalError):
            cursor.execute("SELECT 1")
    assert not server.users()


async def test_a_user_is_locked_out_although_its_revocation_statements_fail(server: MysqlServer) -> None:
    rig = await started(server)
    for statements in ("DROP nonsense", "DROP USER '{{name}}'@'wrong-host'"):
        lease_id, login = await issue(rig, revocation_statements=statements)
        with pytest.raises(FailedPrecondition, match="failed to revoke"):
            await revoke(rig, lease_id)
        with pytest.raises(pymysql.OperationalError, match="locked"):
            server.connect(**login)


async def test_the_definer_of_a_view_cannot_log_in_after_revocation(server: MysqlServer) -> None:
    """MySQL does not drop such a user, and MariaDB does."""
    rig = await started(server)
    await limit_administrator(rig, server)
    _, login = await issue(rig, creation_statements=CREATION + "GRANT CREATE VIEW ON shop.* TO '{{name}}'")
    server.sql("CREATE VIEW shop.own AS SELECT 1", **login)
    await rig.ask("update", "sys/leases/revoke-prefix/database", {"sync": False})
    await rig.jobs.expire_leases()
    with pytest.raises(pymysql.OperationalError):
        server.connect(**login)


async def test_users_are_dropped_without_access_to_the_account_table(server: MysqlServer) -> None:
    rig = await started(server)
    await limit_administrator(rig, server)
    lease_id, _ = await issue(rig, creation_statements=CREATION + "CREATE USER '{{name}}'@'10.%'")
    await rig.ask("delete", "database/roles/readonly")
    await revoke(rig, lease_id)
    assert not server.users()


async def test_sessions_end_although_the_administrator_cannot_see_them(server: MysqlServer) -> None:
    rig = await started(server)
    await limit_administrator(rig, server)
    lease_id, login = await issue(rig, revocation_statements="DO 1")  # keeps the account
    with closing(server.connect(**login)) as session, capture_logs() as logs:
        await revoke(rig, lease_id)
        with pytest.raises(pymysql.OperationalError):
            session.query("SELECT 1")
    assert "database_sessions_not_terminated" not in [line["event"] for line in logs]
    with pytest.raises(pymysql.OperationalError):
        server.connect(**login)


@pytest.mark.parametrize("is_limited", [False, True])
async def test_removal_lists_the_sessions_that_the_administrator_cannot_see(
    server: MysqlServer, is_limited: bool
) -> None:
    rig = await started(server)
    if is_limited:
        await limit_administrator(rig, server)
    elsewhere = "CREATE USER '{{name}}'@'10.%' IDENTIFIED BY '{{password}}'"  # so the node cannot log in as the user
    await rig.ask("update", "database/roles/readonly", ROLE | {"creation_statements": elsewhere})
    remnants = await remove_holder(rig, "read", "database/creds/readonly")
    assert [(one["path"], one["expire_time"]) for one in remnants] == [("database/creds/readonly", None)] * is_limited


async def test_accounts_that_cannot_be_found_are_not_reported_as_revoked(server: MysqlServer) -> None:
    rig = await started(server)
    await limit_administrator(rig, server)
    hidden = "SET @text = CONCAT('CREATE USER `', '{{name}}', '`@localhost'); PREPARE s FROM @text; EXECUTE s"
    lease_id, _ = await issue(rig, creation_statements=hidden)
    with pytest.raises(FailedPrecondition, match="failed to revoke"):
        await revoke(rig, lease_id)
    server.sql("GRANT SELECT ON mysql.user TO limited")
    await revoke(rig, lease_id)
    assert not server.users()


async def test_a_session_that_cannot_be_killed_is_reported(server: MysqlServer) -> None:
    rig = await started(server)
    await limit_administrator(rig, server, "CREATE USER, PROCESS, EXECUTE")
    lease_id, login = await issue(rig)
    with closing(server.connect(**login)) as session:
        with pytest.raises(FailedPrecondition, match="failed to revoke"):
            await revoke(rig, lease_id)
        assert not server.users()
        server.sql("CREATE PROCEDURE mysql.rds_kill(session bigint) KILL CONNECTION session")  # as in Amazon RDS
        await revoke(rig, lease_id)
        with pytest.raises(pymysql.OperationalError):
            session.query("SELECT 1")


async def test_every_statement_runs_although_no_account_has_the_name(server: MysqlServer) -> None:
    rig = await started(server)
    revocation = (
        "REVOKE ALL ON shop.* FROM '{{name}}'; DROP USER '{{name}}'; DELETE FROM shop.things WHERE name <> 'one'"
    )
    lease_id, login = await issue(
        rig,
        creation_statements="INSERT INTO shop.things VALUES ('{{name}}')",
        renew_statements="INSERT INTO shop.things VALUES ('renewed; {{name}}')",
        revocation_statements=base64.b64encode(revocation.encode()).decode(),
    )
    await rig.ask("update", "sys/leases/renew", {"lease_id": lease_id})
    assert (f"renewed; {login['user']}",) in server.sql("SELECT name FROM shop.things")
    await revoke(rig, lease_id)
    assert server.sql("SELECT name FROM shop.things") == [("one",)]


async def test_a_compound_revocation_statement_is_not_split(mariadb: MysqlServer) -> None:
    rig = await started(mariadb)
    compound = "BEGIN NOT ATOMIC DO 1; DROP USER '{{name}}'; END"
    lease_id, login = await issue(rig, revocation_statements=compound)
    await revoke(rig, lease_id)
    assert login["user"] not in mariadb.users()


async def test_single_user_rotation_changes_own_password(mariadb: MysqlServer) -> None:
    rig = await rotation_node(Connections(), type="mariadb", hosts=["127.0.0.1"])
    mariadb.sql("CREATE USER 'own'@'%' IDENTIFIED BY 'old'")
    where = {"host": "127.0.0.1", "port": mariadb.port}
    await rig.ask("update", "secret/data/app", {"data": {"username": "own", "password": "old", **where}})
    await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=10)
    assert not (await rig.ask("read", "secret/rotation/app"))["problem"]
    assert mariadb.sql("SELECT 1", user="own", password=(await read_app_secret(rig))["password"])
    with pytest.raises(pymysql.OperationalError):
        mariadb.sql("SELECT 1", user="own", password="old")


async def test_alternating_user_has_same_grants(mariadb: MysqlServer) -> None:
    rig = await rotation_node(Connections(), type="mariadb", hosts=["127.0.0.1"], admin="admin")
    mariadb.sql("CREATE USER 'turns'@'%' IDENTIFIED BY 'old'")
    mariadb.sql("GRANT SELECT ON shop.* TO 'turns'@'%'")
    where = {"host": "127.0.0.1", "port": mariadb.port, "dbname": "shop"}
    await rig.ask("update", "secret/data/admin", {"data": {"username": ADMIN, "password": PASSWORD, **where}})
    await rig.ask("update", "secret/data/app", {"data": {"username": "turns", "password": "old", **where}})
    for name in ("turns_clone", "turns"):
        before = await read_app_secret(rig)
        await rig.ask("update", "secret/rotation/app")
        await rig.jobs.run_periodic(after_s=LATE_S + 10)
        after = await read_app_secret(rig)
        assert after["username"] == name, await rig.ask("read", "secret/rotation/app")
        for value in (before, after):
            given = {"user": value["username"], "password": value["password"]}
            assert mariadb.sql("SELECT name FROM shop.things", **given) == [("one",)]


async def test_the_password_of_another_account_of_the_same_name_does_not_rotate_a_user(mariadb: MysqlServer) -> None:
    rig = await rotation_node(Connections(), type="mariadb", hosts=["127.0.0.1"], admin="admin")
    mariadb.sql("CREATE USER 'twice'@'%' IDENTIFIED BY 'strong'")
    mariadb.sql("GRANT SELECT ON shop.* TO 'twice'@'%'")
    mariadb.sql("CREATE USER 'twice'@'127.0.0.1' IDENTIFIED BY 'weak'")
    assert mariadb.sql("SELECT 1", user="twice", password="weak")
    location = {"host": "127.0.0.1", "port": mariadb.port}
    await rig.ask("update", "secret/data/admin", {"data": {"username": ADMIN, "password": PASSWORD, **location}})
    await rig.ask("update", "secret/data/app", {"data": {"username": "twice", "password": "weak", **location}})
    await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=LATE_S + 10)
    assert (await rig.ask("read", "secret/rotation/app"))["problem"]
    assert not mariadb.sql("SELECT 1 FROM mysql.user WHERE user = 'twice_clone'")


async def test_login_as_a_static_user_recognizes_a_wrong_password(server: MysqlServer) -> None:
    server.sql("CREATE USER limited IDENTIFIED BY 'its own'")
    config = Config(**server.config)
    await Connections().log_in_as(config, "limited", "its own", Deadline(15))
    with pytest.raises(LoginRejected):
        await Connections().log_in_as(config, "limited", "another", Deadline(15))


async def test_rotation_does_not_grant_a_revoked_privilege_again(mariadb: MysqlServer) -> None:
    rig = await rotation_node(Connections(), type="mariadb", hosts=["127.0.0.1"], admin="admin")
    mariadb.sql("CREATE USER 'reduced_clone'@'%' IDENTIFIED BY 'old'")
    mariadb.sql("GRANT SELECT ON shop.* TO 'reduced_clone'@'%'")
    where = {"host": "127.0.0.1", "port": mariadb.port}
    await rig.ask("update", "secret/data/admin", {"data": {"username": ADMIN, "password": PASSWORD, **where}})
    await rig.ask("update", "secret/data/app", {"data": {"username": "reduced_clone", "password": "old", **where}})

    async def rotate() -> dict[str, str]:
        await rig.ask("update", "secret/rotation/app")
        await rig.jobs.run_periodic(after_s=LATE_S + 10)
        value = await read_app_secret(rig)
        return {"user": value["username"], "password": value["password"]}

    assert mariadb.sql("SELECT name FROM shop.things", **await rotate())
    await rotate()
    mariadb.sql("REVOKE SELECT ON shop.* FROM 'reduced'@'%'")
    login = await rotate()
    with pytest.raises(pymysql.OperationalError, match="SELECT command denied"):
        mariadb.sql("SELECT name FROM shop.things", **login)


async def alternating_node(mariadb: MysqlServer, user: str, admin: str = ADMIN) -> CoreNode:
    rig = await rotation_node(Connections(), type="mariadb", hosts=["127.0.0.1"], admin="admin")
    mariadb.sql(f"CREATE USER {user} IDENTIFIED BY 'old'")
    where = {"host": "127.0.0.1", "port": mariadb.port}
    await rig.ask("update", "secret/data/admin", {"data": {"username": admin, "password": PASSWORD, **where}})
    await rig.ask("update", "secret/data/app", {"data": {"username": user, "password": "old", **where}})
    return rig


async def rotate_to(rig: CoreNode, user: str) -> None:
    await rig.ask("update", "secret/rotation/app")
    await rig.jobs.run_periodic(after_s=LATE_S + 10)
    assert (await read_app_secret(rig))["username"] == user, await rig.ask("read", "secret/rotation/app")


def show_grants(mariadb: MysqlServer, user: str) -> set[str]:
    rows = mariadb.sql(f"SHOW GRANTS FOR {user}")
    return {grant.partition(" IDENTIFIED BY")[0].replace(f"`{user}`", "USER") for (grant,) in rows}


async def test_clone_follows_grants_and_revocations_of_every_kind(mariadb: MysqlServer) -> None:
    rig = await alternating_node(mariadb, "mirrored")
    mariadb.sql("CREATE USER MIRRORED; GRANT DELETE ON shop.* TO MIRRORED")
    mariadb.sql("CREATE ROLE `a``role`; CREATE PROCEDURE shop.report() SELECT 1")
    privileges = (
        "PROCESS ON *.*",
        r"ALL ON `a\_``ü`.*",
        "SELECT ON shop.things",
        "UPDATE (name) ON shop.things",
        "EXECUTE, ALTER ROUTINE ON PROCEDURE shop.report",
        "`a``role`",
    )
    grants = [f"GRANT {privilege} TO mirrored" for privilege in privileges]
    revocations = [f"REVOKE {privilege} FROM mirrored" for privilege in privileges]
    for statements in (
        [*grants, "SET DEFAULT ROLE `a``role` FOR mirrored"],
        ["SET DEFAULT ROLE NONE FOR mirrored", *revocations, "GRANT SELECT (name) ON shop.things TO mirrored"],
        ["GRANT SELECT ON shop.things TO mirrored"],
        ["REVOKE ALL PRIVILEGES, GRANT OPTION FROM mirrored"],
    ):
        for statement in statements:
            mariadb.sql(statement)
        expected = show_grants(mariadb, "mirrored")
        for user in ("mirrored_clone", "mirrored"):
            await rotate_to(rig, user)
            assert show_grants(mariadb, user) == expected


async def test_administrator_who_cannot_read_privileges_needs_an_existing_clone(mariadb: MysqlServer) -> None:
    mariadb.sql(f"GRANT CREATE USER ON *.* TO helpdesk IDENTIFIED BY '{PASSWORD}'")
    rig = await alternating_node(mariadb, "hidden", admin="helpdesk")
    await rotate_to(rig, "hidden")
    assert "1396" in (await rig.ask("read", "secret/rotation/app"))["problem"]
    mariadb.sql("CREATE USER hidden_clone; GRANT SELECT ON shop.* TO hidden_clone")
    await rig.jobs.run_periodic(after_s=30)
    value = await read_app_secret(rig)
    assert mariadb.sql("SELECT name FROM shop.things", user="hidden_clone", password=value["password"])


async def test_clone_requires_tls_if_the_original_does(mariadb: MysqlServer) -> None:
    rig = await alternating_node(mariadb, "private")
    mariadb.sql("ALTER USER private REQUIRE SSL")
    url = "{{username}}:{{password}}@tcp(127.0.0.1:{{port}})/?tls=skip-verify"
    await rig.ask("update", "secret/rotators/default", {"type": "mariadb", "connection_url": url, "admin": "admin"})
    await rotate_to(rig, "private_clone")
    password = (await read_app_secret(rig))["password"]
    with pytest.raises(pymysql.OperationalError):
        mariadb.sql("SELECT 1", user="private_clone", password=password)


async def test_privileges_on_dropped_objects_do_not_block_a_rotation(mariadb: MysqlServer) -> None:
    rig = await alternating_node(mariadb, "migrated")
    for statement in (
        "CREATE DATABASE legacy",
        "CREATE TABLE legacy.orders (id INT)",
        "CREATE PROCEDURE legacy.report() SELECT 1",
        "CREATE TABLE shop.notes (id INT, body TEXT)",
        "GRANT SELECT (id), DELETE ON legacy.orders TO migrated",
        "GRANT EXECUTE ON PROCEDURE legacy.report TO migrated",
        "GRANT SELECT (id, body) ON shop.notes TO migrated",
        "DROP DATABASE legacy",
        "ALTER TABLE shop.notes DROP body",
    ):
        mariadb.sql(statement)
    await rotate_to(rig, "migrated_clone")
    password = (await read_app_secret(rig))["password"]
    assert mariadb.sql("SELECT id FROM shop.notes", user="migrated_clone", password=password) == []


@pytest.mark.parametrize(
    ("user", "statement", "rotates"),
    [
        ("redundant", "GRANT SELECT ON shop.* TO {role}", True),
        ("grantable", "GRANT {role} TO {admin} WITH ADMIN OPTION", True),
        ("inactive", "GRANT {role} TO {admin} WITH ADMIN OPTION; GRANT INSERT ON shop.* TO {role}", False),
        ("writer", "GRANT INSERT ON shop.things TO {role}", False),
        ("observer", "GRANT PROCESS ON *.* TO {role}", False),
        ("nesting", "CREATE ROLE included; GRANT included TO {role}", False),
    ],
)
async def test_role_that_cannot_be_copied_blocks_a_rotation_only_if_it_adds_privileges(
    mariadb: MysqlServer, user: str, statement: str, *, rotates: bool
) -> None:
    admin = f"{user}_admin"
    role = f"{user}_role"
    rig = await alternating_node(mariadb, user, admin)
    for text in (
        f"GRANT CREATE USER, SELECT ON *.* TO {admin} IDENTIFIED BY '{PASSWORD}' WITH GRANT OPTION",
        f"GRANT SELECT ON shop.* TO {user}",
        f"CREATE ROLE {role}",
        f"GRANT {role} TO {user}",
        f"SET DEFAULT ROLE {role} FOR {user}",
        *statement.format(role=role, admin=admin).split("; "),
    ):
        mariadb.sql(text)
    await rotate_to(rig, f"{user}_clone" if rotates else user)
    assert bool((await rig.ask("read", "secret/rotation/app"))["problem"]) is not rotates
