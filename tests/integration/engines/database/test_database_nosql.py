"""The database engine with real MongoDB and Valkey servers."""

import asyncio
import contextlib
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import bson
import dns.resolver
import dns.rrset
import pytest
from pymongo.common import URI_OPTIONS_VALIDATOR_MAP
from pymongo.errors import OperationFailure
from structlog.testing import capture_logs
from support.node.core_node import CoreNode
from support.node.engines import database_node, engine_node
from support.node.leases import count_lease_records
from support.servers.nosql import ADMIN, PASSWORD, Mongodb, Valkey, mongodb_server, valkey_server

from holdfast.core.plugin.side_effects import Deadline, LoginRejected, NothingDone
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.driver import Revocation, Target
from holdfast.engines.database.driver_parameters import pop_driver_parameters
from holdfast.engines.database.drivers import Connections
from holdfast.engines.database.mongodb_connections import parse_url
from holdfast.engines.database.records import Config
from holdfast.engines.database.redis import SAVED_MARKER
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument

pytestmark = pytest.mark.slow

Server = Mongodb | Valkey


@pytest.fixture(scope="module")
def mongodb() -> Iterator[Mongodb]:
    with mongodb_server() as server:
        yield server


@pytest.fixture(scope="module")
def valkey() -> Iterator[Valkey]:
    with valkey_server() as server:
        yield server


@pytest.fixture(params=["mongodb", "valkey"])
def server(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(request.param)


async def start(server: Server, creation: str = "", **config: Any) -> CoreNode:
    rig = await database_node(db=server.config | config)
    await rig.ask("update", "database/roles/app", {"db_name": "db", "creation_statements": creation or server.creation})
    return rig


async def issue(rig: CoreNode) -> tuple[str, str, str]:
    issued = await rig.respond("read", "database/creds/app")
    return issued.data["username"], issued.data["password"], issued.lease_id


async def revoke(rig: CoreNode, lease_id: str) -> None:
    await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id})
    await rig.jobs.expire_leases()
    assert await count_lease_records(rig) == 0


def record(server: Server, **changes: Any) -> Config:
    parameters = server.config | changes
    settings = pop_driver_parameters(parameters)
    return Config(settings=settings, **parameters)


async def test_dynamic_user_over_tls(server: Server) -> None:
    rig = await start(server, **server.tls())
    assert not (await rig.respond("read", "database/config/db")).warnings
    name, password, lease_id = await issue(rig)
    await rig.ask("update", "sys/leases/renew", {"lease_id": lease_id})
    assert server.logs_in(name, password)
    await revoke(rig, lease_id)
    assert server.privileges(name) is None


async def test_plaintext_connection_is_reported(server: Server) -> None:
    [risk] = await Connections().risks(record(server))
    assert risk.field in server.tls()


async def test_configured_ca_replaces_system_cas(
    server: Server, tmp_path: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "system.pem").write_text(server.certificates.read("ca.crt"))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "system.pem"))
    with pytest.raises(NothingDone):
        await Connections().verify(record(server, **server.tls("other-ca.crt")), Deadline(2))


async def test_trust_anchor_need_not_be_a_root(server: Server) -> None:
    await start(server, **server.tls("server.crt"))


async def test_static_role_after_root_rotation(server: Server) -> None:
    root, user = server.add_user("p@ss/%ff:word"), server.add_user()
    privileges = server.privileges(user)
    rig = await start(server, username=root, password="p@ss/%ff:word")
    await rig.ask("update", "database/rotate-root/db")
    assert not server.logs_in(root, "p@ss/%ff:word")
    await rig.ask("update", "database/static-roles/s", {"db_name": "db", "username": user, "rotation_period": "1h"})
    assert server.logs_in(user, (await rig.respond("read", "database/static-creds/s")).data["password"])
    assert not server.logs_in(user, PASSWORD)
    assert server.privileges(user) == privileges


async def test_login_as_a_static_user_recognizes_a_wrong_password(server: Server) -> None:
    user = server.add_user("its own")
    await Connections().log_in_as(record(server), user, "its own", Deadline(15))
    with pytest.raises(LoginRejected):
        await Connections().log_in_as(record(server), user, PASSWORD, Deadline(15))


async def test_interrupted_root_rotation_uses_pending_password(server: Server) -> None:
    await Connections().verify(record(server, password="outdated", next_password=PASSWORD), Deadline(15))
    with pytest.raises(FailedPrecondition, match="rejected the username"):
        await start(server, password="outdated")


async def test_pending_password_is_not_sent_to_another_address(valkey: Valkey) -> None:
    node, digest = engine_node(DatabaseEngine()), {"digest": "a" * 64}
    pending = valkey.config | {"password": "outdated", "next_password": PASSWORD}
    await node.bootstrap()
    await node.ask("delete", "sys/mounts/secret")
    await node.ask("update", "sys/import/begin", digest)
    await node.ask("update", "sys/mounts/database", {"type": "database"})
    await node.ask("update", "database/import/config/db", pending)
    await node.ask("update", "sys/import/finish", digest)
    await node.ask("update", "sys/import/activate")
    await node.ask("update", "database/config/db", {"port": str(valkey.port)})
    with pytest.raises(FailedPrecondition, match="rejected the username"):
        await node.ask("update", "database/config/db", valkey.tls())


async def test_rotation_does_not_create_a_user(server: Server) -> None:
    with pytest.raises(NothingDone):
        await Connections().set_password(record(server), "absent", "new", (), Deadline(15))
    assert server.privileges("absent") is None


async def test_missing_user_counts_as_deleted(server: Server) -> None:
    assert await Connections().delete(record(server), {"absent": Revocation()}, Deadline(15)) == {"absent": None}


async def test_revocation_without_privileges_fails(server: Server) -> None:
    name, password, _ = await issue(await start(server))
    reader = record(server, username=name, password=password)
    outcomes = await Connections().delete(reader, {name: Revocation(hosts=["admin"])}, Deadline(15))
    assert isinstance(outcomes[name], FailedPrecondition)


async def test_name_collision_leaves_existing_user_unchanged(server: Server) -> None:
    user = server.add_user()
    privileges, rig = server.privileges(user), await start(server, username_template=user)
    with pytest.raises(FailedPrecondition, match="already exists"):
        await issue(rig)
    assert await count_lease_records(rig) == 0
    assert server.privileges(user) == privileges


async def test_valkey_revocation_closes_connections(valkey: Valkey) -> None:
    rig = await start(valkey, plugin_name="valkey-database-plugin")
    name, password, lease_id = await issue(rig)
    with valkey.connect(name, password) as client:
        client.get("shop:1")
        assert name in {session["user"] for session in valkey.admin.client_list()}
        await revoke(rig, lease_id)
        assert name not in {session["user"] for session in valkey.admin.client_list()}


async def test_valkey_client_certificate(valkey: Valkey) -> None:
    valkey.admin.config_set("tls-auth-clients", "yes")
    try:
        await start(valkey, **valkey.tls(), tls_certificate_key=valkey.certificates.read("client.crt", "client.key"))
        with pytest.raises(HoldfastError):
            await start(valkey, **valkey.tls())
    finally:
        valkey.admin.config_set("tls-auth-clients", "optional")


async def test_mongodb_revocation_ends_sessions_in_the_creation_database(mongodb: Mongodb) -> None:
    def count_cursors() -> int:
        stages = [{"$currentOp": {"allUsers": True, "idleCursors": True}}, {"$match": {"ns": "shop.things"}}]
        return len(list(mongodb.admin.admin.aggregate(stages)))

    mongodb.admin.shop.things.insert_many([{}, {}, {}])
    rig = await start(mongodb, '{"db": "shop", "roles": [{"role": "read"}]}')
    name, password, lease_id = await issue(rig)
    await rig.ask("delete", "database/roles/app")
    with mongodb.connect(name, password, "shop") as client, client.shop.things.find(batch_size=2) as cursor:
        next(cursor)
        assert count_cursors() == 1
        await revoke(rig, lease_id)
        assert count_cursors() == 0
        with pytest.raises(OperationFailure):
            client.shop.things.find_one()


async def test_mongodb_revocation_logs_missing_session_privilege(mongodb: Mongodb) -> None:
    rig = await start(mongodb, username=mongodb.add_user())
    name, _, lease_id = await issue(rig)
    with capture_logs() as logs:
        await revoke(rig, lease_id)
    assert mongodb.privileges(name) is None
    assert "database_sessions_not_terminated" in {entry["event"] for entry in logs}


async def test_mongodb_unmet_write_concern_keeps_lease_for_cleanup(mongodb: Mongodb) -> None:
    rig = await start(mongodb, write_concern='{"w": 2, "wtimeout": 100}')
    with pytest.raises(HoldfastError, match="write_concern"):
        await issue(rig)
    assert await count_lease_records(rig) > 0


async def test_mongodb_client_certificate_login(mongodb: Mongodb) -> None:
    mongodb.admin["$external"].command("createUser", "CN=client", roles=[{"role": "root", "db": "admin"}])
    identity = mongodb.certificates.read("client.crt", "client.key")
    rig = await start(mongodb, **mongodb.tls(), tls_certificate_key=identity, username="")
    assert mongodb.logs_in(*(await issue(rig))[:2])
    with pytest.raises(FailedPrecondition):
        await rig.ask("update", "database/rotate-root/db")


async def test_mongodb_root_rotation_uses_auth_source(mongodb: Mongodb) -> None:
    root = mongodb.add_user(database="staff")
    rig = await start(mongodb, username=root, connection_url=f"{mongodb.url}/shop?authSource=staff")
    await rig.ask("update", "database/rotate-root/db")
    assert not mongodb.logs_in(root, PASSWORD, "staff")
    await issue(rig)


async def test_mongodb_srv_url(mongodb: Mongodb, monkeypatch: pytest.MonkeyPatch) -> None:
    records = {"SRV": f"0 0 {mongodb.port} 127.0.0.1.", "TXT": '"authSource=admin&replicaSet=test"'}
    monkeypatch.setattr(
        dns.resolver, "resolve", lambda name, kind, **_: dns.rrset.from_text(name, 60, "IN", kind, records[kind])
    )
    # An SRV target must be in the domain of the URL's host.
    await start(mongodb, connection_url="mongodb+srv://{{username}}:{{password}}@db.0.0.1/shop", **mongodb.tls())


@pytest.mark.parametrize(
    "address",
    [
        *(f"127.0.0.1:1/?{name}=x" for name in URI_OPTIONS_VALIDATOR_MAP if "file" in name or "properties" in name),
        *(f"127.0.0.1:1/?authMechanism={name}" for name in ("MONGODB-AWS", "mongodb-oidc", "GSSAPI", "MONGODB-X509")),
        *("127.0.0.1:1/?w=1;%74lsCAFile=x", "127.0.0.1:1/?tls=true&ssl=false", "127.0.0.1:1/?tls=yes"),
        *("%2Ftmp%2Fdb.sock", "db.sock", "127.0.0.1:1,db.SOCK:1", "[db.sock]", "{{username}}"),
    ],
)
def test_mongodb_url_cannot_use_node_files_or_identity(address: str) -> None:
    with pytest.raises(InvalidArgument):
        parse_url(Target(f"mongodb://{{{{username}}}}:{{{{password}}}}@{address}", ADMIN, (PASSWORD,)))


async def test_mongodb_member_cannot_be_a_unix_socket(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    hello = {"ok": 1, "ismaster": True, "setName": "test", "hosts": ["member.sock"], "maxWireVersion": 21}
    reply, contacted = bytes(5) + bson.encode(hello), set()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        contacted.add(writer.get_extra_info("socket").family.name)
        with contextlib.closing(writer):
            size, request_id = struct.unpack("<ii", await reader.readexactly(8))
            await reader.readexactly(size - 8)
            writer.write(struct.pack("<4i", 16 + len(reply), 0, request_id, 2013) + reply)  # OP_MSG

    seed, member = await asyncio.start_server(serve, "127.0.0.1"), await asyncio.start_unix_server(serve, "member.sock")
    async with seed, member:
        url = f"mongodb://127.0.0.1:{seed.sockets[0].getsockname()[1]}/"
        with pytest.raises(NothingDone):
            await Connections().verify(Config(plugin_name="mongodb-database-plugin", connection_url=url), Deadline(3))
    assert contacted == {"AF_INET"}


async def test_valkey_changes_survive_a_restart(tmp_path: Path) -> None:
    with valkey_server(tmp_path / "acl") as server:
        rig = await start(server)
        name, password, lease_id = await issue(rig)
        assert name in (tmp_path / "acl").read_text()
        await revoke(rig, lease_id)
    with valkey_server(tmp_path / "acl") as server:
        assert not server.logs_in(name, password)
        await (await start(server)).ask("update", "database/rotate-root/db")
    with valkey_server(tmp_path / "acl") as server:
        assert not server.logs_in(ADMIN, PASSWORD)


async def test_valkey_revocation_fails_until_it_is_saved(tmp_path: Path, valkey: Valkey) -> None:
    directory = tmp_path / "present"
    directory.mkdir()
    with valkey_server(directory / "acl") as server:
        rig = await start(server)
        server.admin.replicaof("127.0.0.1", valkey.port)  # where a retry must know that it has deleted the user
        name, _, lease_id = await issue(rig)
        hidden = directory.rename(tmp_path / "hidden")
        with pytest.raises(FailedPrecondition, match="failed to revoke"):
            await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})
        hidden.rename(directory)
        await rig.jobs.expire_leases()
        assert name not in (directory / "acl").read_text()
        await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})


async def test_valkey_revocation_succeeds_if_the_acl_file_was_never_writable(tmp_path: Path) -> None:
    directory = tmp_path / "present"
    directory.mkdir()
    with valkey_server(directory / "acl") as server:
        directory.rename(tmp_path / "hidden")
        rig = await start(server)
        name, password, lease_id = await issue(rig)
        await revoke(rig, lease_id)
        assert not server.logs_in(name, password)
        assert set(server.admin.acl_users()) == {"default", ADMIN}


async def test_valkey_revocation_fails_if_another_cluster_has_saved_the_user(tmp_path: Path) -> None:
    directory = tmp_path / "present"
    directory.mkdir()
    with valkey_server(directory / "acl") as server:
        hidden = directory.rename(tmp_path / "hidden")
        rig = await start(server)
        name, password, lease_id = await issue(rig)
        hidden.rename(directory)
        await issue(await start(server))
        server.admin.acl_load()  # as after a restart
        assert not server.logs_in(SAVED_MARKER, password)
        directory.rename(hidden)
        with pytest.raises(FailedPrecondition, match="failed to revoke"):
            await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})
        assert not server.logs_in(name, password)
        server.admin.execute_command("ACL", "SETUSER", ADMIN, "-acl|save")
        await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})


async def test_valkey_revocation_fails_at_a_node_that_never_had_the_user(valkey: Valkey) -> None:
    with valkey_server() as replica:
        replica.admin.replicaof("127.0.0.1", valkey.port)
        rig = await start(valkey)
        name, password, lease_id = await issue(rig)
        login = {"tls": False, "password": PASSWORD}
        await rig.ask("update", "database/config/db", {"port": replica.port, **login})
        with pytest.raises(FailedPrecondition, match="failed to revoke"):
            await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})
        assert valkey.logs_in(name, password)
        await rig.ask("update", "database/config/db", {"port": valkey.port, **login})
        await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})
        assert not valkey.logs_in(name, password)


async def test_valkey_replica_is_reported(valkey: Valkey) -> None:
    with valkey_server() as server, capture_logs() as logs:
        await start(server)
        server.admin.replicaof("127.0.0.1", valkey.port)
        await start(server)
    assert [entry["event"] for entry in logs].count("database_has_other_nodes") == 1


async def test_role_without_statements_issues_nothing(server: Server) -> None:
    rig = await start(server)
    await rig.ask("update", "database/roles/app", {"creation_statements": []})
    with pytest.raises((FailedPrecondition, InvalidArgument), match="creation_statements"):
        await rig.ask("read", "database/creds/app")
