"""Connections to directories and databases: failover, what counts as a failure, bursts and their cost."""

import asyncio
import socket
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from support.network.faulty_peers import faulty_peer, faulty_udp_peer
from support.network.integrations import directory
from support.node.core_node import CoreNode
from support.node.engines import database_node
from support.servers.postgres import Postgres, postgres
from support.servers.slapd import PASSWORDS, slapd

from holdfast.auth.ldap import LdapMethod
from holdfast.auth.radius import RadiusMethod
from holdfast.core.outbound import attempts, breaker
from holdfast.core.pipeline import side_effects
from holdfast.core.plugin.helpers.ldap import LdapEndpoint, connected
from holdfast.engines.database import attempts as database_attempts
from holdfast.engines.pki.acme import validation
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Unauthenticated, Unavailable

CREATION = """CREATE ROLE "{{name}}" PASSWORD '{{password}}';"""


@pytest.fixture(scope="module")
def database() -> Iterator[Postgres]:
    with postgres() as server:
        yield server


async def count_failures(node: CoreNode) -> dict[int, int]:
    rows = (await node.ask("read", "sys/destinations"))["destinations"]
    return {int(row["address"].rpartition(":")[2]): row["failures"] for row in rows}


async def test_ldap_waits_for_a_dead_first_server_only_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(attempts, "PATIENCE_S", 0.5)
    node = await CoreNode(methods=[LdapMethod()]).bootstrap()
    with slapd(tmp_path) as server, faulty_peer("drops") as dead:
        healthy = urlsplit(server.plain).port
        await node.ask("update", "sys/auth/ldap", {"type": "ldap"})
        await node.ask("update", "auth/ldap/config", {**directory(dead, healthy), "request_timeout": 90})
        await node.auth("auth/ldap/login/ada", {"password": PASSWORDS["ada"]}, token="")
        with pytest.raises(Unauthenticated):
            await node.auth("auth/ldap/login/ada", {"password": "wrong"}, token="")
    assert await count_failures(node) == {dead: 1, healthy: 0}


async def test_postgresql_waits_for_a_dead_first_host_only_once(
    database: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(database_attempts, "PATIENCE_S", 1)
    with faulty_peer("drops") as dead:
        url = database.url.replace("@", f"@127.0.0.1:{dead},") + "&connect_timeout=4"
        node = await database_node(db={**database.config, "connection_url": url})
        await node.ask("update", "database/reset/db")
    assert await count_failures(node) == {dead: 1, database.port: 0}


async def test_a_wrong_password_and_a_slow_statement_are_not_failures(
    database: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = await database_node(db=database.config)
    with pytest.raises(FailedPrecondition):
        await node.ask("update", "database/config/other", {**database.config, "password": "wrong"})
    await node.ask(
        "update", "database/roles/r", {"db_name": "db", "creation_statements": CREATION + "SELECT pg_sleep(2)"}
    )
    await node.ask("update", "database/reset/db")  # leaves an idle connection
    monkeypatch.setattr(database_attempts, "PATIENCE_S", 0.2)
    monkeypatch.setattr(side_effects, "SIDE_EFFECT_S", 0.5)
    with pytest.raises(HoldfastError):
        await node.ask("read", "database/creds/r")
    assert await count_failures(node) == {database.port: 0}


async def test_a_burst_of_credential_requests_waits(database: Postgres) -> None:
    node = await database_node(db=database.config)
    statements = "CREATE ROLE \"{{name}}\"; SELECT pg_sleep(0.02), '{{password}}'"
    await node.ask("update", "database/roles/r", {"db_name": "db", "creation_statements": statements})
    requests: list[asyncio.Task[Any]] = []
    for _ in range(100):
        requests.append(asyncio.create_task(node.ask("read", "database/creds/r", timeout_s=90)))
        await asyncio.sleep(0)
    assert len({user["username"] for user in await asyncio.gather(*requests)}) == 100


@pytest.mark.parametrize("method", ["ldap", "radius"])
async def test_an_ignored_second_factor_opens_no_breaker(method: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(breaker, "FAILURES_TO_OPEN", 1)
    node = await CoreNode(methods=[LdapMethod(), RadiusMethod()]).bootstrap()
    await node.ask("update", "sys/auth/m", {"type": method})
    with faulty_peer("silent") if method == "ldap" else faulty_udp_peer("silent") as port:
        configs = {
            "ldap": {"url": f"ldap://127.0.0.1:{port}", "userdn": "o=acme", "request_timeout": 1},
            "radius": {"host": "127.0.0.1", "port": port, "secret": "s", "read_timeout": 1},
        }
        await node.ask("update", "auth/m/config", configs[method])
        with pytest.raises(Unavailable, match=r"timed out|no valid response"):
            await node.auth("auth/m/login/ada", {"password": "p"}, token="")
    (row,) = (await node.ask("read", "sys/destinations"))["destinations"]
    assert (row["state"], row["failures"], row["last_error"]) == ("failing", 1, "timed out")


@pytest.mark.parametrize("caller", ["acme", "postgresql"])
async def test_a_name_whose_resolution_hangs_delays_no_other_name(
    database: Postgres, caller: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    reached, released = threading.Event(), threading.Event()
    resolve = socket.getaddrinfo

    def hang(host: str, *arguments: Any, **options: Any) -> Any:
        if host != "hung.test":
            return resolve(host, *arguments, **options)
        reached.set()
        released.wait(60)
        raise socket.gaierror

    def connect(host: str) -> Any:
        return database_node(db={**database.config, "connection_url": database.url.replace("127.0.0.1", host)})

    monkeypatch.setattr(socket, "getaddrinfo", hang)
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    challenge = validation.Challenge("http-01", "hung.test", "t", "a")
    hung = asyncio.create_task(validation.check(challenge) if caller == "acme" else connect("hung.test"))
    try:
        async with asyncio.timeout(30):
            while not reached.is_set():
                await asyncio.wait([hung], timeout=0.01)
            assert await asyncio.get_running_loop().getaddrinfo("localhost", None)
            assert await count_failures(await connect("localhost")) == {database.port: 0}
    finally:
        released.set()
        await asyncio.gather(hung, return_exceptions=True)


@pytest.fixture
def ca_loads(monkeypatch: pytest.MonkeyPatch) -> list[ssl.SSLContext]:
    """The contexts that have loaded the system's CAs."""
    contexts = []
    load = ssl.SSLContext.load_default_certs

    def record(context: ssl.SSLContext, *arguments: Any) -> None:
        contexts.append(context)
        load(context, *arguments)

    monkeypatch.setattr(ssl.SSLContext, "load_default_certs", record)
    return contexts


def test_ldap_connections_share_a_context_only_with_the_same_settings(tmp_path: Path, ca_loads: list[Any]) -> None:
    with slapd(tmp_path) as server:
        for _ in range(3):
            with connected(LdapEndpoint(url=server.secure, insecure_tls=True), server.secure, 30) as connection:
                assert connection.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
        assert len(ca_loads) <= 1
        with pytest.raises(ssl.SSLCertVerificationError), connected(LdapEndpoint(url=server.secure), server.secure, 30):
            pass


@pytest.mark.parametrize("tls", ["preferred", "true"])
async def test_mysql_connections_load_the_system_cas_once(tls: str, ca_loads: list[Any]) -> None:
    with faulty_peer("refuses") as port:
        url = "{{username}}:{{password}}" + f"@tcp(127.0.0.1:{port})/?tls={tls}"
        config = {"plugin_name": "mysql-database-plugin", "connection_url": url, "username": "a", "password": "b"}
        for _ in range(3):
            with pytest.raises(HoldfastError, match="cannot be reached"):
                await database_node(db=config)
    assert len(ca_loads) <= 1
