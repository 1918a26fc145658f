"""Outbound connections survive a slow or dead name server, a dead address and a move."""

import socket
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest
from support.fakes.stub_http_server import stub_http_server
from support.network.names import NAME, NameServer, silent_address
from urllib3 import ProxyManager
from urllib3.connection import HTTPConnection
from urllib3.exceptions import ProxyError

from holdfast.audit_devices.common.transports import Datagrams, Streams
from holdfast.auth.common import http_client
from holdfast.common import http
from holdfast.common.network import connect, resolver
from holdfast.common.network.errors import LookupFailed
from holdfast.common.network.libraries import grpc_target, route_urllib3
from holdfast.common.network.race import KEEPALIVE_S, Race
from holdfast.common.network.resolver import SERVER_NAMES, UNVERIFIED_S, Resolver
from holdfast.common.proxy import Proxy
from holdfast.core.outbound import pools

LONG_S = 3600


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server.look_up)
    yield server
    server.responds.set()
    SERVER_NAMES.wait_for_lookups(LONG_S)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(SERVER_NAMES, "_clock", lambda: clock.now_s)
    return clock


@pytest.fixture
def port() -> Iterator[int]:
    """A listener that accepts connections and sends nothing."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]


def resolve(*, verified: bool = False, using: Resolver = SERVER_NAMES) -> list[str]:
    return using.resolve(NAME, verified=verified, slow_s=LONG_S).addresses


def test_only_verified_callers_use_old_addresses(names: NameServer, clock: SimpleNamespace) -> None:
    resolve()
    names.addresses = []
    clock.now_s = UNVERIFIED_S - 1
    assert resolve() == ["127.0.0.1"]
    clock.now_s = UNVERIFIED_S
    with pytest.raises(LookupFailed):
        resolve()
    assert resolve(verified=True) == ["127.0.0.1"]


def test_deleted_name_ends_unverified_use_at_once(names: NameServer) -> None:
    resolve()
    names.addresses = []
    names.error = socket.EAI_NONAME
    with pytest.raises(LookupFailed):
        resolve()


@pytest.mark.parametrize("content", ["", "[]", '{"a": 1}', f'{{"{NAME}": ["other.test"]}}'])
def test_addresses_survive_a_restart_for_verified_callers(names: NameServer, tmp_path: Path, content: str) -> None:
    (tmp_path / "names").write_text(content)
    SERVER_NAMES.persist_in(tmp_path / "names")
    resolve()
    names.addresses = []
    restarted = Resolver()
    restarted.persist_in(tmp_path / "names")
    assert resolve(verified=True, using=restarted) == ["127.0.0.1"]
    with pytest.raises(LookupFailed):
        resolve(using=restarted)


def test_lookup_is_outside_the_connect_timeout(names: NameServer, port: int) -> None:
    names.responds.clear()
    threading.Timer(0.1, names.responds.set).start()
    connect.open_socket(NAME, port, verified=False, timeout_s=0.05).close()


def test_slow_lookup_enters_the_race(names: NameServer, port: int) -> None:
    names.addresses = ["127.0.0.2"]
    resolve()
    names.addresses = ["127.0.0.1"]
    names.responds.clear()
    race = Race(SERVER_NAMES.resolve(NAME, verified=True), port, LONG_S)
    with silent_address("127.0.0.2", port), closing(race):
        assert race.advance() is None
        names.responds.set()
        while (stream := race.advance()) is None:
            race.selector.select(race.pause_s)
    stream.close()
    assert race.winner == "127.0.0.1"


def test_http_skips_dead_addresses_and_sets_keepalive(names: NameServer, port: int) -> None:
    names.addresses = ["127.0.0.2", "127.0.0.3", "127.0.0.1"]
    with silent_address("127.0.0.2", port), http.Connection(f"http://{NAME}:{port}") as connection:
        connection.connect(LONG_S)
        with connection.detach() as stream:
            assert stream.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
            assert stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == KEEPALIVE_S


def test_libraries_skip_a_dead_address(names: NameServer, port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(HTTPConnection, "_new_conn", None)
    route_urllib3()
    names.addresses = ["127.0.0.2", "127.0.0.1"]
    with silent_address("127.0.0.2", port), closing(HTTPConnection(NAME, port, timeout=LONG_S)) as connection:
        connection.connect()
        assert grpc_target(f"{NAME}:{port}", LONG_S)[0] == f"127.0.0.1:{port}"


def test_grpc_sends_the_server_name_without_the_port(names: NameServer) -> None:
    names.addresses = ["127.0.0.1"]
    received: list[str | None] = []
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.sni_callback = lambda _stream, name, _context: received.append(name)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        target, naming = grpc_target(f"{NAME}:{listener.getsockname()[1]}", LONG_S)
        options = [*naming.items(), ("grpc.enable_http_proxy", 0)]
        with grpc.secure_channel(target, grpc.ssl_channel_credentials(), options) as channel:
            call = channel.unary_unary("/service/method").future(b"")
            while not received:  # the first connection only finds the address
                with listener.accept()[0] as stream, suppress(OSError):
                    context.wrap_socket(stream, server_side=True).close()
            call.cancel()
    assert received == [NAME]


def test_urllib3_keeps_a_plugins_source_address_and_options(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(HTTPConnection, "_new_conn", None)
    route_urllib3()
    with closing(HTTPConnection("127.0.0.1", port, source_address=("127.0.0.2", 0))) as connection:
        connection.connect()
        assert connection.sock.getsockname()[0] == "127.0.0.2"
    hop_limit = (socket.IPPROTO_IP, socket.IP_TTL)
    with closing(HTTPConnection("127.0.0.1", port, socket_options=[(*hop_limit, 7)])) as connection:
        connection.connect()
        assert connection.sock.getsockopt(*hop_limit) == 7


def test_urllib3_accepts_an_ipv6_proxy_and_no_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(HTTPConnection, "_new_conn", None)
    route_urllib3()
    with ProxyManager("http://[::1]:1", retries=False) as proxy, pytest.raises(ProxyError) as raised:
        proxy.request("GET", f"https://{NAME}")
    assert "cannot be resolved" not in str(raised.value.original_error)


@pytest.mark.parametrize("exposure", ["plain", "unverified", "proxy password"])
def test_http_sends_no_secret_to_an_old_address(
    names: NameServer, clock: SimpleNamespace, port: int, exposure: str
) -> None:
    resolve()
    names.addresses = []
    clock.now_s = UNVERIFIED_S
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = exposure != "unverified"
    proxy = Proxy(f"http://a:b@{NAME}:{port}") if exposure == "proxy password" else None
    url = f"{'http' if exposure == 'plain' else 'https'}://{NAME}:{port}"
    with pytest.raises(http.HttpError, match="cannot be resolved"):
        http.Connection(url, tls=context, proxy=proxy).connect(1)


@pytest.mark.parametrize(
    ("addresses", "step"),
    [([], "cannot be resolved"), (["127.0.0.2"], "connecting timed out"), (["127.0.0.3"], "Connection refused")],
)
def test_error_names_the_step(names: NameServer, port: int, addresses: list[str], step: str) -> None:
    names.addresses = addresses
    with silent_address("127.0.0.2", port), pytest.raises(http.HttpError, match=step):
        http.Connection(f"http://{NAME}:{port}").connect(0.05)


def test_login_waits_longer_for_a_response_than_for_a_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_client, "TIMEOUT_S", 0.5)
    with stub_http_server(lambda _: time.sleep(0.6) or (200, b"ok")) as url:
        assert http_client.fetch("the server", url) == b"ok"


def test_pool_replaces_an_old_connection_only_while_its_name_resolves(
    names: NameServer, clock: SimpleNamespace, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pools, "IDLE_S", float("inf"))
    with pools.PooledConnection(f"http://{NAME}:{port}") as connection:
        connection.connect(LONG_S)
        assert connection.is_connected
        connection._opened_s -= connect.AGE_MAX_S
        assert not connection.is_connected
        names.addresses = []
        clock.now_s = UNVERIFIED_S
        assert connection.is_connected


@pytest.mark.parametrize("kind", [Streams, Datagrams])
async def test_audit_transport_reconnects_only_after_a_move(
    names: NameServer, clock: SimpleNamespace, port: int, kind: type[Streams | Datagrams]
) -> None:
    transport = kind((NAME, port), bytes)
    with socket.create_server(("127.0.0.2", port)):
        await transport.connect(LONG_S)
        for addresses in (["127.0.0.2", "127.0.0.1"], [], ["127.0.0.2"]):
            names.addresses = addresses
            clock.now_s += resolver.REFRESH_S
            assert not await transport.connect(LONG_S)
            SERVER_NAMES.wait_for_lookups(LONG_S)
        assert await transport.connect(LONG_S)
        await transport.close()
