"""A PostgreSQL user's attempts to keep its access, against an administrator that is not a superuser."""

import asyncio
import base64
import json
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import datetime
from pathlib import Path
from typing import Any

import psycopg
import pytest
from support.node.core_node import CoreNode
from support.node.engines import engine_node, mount_engine, read_app_secret, rotation_node
from support.servers.postgres import CREATION, Postgres, postgres

from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.database import DatabaseEngine, postgresql
from holdfast.engines.database.drivers import Connections
from holdfast.engines.database.postgresql_connections import ConnectionPool
from holdfast.engines.database.records import Config
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable

CHANGE_OWN_PASSWORD = "BEGIN; ALTER ROLE CURRENT_USER PASSWORD 'own'"


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres(tls=True) as server:
        server.sql("CREATE DATABASE other")
        server.sql(
            "CREATE ROLE manager LOGIN CREATEROLE PASSWORD 'manager'; ALTER SCHEMA public OWNER TO manager;"
            " SET ROLE manager; CREATE TABLE things (name text); CREATE ROLE readers"
        )
        yield server


@pytest.fixture(autouse=True)
def short_lock_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(postgresql, "_LOCK_TIMEOUT_S", 0.8)


async def started(server: Postgres) -> CoreNode:
    for name in server.users():  # from the previous test
        server.sql(f'DROP OWNED BY "{name}"; DROP ROLE "{name}"')
    rig = engine_node(DatabaseEngine())
    rig.time = int(time.time())  # PostgreSQL compares VALID UNTIL with the real clock
    return await mount_engine(rig, {"config/db": {**server.config, "username": "manager", "password": "manager"}})


async def issue(rig: CoreNode, **role: object) -> tuple[str, dict[str, Any]]:
    """Return a new user's lease ID and login."""
    defaults = {"db_name": "db", "creation_statements": CREATION, "default_ttl": "1h"}
    await rig.ask("update", "database/roles/web", {**defaults, **role})
    response = await rig.respond("read", "database/creds/web")
    return response.lease_id, {"user": response.data["username"], "password": response.data["password"]}


async def revoke(rig: CoreNode, lease_id: str) -> None:
    await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})


async def configure(rig: CoreNode, **parameters: object) -> None:
    await rig.ask("update", "database/config/db", parameters)


@pytest.mark.parametrize(
    "statements",
    [
        "SELECT pg_advisory_lock(7453060912846211)",
        CHANGE_OWN_PASSWORD,
        f"{CHANGE_OWN_PASSWORD}; PREPARE TRANSACTION 'blocker'",
        f"{CHANGE_OWN_PASSWORD}; SET ROLE readers; PREPARE TRANSACTION 'of a group'",
        "BEGIN; ALTER ROLE CURRENT_USER SET work_mem = '1MB'",
        "BEGIN; GRANT SELECT ON things TO readers",
        "CREATE TEMPORARY TABLE scratch (n int)",
        "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC",
        "SET ROLE readers",
    ],
)
async def test_a_user_cannot_block_or_survive_its_revocation(server: Postgres, statements: str) -> None:
    rig = await started(server)
    lease_id, login = await issue(rig, creation_statements=CREATION + 'GRANT readers TO "{{name}}"')
    with closing(server.connect(**login)) as session:
        session.execute(statements.encode())
        await revoke(rig, lease_id)
        with pytest.raises(psycopg.OperationalError):
            session.execute("SELECT 1")
    assert not server.users()


async def test_a_prepared_transaction_in_another_database_does_not_block_revocation(server: Postgres) -> None:
    rig = await started(server)
    lease_id, login = await issue(rig)
    with server.connect(**login, database="other") as session:
        session.execute("BEGIN; SELECT txid_current(); PREPARE TRANSACTION 'harmless'")
        session.execute(f"{CHANGE_OWN_PASSWORD}; PREPARE TRANSACTION 'blocker'".encode())
    await revoke(rig, lease_id)
    assert not server.users()
    with server.connect(database="other") as session:
        session.execute("COMMIT PREPARED 'harmless'")


async def test_revocation_statements_get_more_time_than_a_side_effect(server: Postgres) -> None:
    rig = await started(server)
    check = "DO $$ BEGIN ASSERT current_setting('statement_timeout')::interval > '16s'; END $$;"
    lease_id, _ = await issue(rig, revocation_statements=check + 'DROP OWNED BY "{{name}}"; DROP ROLE "{{name}}"')
    await revoke(rig, lease_id)
    assert not server.users()


async def test_a_connection_is_not_reused_after_its_lifetime(server: Postgres) -> None:
    pool = ConnectionPool()
    target = Config(**server.config, max_connection_lifetime="1ns").target
    async with pool.connection(target, Deadline(60)) as first:
        pass
    async with pool.connection(target, Deadline(60)) as second:
        assert second is not first


async def test_another_users_lock_delays_only_the_cleanup(server: Postgres) -> None:
    rig = await started(server)
    _, blocker = await issue(rig)
    lease_id, login = await issue(rig)
    with closing(server.connect(**blocker)) as session:
        session.execute("BEGIN; GRANT SELECT ON things TO readers")
        creations = [asyncio.create_task(rig.ask("read", "database/creds/web")) for _ in range(4)]
        with pytest.raises(FailedPrecondition, match="failed to revoke"):
            await revoke(rig, lease_id)
        with pytest.raises(psycopg.OperationalError, match="not permitted to log in"):
            server.connect(**login)
    await asyncio.gather(*creations, return_exceptions=True)
    await revoke(rig, lease_id)
    assert login["user"] not in server.users()


async def test_a_users_function_does_not_run_as_the_administrator(server: Postgres) -> None:
    rig = await started(server)
    _, author = await issue(rig, creation_statements=CREATION + 'GRANT CREATE ON SCHEMA public TO "{{name}}"')
    lease_id, login = await issue(rig)
    for kind in ("text", "name"):
        server.sql(f"CREATE FUNCTION public.format(text, {kind}) RETURNS text RETURN 'SELECT 1'", **author)
    await revoke(rig, lease_id)
    assert login["user"] not in server.users()


async def test_a_member_of_the_administrator_is_dropped(server: Postgres) -> None:
    """From version 16, the creator of a role is a member of it, so PostgreSQL rejects the circular membership."""
    rig = await started(server)
    possible = server.sql("SELECT current_setting('server_version_num')::int < 160000") == [(True,)]
    lease_id, _ = await issue(rig, creation_statements=CREATION + 'GRANT manager TO "{{name}}"' * possible)
    await revoke(rig, lease_id)
    assert not server.users()


async def test_a_users_operator_does_not_run_as_the_administrator(server: Postgres) -> None:
    rig = await started(server)
    _, author = await issue(rig, creation_statements=CREATION + 'GRANT CREATE ON SCHEMA public TO "{{name}}"')
    lease_id, login = await issue(rig)
    server.sql(
        "CREATE FUNCTION public.never(oid, regclass) RETURNS boolean RETURN false;"
        " CREATE OPERATOR public.= (LEFTARG = oid, RIGHTARG = regclass, FUNCTION = public.never)",
        **author,
    )
    server.sql(f"{CHANGE_OWN_PASSWORD}; PREPARE TRANSACTION 'blocker'", **login)
    await revoke(rig, lease_id)
    assert login["user"] not in server.users()


async def test_a_session_that_cannot_be_terminated_is_reported(server: Postgres) -> None:
    rig = await started(server)
    lease_id, login = await issue(rig, revocation_statements="SELECT 1")
    server.sql("CREATE ROLE powerless LOGIN PASSWORD 'powerless'")
    await configure(rig, username="powerless", password="powerless")
    with closing(server.connect(**login)), pytest.raises(FailedPrecondition, match="failed to revoke"):
        await revoke(rig, lease_id)


@pytest.mark.parametrize("hardening", ["ALTER ROLE manager NOINHERIT", "REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC"])
async def test_a_hardened_server_drops_users_with_every_kind_of_grant(server: Postgres, hardening: str) -> None:
    rig = await started(server)
    server.sql(
        """CREATE SCHEMA "a;b" AUTHORIZATION manager; SET ROLE manager; CREATE SEQUENCE "a;b".counter;
        CREATE TYPE "a;b".color AS ENUM ('red'); CREATE FUNCTION "a;b".one(int) RETURNS int RETURN 1"""
    )
    objects = ('SCHEMA "a;b"', '"a;b".counter', 'TYPE "a;b".color', 'FUNCTION "a;b".one')
    grants = [f"GRANT ALL ON {target}" for target in objects]
    grants += ["GRANT UPDATE (name) ON things", "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES", "GRANT readers"]
    creation = CREATION + "".join(grant + ' TO "{{name}}";' for grant in grants)
    try:
        server.sql(hardening)
        await issue(rig, creation_statements=creation)
        _, login = await issue(rig, creation_statements=creation)
        with closing(server.connect(**login)) as session:
            session.execute(CHANGE_OWN_PASSWORD.encode())
            await rig.ask("update", "sys/leases/revoke-prefix/database/creds", {"sync": True})
            with pytest.raises(psycopg.OperationalError):
                session.execute("SELECT 1")
        assert not server.users()
    finally:
        server.sql('ALTER ROLE manager INHERIT; GRANT USAGE ON LANGUAGE plpgsql TO PUBLIC; DROP SCHEMA "a;b" CASCADE')


async def test_only_a_primary_confirms_a_revocation(server: Postgres) -> None:
    rig = await started(server)
    with postgres(primary=server) as standby, standby.lagging_behind(server):
        both = server.url.replace("@", f"@127.0.0.1:{standby.port},")
        await configure(rig, connection_url=both)
        lease_id, login = await issue(rig)
        await configure(rig, connection_url=standby.url)
        with pytest.raises(FailedPrecondition, match="failed to revoke"):
            await revoke(rig, lease_id)
        assert server.users() == {login["user"]}
        await configure(rig, connection_url=both)
        await revoke(rig, lease_id)
        assert not server.users()


async def test_every_statement_runs_although_no_role_has_the_name(server: Postgres) -> None:
    rig = await started(server)
    revocation = """DELETE FROM things WHERE name = '{{name}};'; DROP ROLE "{{name}}" -- a comment; at the end"""
    lease_id, _ = await issue(
        rig,
        creation_statements=json.dumps(["INSERT INTO things VALUES ('{{name}};')"]),
        revocation_statements=base64.b64encode(revocation.encode()).decode(),
    )
    assert server.sql("TABLE things")
    await revoke(rig, lease_id)
    assert not server.sql("TABLE things")


async def test_a_user_cannot_block_the_rotation_of_its_static_role(server: Postgres) -> None:
    rig = await started(server)
    server.sql("CREATE ROLE app LOGIN", user="manager", password="manager")
    await rig.ask("update", "database/static-roles/app", {"db_name": "db", "username": "app", "rotation_period": "1h"})
    password = (await rig.ask("read", "database/static-creds/app"))["password"]
    with closing(server.connect("app", password)) as blocker, server.connect("app", password) as ordinary:
        blocker.execute(CHANGE_OWN_PASSWORD.encode())
        await rig.ask("update", "database/rotate-role/app")
        ordinary.execute("SELECT 1")
    assert server.sql("SELECT 1", user="app", password=(await rig.ask("read", "database/static-creds/app"))["password"])
    assert server.sql("SELECT pg_has_role('manager', 'app', 'USAGE')") == [(False,)]


async def test_a_user_cannot_block_the_rotation_of_its_kv_secret(server: Postgres) -> None:
    rig = await rotation_node(Connections(), type="postgresql", hosts=["127.0.0.1"])
    server.sql("CREATE ROLE stored LOGIN PASSWORD 'old'")
    secret = {"username": "stored", "password": "old", "host": "127.0.0.1", "port": server.port, "dbname": "postgres"}
    await rig.ask("update", "secret/data/app", {"data": secret})
    with closing(server.connect("stored", "old")) as blocker:
        blocker.execute(f"SELECT pg_advisory_lock(7453060912846211); {CHANGE_OWN_PASSWORD}".encode())
        await rig.ask("update", "secret/rotation/app")
        await rig.jobs.run_periodic(after_s=10)
    assert (password := (await read_app_secret(rig))["password"]) != "old"
    assert server.sql("SELECT 1", user="stored", password=password)


async def test_the_users_validity_follows_a_lowered_maximum_ttl(server: Postgres) -> None:
    rig = await started(server)
    lease_id, login = await issue(rig, max_ttl="24h")
    await rig.ask("update", "database/roles/web", {"max_ttl": "10m"})
    await rig.ask("update", "sys/leases/renew", {"lease_id": lease_id, "increment": "20h"})
    [(until,)] = server.sql(f"SELECT rolvaliduntil FROM pg_roles WHERE rolname = '{login['user']}'")
    assert isinstance(until, datetime)
    assert 600 <= until.timestamp() - rig.time <= 610


async def test_the_url_accepts_a_timeout_and_server_settings(server: Postgres) -> None:
    rig = await started(server)
    keywords = f"host=127.0.0.1 port={server.port} dbname=postgres user={{{{username}}}} password={{{{password}}}}"
    for url in (
        f"{server.url}&connect_timeout=5&search_path=a,%20public&statement_cache_capacity=0",
        f"{keywords} search_path='a, public' connect_timeout=5",
        f"{keywords.replace('dbname', 'database')} search_path='a, public'",
        f"{server.url}&database=postgres&search_path=a,%20public",
    ):
        await configure(rig, connection_url=url)
        await issue(rig, creation_statements="INSERT INTO things VALUES (current_setting('search_path'))")
        assert server.sql("DELETE FROM things RETURNING name") == [("a, public",)]
    with pytest.raises(InvalidArgument, match="not a valid PostgreSQL URL"):
        await configure(rig, connection_url=f"{server.url}&sslmod=verify-full")


async def test_with_scram_the_server_never_sees_a_new_password(server: Postgres) -> None:
    rig = await started(server)
    await configure(rig, password_authentication="scram-sha-256")
    _, login = await issue(rig, creation_statements=CREATION + "INSERT INTO things VALUES ('{{password}}')")
    [(sent,)] = server.sql("DELETE FROM things RETURNING name", user="manager", password="manager")
    assert str(sent).startswith("SCRAM-SHA-256$")
    assert server.sql("SELECT 1", **login)


async def test_tls_parameters_verify_the_server_and_authenticate_the_client(server: Postgres) -> None:
    rig = await started(server)
    pem, url = server.certificates.read, server.url.partition("?")[0]
    with pytest.raises(InvalidArgument, match="allows connections without TLS"):
        await configure(rig, tls_ca=pem("ca.crt"))
    with pytest.raises(FailedPrecondition, match="certificate verify failed"):
        await configure(rig, connection_url=url, tls_ca=pem("other-ca.crt"))
    await configure(rig, connection_url=url, tls_ca=pem("ca.crt"))
    server.sql("DROP ROLE IF EXISTS client; CREATE ROLE client LOGIN")
    with pytest.raises(FailedPrecondition):
        await configure(rig, username="client")
    await configure(rig, username="client", tls_certificate=pem("client.crt"), private_key=pem("client.key"))
    assert "PRIVATE KEY" not in repr(await rig.ask("read", "database/config/db"))


async def test_tls_files_in_the_url_are_used(server: Postgres, tmp_path: Path) -> None:
    rig = await started(server)
    server.sql("DROP ROLE IF EXISTS client; CREATE ROLE client LOGIN")
    for name in ("ca.crt", "other-ca.crt", "client.crt", "client.key"):
        (tmp_path / name).write_text(server.certificates.read(name))
    url = server.url.replace("disable", f"verify-full&sslcert={tmp_path}/client.crt&sslkey={tmp_path}/client.key")
    for ca_file, key_mode in (("other-ca.crt", 0o600), ("missing.crt", 0o600), ("ca.crt", 0o644)):
        (tmp_path / "client.key").chmod(key_mode)
        with pytest.raises((FailedPrecondition, Unavailable)):
            await configure(rig, connection_url=f"{url}&sslrootcert={tmp_path}/{ca_file}", username="client")
    (tmp_path / "client.key").chmod(0o600)
    await configure(rig, connection_url=f"{url}&sslrootcert={tmp_path}/ca.crt", username="client")


@pytest.mark.parametrize("encoding", ["SQL_ASCII", "LATIN1", "WIN1252"])
async def test_user_is_issued_and_revoked_in_any_database_encoding(server: Postgres, encoding: str) -> None:
    rig = await started(server)
    server.sql(f'CREATE DATABASE "{encoding}" ENCODING {encoding} TEMPLATE template0 OWNER manager')
    await configure(rig, connection_url=server.url.replace("/postgres?", f"/{encoding}?"), password="manager")
    lease_id, login = await issue(rig, creation_statements=CREATION + """COMMENT ON ROLE "{{name}}" IS 'café'""")
    with server.connect(**login, database=encoding) as session:
        session.execute("SET client_encoding = UTF8")
        comment = "SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = current_user"
        assert session.execute(comment).fetchall() == [("café",)]
    await revoke(rig, lease_id)
    assert server.users() == set()


@pytest.mark.parametrize(("encoding", "client"), [("MULE_INTERNAL", "LATIN1"), ("UTF8", "sql_ascii")])
async def test_user_is_revoked_with_a_client_encoding_in_the_url(server: Postgres, encoding: str, client: str) -> None:
    rig = await started(server)
    server.sql(f'CREATE DATABASE "{encoding}" ENCODING {encoding} TEMPLATE template0 OWNER manager')
    url = server.url.replace("/postgres?", f"/{encoding}?client_encoding={client}&")
    await configure(rig, connection_url=url, password="manager")
    lease_id, _ = await issue(rig)
    await revoke(rig, lease_id)
    assert server.users() == set()


@contextmanager
def withheld(server: Postgres, privilege: str) -> Iterator[None]:
    server.sql(f"REVOKE {privilege} FROM PUBLIC")
    try:
        yield
    finally:
        server.sql(f"GRANT {privilege} TO PUBLIC")


async def test_revocation_ends_sessions_without_pg_stat_activity(server: Postgres) -> None:
    rig = await started(server)
    lease_id, login = await issue(rig)
    with withheld(server, "SELECT ON pg_stat_activity"), closing(server.connect(**login)) as session:
        session.execute(CHANGE_OWN_PASSWORD.encode())
        await revoke(rig, lease_id)
        with pytest.raises(psycopg.OperationalError):
            session.execute("SELECT 1")
    assert not server.users()


@pytest.mark.parametrize("privilege", ["SELECT ON pg_locks", "EXECUTE ON FUNCTION pg_stat_get_activity"])
async def test_user_is_dropped_and_reported_if_sessions_cannot_be_listed(server: Postgres, privilege: str) -> None:
    rig = await started(server)
    lease_id, _ = await issue(rig)
    with withheld(server, privilege):
        with pytest.raises(FailedPrecondition, match="may still have open sessions"):
            await revoke(rig, lease_id)
        assert not server.users()
        await revoke(rig, lease_id)
