"""One connection of the HTTP server without a socket, so that a test controls every byte and every loop iteration."""

import asyncio
import contextlib
import struct
from collections.abc import AsyncIterator, Sequence
from typing import Any, NamedTuple
from unittest import mock

import hpack

from holdfast.gateways.asgi import App, Receive, Scope, Send
from holdfast.gateways.http.connection import Connection
from holdfast.gateways.http.connection_limit import ConnectionLimit
from holdfast.gateways.http.http2 import PREFACE
from holdfast.gateways.http.server import Server
from holdfast.gateways.http.settings import ListenerSettings

DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = range(10)
END_STREAM, END_HEADERS = 1, 4
PEER = ("127.0.0.1", 5000)
_SOCKET = mock.Mock()


class Frame(NamedTuple):
    kind: int
    flags: int
    stream: int
    payload: bytes = b""

    def encode(self) -> bytes:
        return struct.pack(">IBI", len(self.payload) << 8 | self.kind, self.flags, self.stream) + self.payload

    @property
    def code(self) -> int:
        """The error code of RST_STREAM or GOAWAY."""
        return int.from_bytes(self.payload[-4:])


HTTP2_START = PREFACE + Frame(SETTINGS, 0, 0).encode()


def request_frame(stream: int, *extra: tuple[str, str], flags: int = END_STREAM, path: str = "/") -> bytes:
    """Return a HEADERS frame that does not depend on earlier frames."""
    fields = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "a"), *extra]
    block = hpack.Encoder().encode([hpack.NeverIndexedHeaderTuple(*field) for field in fields])
    return Frame(HEADERS, flags | END_HEADERS, stream, block).encode()


async def echo(scope: Scope, receive: Receive, send: Send) -> None:
    """Respond with the client's address, the method, the path and the body."""
    body, more = b"", True
    while more:
        event = await receive()
        body, more = body + event["body"], event["more_body"]
    host = scope["client"][0] if scope["client"] else "unix"
    body = f"{host} {scope['method']} {scope['path']} ".encode() + body
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"%d" % len(body))]})
    await send({"type": "http.response.body", "body": body})


class Wire(asyncio.Transport):
    """The client's end of the connection.

    unread_max: how much output may be unread before the server is told to pause.
    """

    def __init__(self, connection: Connection) -> None:
        super().__init__({"socket": _SOCKET})
        self.connection = connection
        self.output = bytearray()
        self.unread_max = 2**40
        self.reading = True
        self.ended = self.aborted = self._closing = False

    async def send(self, data: bytes, chunk_bytes: int = 256_000) -> int:
        """Deliver bytes while the server reads. Return how many it accepted."""
        sent = 0
        while sent < len(data) and self.reading and not self._closing:
            self.connection.data_received(data[sent : sent + chunk_bytes])
            sent += chunk_bytes
            await self.settle()
        return min(sent, len(data))

    async def settle(self) -> None:
        """Run the event loop until the server has stopped producing output."""
        size = -1
        while size != len(self.output):
            size = len(self.output)
            for _ in range(8):
                await asyncio.sleep(0)

    def take(self) -> bytes:
        """Read the output."""
        output, self.output = bytes(self.output), bytearray()
        if self.connection.write_blocked:
            self.connection.resume_writing()
        return output

    def take_frames(self, *kinds: int) -> Sequence[Frame]:
        """Read the output, and return its HTTP/2 frames of these types."""
        output, frames, position = self.take(), [], 0
        while position < len(output):
            length_and_kind, flags, stream = struct.unpack_from(">IBI", output, position)
            start, position = position + 9, position + 9 + (length_and_kind >> 8)
            frames.append(Frame(length_and_kind & 0xFF, flags, stream, output[start:position]))
        return [frame for frame in frames if frame.kind in kinds]

    def write(self, data: Any) -> None:
        self.output += data
        if len(self.output) > self.unread_max and not self.connection.write_blocked:
            self.connection.pause_writing()

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def write_eof(self) -> None:
        self.ended = True

    def is_closing(self) -> bool:
        return self._closing

    def close(self) -> None:
        if not self._closing:
            self.ended = self._closing = True
            asyncio.get_running_loop().call_soon(self.connection.connection_lost, None)

    def abort(self) -> None:
        self.aborted = True
        self.close()


@contextlib.asynccontextmanager
async def connect(app: App = echo, *, stall_s: float = 60.0, **settings: Any) -> AsyncIterator[Wire]:
    """Open a plain HTTP connection to `app`. settings: the listener's."""
    listener = ListenerSettings(bind="", **settings)
    server = Server(app, (), listener, tls_context=None, limit=ConnectionLimit(), stall_s=stall_s)
    wire = Wire(Connection(server, PEER))
    wire.connection.connection_made(wire)
    try:
        yield wire
    finally:
        wire.close()
        await server.stop(1.0)
