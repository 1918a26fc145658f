"""A WebSocket on which only the server sends messages, over an upgraded exchange (`gateways/asgi.py`).

The `websockets` package checks the handshake, and encodes and parses the frames.
"""

import asyncio
import logging
import time
from contextlib import suppress

from websockets.datastructures import Headers
from websockets.exceptions import InvalidHandshake
from websockets.frames import DATA_OPCODES, CloseCode, Frame
from websockets.http11 import Request
from websockets.protocol import State
from websockets.server import ServerProtocol

from holdfast.gateways.asgi import UPGRADED_DATA, Receive, Scope, Send
from holdfast.proto.errors import InvalidArgument

RECEIVED_BURST_BYTES = 4096
RECEIVED_BYTES_PER_S = 256
"""A client needs to send only control frames. One that sends more is disconnected."""

_REASON_BYTES_MAX = 123
_HANDSHAKE_HEADERS = frozenset((b"connection", b"upgrade", b"sec-websocket-key", b"sec-websocket-version"))

_SILENT = logging.Logger("websockets", logging.CRITICAL + 1)  # noqa: LOG001 - no setting may enable it
"""The library would log frames, which contain the names of secrets."""


class WebSocket:
    """The server's side. Raises InvalidArgument if the request is not a valid handshake."""

    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self._receive = receive
        self._send = send
        self._protocol = ServerProtocol(state=State.OPEN, max_size=RECEIVED_BURST_BYTES, logger=_SILENT)
        self._accept_key = self._check_handshake(scope)
        self._sending = asyncio.Lock()
        """Many frames are written in parts, and a pong must not come between them."""
        self.is_accepted = False

    def _check_handshake(self, scope: Scope) -> str:
        fields = [(name, value) for name, value in scope["headers"] if name in _HANDSHAKE_HEADERS]
        try:
            headers = Headers([(name.decode(), value.decode("ascii")) for name, value in fields])
            return self._protocol.process_request(Request("/", headers))[0]
        except InvalidHandshake, ValueError:
            raise InvalidArgument(
                "the WebSocket handshake is invalid: it needs the headers Connection: Upgrade, Upgrade: websocket,"
                " Sec-WebSocket-Key and Sec-WebSocket-Version: 13"
            ) from None

    @property
    def is_open(self) -> bool:
        """Whether messages can be sent."""
        return self.is_accepted and self._protocol.state is State.OPEN

    async def accept(self) -> None:
        """Complete the handshake."""
        accept = (b"sec-websocket-accept", self._accept_key.encode())
        headers = [(b"upgrade", b"websocket"), (b"connection", b"Upgrade"), accept]
        self.is_accepted = True
        await self._send({"type": "http.response.start", "status": 101, "headers": headers})
        await self.flush()

    def queue_text(self, text: bytes) -> None:
        """Add a message in UTF-8 to the next `flush`, unless the client has begun to close."""
        if self.is_open:
            self._protocol.send_text(text)

    def queue_ping(self) -> None:
        """Add a ping to the next `flush`, so that proxies keep an idle connection open."""
        if self.is_open:
            self._protocol.send_ping(b"")

    async def respond_until_closed(self) -> None:
        """Respond to the client's control frames until it closes, disconnects or breaks the protocol."""
        allowance = float(RECEIVED_BURST_BYTES)
        checked_s = time.monotonic()
        with suppress(OSError):
            while self.is_open and (event := await self._receive())["type"] == UPGRADED_DATA:
                now_s = time.monotonic()
                allowance = min(RECEIVED_BURST_BYTES, allowance + (now_s - checked_s) * RECEIVED_BYTES_PER_S)
                allowance -= len(event["data"])
                checked_s = now_s
                if allowance >= 0:
                    self._protocol.receive_data(event["data"])
                frames = self._protocol.events_received()
                has_message = any(isinstance(frame, Frame) and frame.opcode in DATA_OPCODES for frame in frames)
                if (allowance < 0 or has_message) and self._protocol.state is State.OPEN:
                    self._protocol.fail(CloseCode.POLICY_VIOLATION, "send no messages, and only a few pings")
                await self.flush()

    async def close(self, code: int = CloseCode.NORMAL_CLOSURE, reason: str = "") -> None:
        """Send a close frame, unless one was sent, and end the exchange."""
        if self.is_open:
            self._protocol.send_close(code, reason.encode()[:_REASON_BYTES_MAX].decode(errors="ignore"))
        await self._send({"type": "http.response.body", "body": b"".join(self._protocol.data_to_send())})

    async def flush(self) -> None:
        """Send the queued frames. Waits while the client does not read."""
        body = b"".join(self._protocol.data_to_send())
        async with self._sending:
            await self._send({"type": "http.response.body", "body": body, "more_body": True})
