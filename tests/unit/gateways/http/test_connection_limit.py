"""At the connection limit, a new client replaces the longest idle one. Clients that have left cause no work."""

import asyncio
import contextlib
import resource
import socket
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.node.gateway import served
from support.node.http_wire import GOAWAY, HTTP2_START, Frame, echo, request_frame

from holdfast.gateways.asgi import Receive, Scope, Send
from holdfast.gateways.http import connection, exchange
from holdfast.gateways.http.connection_limit import ConnectionLimit, connections_max
from holdfast.gateways.http.server import Server
from holdfast.gateways.http.settings import ListenerSettings
from holdfast.gateways.http.sockets import bind_tcp

QUICK = b"GET /quick HTTP/1.1\r\nHost: a\r\n\r\n"
SLOW = QUICK.replace(b"quick", b"slow")


class Port:
    """A server with room for two connections. It responds to /slow once `released` is set."""

    def __init__(self) -> None:
        self.started = asyncio.Queue[str]()
        self.released = asyncio.Event()
        self.writers: list[asyncio.StreamWriter] = []
        self.limit = ConnectionLimit()
        self.limit.capacity = 2
        sockets = bind_tcp(("127.0.0.1", 0))
        self.address = sockets[0].getsockname()
        settings = ListenerSettings(bind="")
        self.server = Server(self._serve, sockets, settings, tls_context=None, limit=self.limit, stall_s=60)

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.started.put_nowait(scope["path"])
        if scope["path"] == "/slow":
            await self.released.wait()
        await echo(scope, receive, send)

    async def send(self, request: bytes) -> asyncio.StreamReader:
        reader, writer = await asyncio.open_connection(*self.address)
        self.writers.append(writer)
        writer.write(request)
        return reader

    async def get(self, request: bytes = QUICK) -> asyncio.StreamReader:
        reader = await self.send(request)
        await reader.readuntil(b"/quick ")
        return reader


@contextlib.asynccontextmanager
async def open_port() -> AsyncIterator[Port]:
    port = Port()
    yield port
    for writer in port.writers:
        writer.close()
    await port.server.stop(1)


def test_file_descriptors_are_reserved_for_storage() -> None:
    assert [connections_max(files) for files in (1024, 28_192, resource.RLIM_INFINITY)] == [512, 20_000, 24_576]


async def test_longest_idle_connection_is_replaced() -> None:
    async with open_port() as port:
        older, newer = await port.get(), await port.get()
        port.writers[0].write(QUICK)
        await older.readuntil(b"/quick ")
        await port.get()
        assert await newer.read() == b""
        assert not older.at_eof()
        assert port.limit.reached == 1


async def test_replaced_http2_connection_is_told_its_last_stream() -> None:
    async with open_port() as port:
        idle = await port.get(HTTP2_START + request_frame(1, path="/quick"))
        await port.get()
        await port.get()
        assert (await idle.read()).endswith(Frame(GOAWAY, 0, 0, (1).to_bytes(4) + bytes(4)).encode())


async def test_connections_with_open_requests_are_never_replaced() -> None:
    async with open_port() as port:
        busy = [await port.send(request) for request in (SLOW, HTTP2_START + request_frame(1, path="/slow"))]
        for _ in busy:
            await port.started.get()
        waiting = await port.send(QUICK)
        while not port.limit.reached:  # noqa: ASYNC110
            await asyncio.sleep(0)
        port.released.set()
        for reader in busy:
            await reader.readuntil(b"/slow ")
        await waiting.readuntil(b"/quick ")


async def test_connection_with_an_unread_request_is_not_idle() -> None:
    async with open_port() as port:
        await port.get()
        assert port.limit.find_longest_idle() is not None
        port.writers[0].write(QUICK)
        assert port.limit.find_longest_idle() is None


async def test_connection_that_never_sent_a_request_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    async with open_port() as port:
        monkeypatch.setattr(connection, "SILENT_S", 0)
        monkeypatch.setattr(connection, "HEAD_TIMEOUT_S", 3600)
        await port.send(SLOW)
        silent = await port.send(b"")
        await port.get()
        assert await silent.read() == b""


async def send_and_leave(address: tuple[str, int], data: bytes) -> bytes:
    """Send data and close the sending side before the server runs. Return the start of its response."""
    with socket.create_connection(address) as client:
        client.sendall(data)
        client.shutdown(socket.SHUT_WR)
        client.setblocking(False)
        return await asyncio.get_running_loop().sock_recv(client, 12)


async def test_abandoned_request_is_skipped_on_a_busy_server(monkeypatch: pytest.MonkeyPatch) -> None:
    async with open_port() as port:
        monkeypatch.setattr(exchange, "BUSY_REQUESTS", 0)
        assert await send_and_leave(port.address, QUICK) == b""
        assert port.started.empty()
        assert await send_and_leave(port.address, b"GET / HTTP/1.0\r\n\r\n") == b"HTTP/1.1 200", (
            "this client still reads"
        )


async def test_abandoned_handshake_is_skipped(tmp_path: Path) -> None:
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), hello, server_hostname="a").do_handshake()
    async with served(tmp_path, {}) as front:
        assert await send_and_leave(("127.0.0.1", front.listener.port), hello.read()) == b""
