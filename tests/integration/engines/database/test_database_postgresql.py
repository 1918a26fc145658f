"""The database engine with a real PostgreSQL."""

import asyncio
import time
from collections.abc import Iterator
from datetime import UTC, datetime

import psycopg
import pytest
from support.node.core_node import CoreNode
from support.node.engines import engine_node, mount_engine, read_app_secret, rotation_node
from support.node.leases import count_lease_records
from support.servers.postgres import ADMIN, CREATION, PASSWORD, Postgres, postgres

from holdfast.core.leases.times import SLOT_S
from holdfast.core.plugin.side_effects import LATE_S, Deadline
from holdfast.engines.database import DatabaseEngine, postgresql_connections
from holdfast.engines.database.driver import Target
from holdfast.engines.database.drivers import Connections
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, Unavailable

ROLE = {"db_name": "postgresql", "creation_statements": CREATION, "default_ttl": "1h", "max_ttl": "24h"}


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres() as server:
        server.sql("CREATE TABLE things (name text); INSERT INTO things VALUES ('one')")
        yield server


async def started(server: Postgres) -> CoreNode:
    for name in server.users():  # from the previous test
        server.sql(f'DROP OWNED BY "{name}"; DROP ROLE "{name}"')
    rig = engine_node(DatabaseEngine())
    rig.time = int(time.time())  # PostgreSQL compares VALID UNTIL with the real clock
    await mount_engine(rig, {"config/postgresql": server.config})
    await rig.ask("update", "database/roles/readonly", ROLE)
    return rig


def test_a_pooled_connection_is_reused_and_closes_with_its_event_loop(
    server: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(postgresql_connections, "_IDLE_TIMEOUT_S", 3600.0)
    pool, target = postgresql_connections.ConnectionPool(), Target(server.url, ADMIN, (PASSWORD,))

    async def use_twice() -> psycopg.AsyncConnection:
        async with pool.connection(target, Deadline(60)) as first:
            pass
        async with pool.connection(target, Deadline(60)) as second:
            await second.execute("SELECT 1")
        assert second is first
        assert not first.closed
        return first

    assert asyncio.run(use_twice()).closed


async def test_dynamic_user_lifecycle(server: Postgres) -> None:
    rig = await started(server)
    given = await rig.respond("read", "database/creds/readonly")
    assert given.lease_duration_s == 3600
    name, password = given.data["username"], given.data["password"]
    assert name.startswith("v-root-readonly-")

    async def ends_s() -> float:
        [(until,)] = server.sql(f"SELECT rolvaliduntil FROM pg_roles WHERE rolname = '{name}'")
        assert isinstance(until, datetime)
        return until.astimezone(UTC).timestamp() - rig.time

    assert server.sql("SELECT name FROM things", user=name, password=password) == [("one",)]
    assert 3600 <= await ends_s() <= 3610
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        server.sql("DELETE FROM things", user=name, password=password)
    await rig.ask("update", "sys/leases/renew", {"lease_id": given.lease_id, "increment": "2h"})
    assert 7200 <= await ends_s() <= 7210
    with psycopg.connect(
        host="127.0.0.1", port=server.port, dbname="postgres", user=name, password=password, autocommit=True
    ) as session:
        await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
        await rig.jobs.expire_leases()
        assert name not in server.users()
        with pytest.raises(psycopg.OperationalError):
            session.execute("SELECT 1")
    assert await count_lease_records(rig) == 0


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"password": "wrong-s3cr3t"}, "rejected the username or password"),
        ({"connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1:1/postgres"}, "cannot be reached"),
        ({"connection_url": "postgresql://{{username}}:{{password}}@/postgres"}, "names no host"),
        ({"connection_url": "postgresql://{{username}}:{{password}}@x/db?service=other"}, "must not contain service"),
        ({"connection_url": "nonsense:s3cr3t"}, "not a valid PostgreSQL URL"),
        ({"plugin_name": "oracle"}, "in the catalog, or one of "),
        ({"username_template": "{{"}, "username_template is invalid"),
        ({"username_template": "{{ nonesuch }}"}, 'function "nonesuch" is not supported'),
    ],
)
async def test_invalid_connection_config_is_rejected_with_reason_and_not_stored(
    server: Postgres, change: dict[str, str], message: str
) -> None:
    rig = await started(server)
    before = await rig.ask("read", "database/config/postgresql")
    with pytest.raises((InvalidArgument, FailedPrecondition, Unavailable), match=message) as refused:
        await rig.ask("update", "database/config/postgresql", change)
    assert "s3cr3t" not in repr(refused.value)
    assert await rig.ask("read", "database/config/postgresql") == before


async def test_connection_password_is_never_returned(server: Postgres) -> None:
    rig = await started(server)
    whole = server.url.replace("{{username}}", ADMIN).replace("{{password}}", PASSWORD)
    await rig.ask("update", "database/config/postgresql", {"connection_url": whole})
    shown = await rig.ask("read", "database/config/postgresql")
    assert PASSWORD not in repr(shown)
    assert f"{ADMIN}:*****@127.0.0.1" in shown["connection_details"]["connection_url"]


async def test_failed_statement_leaves_no_user_and_hides_password(server: Postgres) -> None:
    rig = await started(server)
    torn = CREATION + "GRANT {{password}} TO nobody;"
    await rig.ask("update", "database/roles/torn", {**ROLE, "creation_statements": torn})
    with pytest.raises(FailedPrecondition, match="SyntaxError, SQLSTATE 42601") as refused:
        await rig.ask("read", "database/creds/torn")
    assert "near" not in repr(refused.value)
    assert not server.users()
    assert await count_lease_records(rig) == 0


async def test_unmanaged_user_is_never_dropped(server: Postgres) -> None:
    """The database rejects a name that is in use, and the existing user is not dropped."""
    rig = await started(server)
    server.sql("CREATE ROLE taken")
    creation = 'CREATE ROLE taken; CREATE ROLE "{{name}}"'
    await rig.ask("update", "database/roles/taken", {**ROLE, "creation_statements": creation})
    with pytest.raises(FailedPrecondition, match="DuplicateObject"):
        await rig.ask("read", "database/creds/taken")
    rig.jobs.advance(LATE_S + 2 * SLOT_S)
    await rig.jobs.expire_leases()
    assert server.sql("SELECT count(*) FROM pg_roles WHERE rolname = 'taken'") == [(1,)]


async def test_a_revocation_waits_for_a_database_that_is_down(server: Postgres) -> None:
    rig = await started(server)
    given = await rig.respond("read", "database/creds/readonly")
    server.stop()
    try:
        await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id, "sync": False})
        await rig.jobs.expire_leases()
        assert rig.jobs.observer.revocations["failed"] == 1
        with pytest.raises(Unavailable, match="cannot be reached"):
            await rig.ask("read", "database/creds/readonly")
    finally:
        server.start()
    assert given.data["username"] in server.users()
    rig.jobs.advance(20)
    await rig.jobs.expire_leases()
    assert not server.users()
    assert await count_lease_records(rig) == 0


async def test_connection_enforces_allowed_roles(server: Postgres) -> None:
    rig = await started(server)
    await rig.ask("update", "database/config/postgresql", {"allowed_roles": "readwrite,app-*"})
    with pytest.raises(FailedPrecondition, match="does not allow this role"):
        await rig.ask("read", "database/creds/readonly")
    await rig.ask("update", "database/roles/app-web", ROLE)
    assert await rig.ask("read", "database/creds/app-web")


async def test_passwords_follow_the_connections_policy(server: Postgres) -> None:
    rig = await started(server)
    digits = 'length = 30\nrule "charset" { charset = "0123456789" }'
    await rig.ask("update", "sys/policies/password/digits", {"policy": digits})
    await rig.ask("update", "database/config/postgresql", {"password_policy": "digits"})
    given = await rig.ask("read", "database/creds/readonly")
    assert len(given["password"]) == 30
    assert given["password"].isdecimal()
    quotes = 'length = 30\nrule "charset" { charset = "0123456789\'" }'
    await rig.ask("update", "sys/policies/password/digits", {"policy": quotes})
    with pytest.raises(FailedPrecondition, match="remove those characters from the password policy"):
        await rig.ask("read", "database/creds/readonly")


async def test_table_owner_is_disabled_and_other_expiring_users_are_dropped(
    server: Postgres,
) -> None:
    rig = await started(server)
    creation = CREATION + 'GRANT CREATE ON SCHEMA public TO "{{name}}";'
    await rig.ask("update", "database/roles/maker", {**ROLE, "creation_statements": creation})
    given = await rig.respond("read", "database/creds/maker")
    name, password = given.data["username"], given.data["password"]
    server.sql("CREATE TABLE kept (n int)", user=name, password=password)
    own = 'DROP OWNED BY "{{name}}"; DROP ROLE "{{name}}"'
    await rig.ask("update", "database/roles/own", {**ROLE, "revocation_statements": [own]})
    await rig.ask("update", "database/roles/torn", {**ROLE, "revocation_statements": "DROP {{name}} nonsense"})
    for role in ("readonly", "own", "readonly", "torn", "own"):
        await rig.ask("read", f"database/creds/{role}")
    await rig.ask("update", "sys/leases/revoke-prefix/database", {"sync": False})
    await rig.jobs.expire_leases()
    assert rig.jobs.observer.revocations == {"revoked": 4, "failed": 2}
    assert {name.split("-")[2] for name in server.users()} == {"maker", "torn"}
    await rig.ask("delete", "database/roles/torn")
    await rig.ask("update", "database/roles/torn", ROLE)
    assert server.sql("SELECT count(*) FROM kept") == [(0,)]
    with pytest.raises(psycopg.OperationalError, match="not permitted to log in"):
        server.sql("SELECT 1", user=name, password=password)
    server.sql(f'ALTER TABLE kept OWNER TO "{ADMIN}"; DROP TABLE kept')
    rig.jobs.advance(20)
    await rig.jobs.expire_leases()
    assert not server.users()


async def test_user_with_truncated_name_keeps_its_tables(server: Postgres) -> None:
    rig = await started(server)
    await rig.ask("update", "database/config/postgresql", {"username_template": "v-{{random 90}}"})
    creation = CREATION + 'GRANT CREATE ON SCHEMA public TO "{{name}}";'
    await rig.ask("update", "database/roles/maker", {**ROLE, "creation_statements": creation})
    given, _ = [await rig.respond("read", "database/creds/maker") for _ in range(2)]
    server.sql("CREATE TABLE kept (n int)", user=given.data["username"], password=given.data["password"])
    await rig.ask("update", "sys/leases/revoke-prefix/database", {"sync": False})
    await rig.jobs.expire_leases()
    assert server.sql("SELECT count(*) FROM kept") == [(0,)]
    assert rig.jobs.observer.revocations == {"revoked": 1, "failed": 1}
    server.sql(f'ALTER TABLE kept OWNER TO "{ADMIN}"; DROP TABLE kept')
    rig.jobs.advance(20)
    await rig.jobs.expire_leases()
    assert not server.users()


async def test_rotated_root_password_is_never_returned(server: Postgres) -> None:
    rig = await started(server)
    server.sql("CREATE ROLE root2 SUPERUSER LOGIN PASSWORD 'first'")
    await rig.ask("update", "database/config/postgresql", {"username": "root2", "password": "first"})
    await rig.ask("update", "database/rotate-root/postgresql")
    with pytest.raises(psycopg.OperationalError):
        server.sql("SELECT 1", user="root2", password="first")
    assert await rig.ask("read", "database/creds/readonly")
    await rig.ask("update", "database/reset/postgresql")


async def test_non_superuser_admin_creates_and_drops_users(server: Postgres) -> None:
    rig = await started(server)
    server.sql("CREATE ROLE maker CREATEROLE LOGIN PASSWORD 'first'; GRANT SELECT ON things TO maker WITH GRANT OPTION")
    await rig.ask("update", "database/config/postgresql", {"username": "maker", "password": "first"})
    given = await rig.respond("read", "database/creds/readonly")
    name, password = given.data["username"], given.data["password"]
    assert server.sql("SELECT name FROM things", user=name, password=password) == [("one",)]
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.jobs.expire_leases()
    assert not server.users()


async def test_a_static_roles_password_is_rotated_on_time(server: Postgres) -> None:
    rig = await started(server)
    server.sql("CREATE ROLE app LOGIN PASSWORD 'first'")
    role = {"db_name": "postgresql", "username": "app", "rotation_period": "1h"}
    await rig.ask("update", "database/static-roles/app", role)

    async def password() -> str:
        found = await rig.ask("read", "database/static-creds/app")
        assert server.sql("SELECT 1", user="app", password=found["password"])
        return str(found["password"])

    first = await password()
    await rig.ask("update", "database/rotate-role/app")
    second = await password()
    rig.jobs.advance(3500)
    await rig.jobs.run_periodic()
    assert await password() == second != first
    rig.jobs.advance(110)
    await rig.jobs.run_periodic()
    third = await password()
    assert third != second
    server.sql(f"ALTER ROLE app PASSWORD '{second}'")  # as by a paused node
    rig.jobs.advance(LATE_S + 20)
    await rig.jobs.run_periodic()
    assert await password() == third
    await rig.ask("delete", "database/static-roles/app")
    with pytest.raises(InvalidArgument):
        await rig.ask("read", "database/static-creds/app")


async def test_static_role_for_missing_user_is_rejected(server: Postgres) -> None:
    rig = await started(server)
    role = {"db_name": "postgresql", "username": "nobody", "rotation_schedule": "0 3 * * SAT"}
    with pytest.raises(FailedPrecondition, match="UndefinedObject"):
        await rig.ask("update", "database/static-roles/nobody", role)
    with pytest.raises(NotFound):
        await rig.ask("read", "database/static-roles/nobody")


async def test_rotation_reports_database_outage_and_waits(server: Postgres) -> None:
    rig = await started(server)
    server.sql("CREATE ROLE app2 LOGIN PASSWORD 'first'")
    role = {"db_name": "postgresql", "username": "app2", "rotation_period": "1h"}
    await rig.ask("update", "database/static-roles/app2", role)
    rig.jobs.advance(3700)
    server.stop()
    try:
        await rig.jobs.run_periodic()
        shown = await rig.ask("read", "database/static-roles/app2")
        assert shown["rotation_tries"] >= 1
        assert "cannot be reached" in shown["rotation_problem"]
        assert "app2" in (await rig.ask("list", "database/static-roles"))["key_info"]
    finally:
        server.start()
    rig.jobs.advance(60)
    await rig.jobs.run_periodic()
    found = await rig.ask("read", "database/static-creds/app2")
    assert server.sql("SELECT 1", user="app2", password=found["password"])
    assert "rotation_tries" not in await rig.ask("read", "database/static-roles/app2")


async def test_session_settings_do_not_leak_between_roles(server: Postgres) -> None:
    rig = await started(server)
    server.sql("CREATE ROLE lowly")
    lowly = {**ROLE, "creation_statements": f"{CREATION} SET ROLE lowly"}
    await rig.ask("update", "database/roles/lowly", lowly)
    assert await rig.ask("read", "database/creds/lowly")
    assert await rig.ask("read", "database/creds/readonly")


async def test_concurrent_creations_respect_connection_limit(server: Postgres) -> None:
    rig = await started(server)
    given = await asyncio.gather(*(rig.respond("read", "database/creds/readonly") for _ in range(20)))
    assert {one.data["username"] for one in given} == server.users()
    await rig.ask("update", "sys/leases/revoke-prefix/database")
    await rig.jobs.expire_leases()
    assert not server.users()


async def test_alternating_and_single_user_rotation(server: Postgres) -> None:
    rig = await rotation_node(Connections(), type="postgresql", hosts=["127.0.0.1"], admin="admin")
    await rig.ask("update", "secret/rotators/own", {"type": "postgresql", "hosts": ["127.0.0.1"]})
    server.sql("CREATE ROLE turns LOGIN PASSWORD 'old'")
    where = {"host": "127.0.0.1", "port": server.port, "dbname": "postgres"}
    await rig.ask("update", "secret/data/admin", {"data": {"username": ADMIN, "password": PASSWORD, **where}})
    await rig.ask("update", "secret/data/app", {"data": {"username": "turns", "password": "old", **where}})
    for name, rotator in (("turns_clone", "default"), ("turns", "default"), ("turns", "own")):
        before = await read_app_secret(rig)
        await rig.ask("update", "secret/rotation/app", {"rotator": rotator})
        await rig.jobs.run_periodic(after_s=LATE_S + 10)
        after = await read_app_secret(rig)
        assert after["username"] == name, await rig.ask("read", "secret/rotation/app")
        assert after["password"] != before["password"]
        assert server.sql("SELECT 1", user=name, password=after["password"])
        if before["username"] != name:
            assert server.sql("SELECT 1", user=before["username"], password=before["password"])


async def test_clone_follows_the_schemas_and_settings_of_the_original(server: Postgres) -> None:
    rig = await rotation_node(Connections(), type="postgresql", hosts=["127.0.0.1"], admin="admin")
    ((database,),) = server.sql("SELECT current_database()")
    server.sql("CREATE USER rotating CREATEROLE PASSWORD 'old'; SET ROLE rotating; CREATE USER tuned PASSWORD 'old'")
    server.sql("""CREATE SCHEMA AUTHORIZATION tuned; CREATE SCHEMA "A, ""b'" AUTHORIZATION tuned""")
    login = {"password": "old", "host": "127.0.0.1", "port": server.port, "dbname": database}
    await rig.ask("update", "secret/data/admin", {"data": {"username": "rotating", **login}})
    await rig.ask("update", "secret/data/app", {"data": {"username": "tuned", **login}})
    query = "SELECT current_schemas(false), current_setting('DateStyle'), current_setting('transaction_read_only')"
    for change in (
        "SET log_statement = 'none'",  # which this administrator may not set
        """SET search_path = "A, ""b'", public; ALTER ROLE tuned SET DateStyle = German, DMY""",
        f'IN DATABASE {database} SET search_path = public, "$user"',
        "SET default_transaction_read_only = on",
    ):
        server.sql(f"ALTER ROLE tuned {change}")
        sessions = []
        for user in ("tuned_clone", "tuned"):
            await rig.ask("update", "secret/rotation/app")
            await rig.jobs.run_periodic(after_s=LATE_S + 10)
            value = await read_app_secret(rig)
            assert value["username"] == user, await rig.ask("read", "secret/rotation/app")
            sessions.append(server.sql(query, user=user, password=value["password"]))
        assert sessions[0] == sessions[1], change
