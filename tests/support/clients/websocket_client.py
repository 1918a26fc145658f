"""A blocking WebSocket client without threads.

The library's own one reads and writes a TLS socket from two threads, and so loses about one handshake in 300.
"""

import socket
import ssl
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from websockets.client import ClientProtocol
from websockets.datastructures import Headers
from websockets.frames import Close, Frame, Opcode
from websockets.http11 import Response
from websockets.uri import parse_uri

WAIT_S = 60.0


class WebSocketClient:
    """response: that to the handshake, which may be a rejection."""

    def __init__(self, connection: socket.socket, protocol: ClientProtocol, headers: Headers) -> None:
        self._connection = connection
        self._received: deque[Frame | Response] = deque()
        self.protocol = protocol
        request = protocol.connect()
        request.headers.update(headers)
        protocol.send_request(request)
        self.response = self._next()

    def receive(self, opcode: Opcode = Opcode.TEXT) -> bytes:
        """Send what was queued in `protocol`, and return the next frame with this opcode, skipping pings and pongs."""
        while (frame := self._next()).opcode is not opcode:
            assert frame.opcode in (Opcode.PING, Opcode.PONG), f"unexpected frame: {frame}"
        return bytes(frame.data)

    def messages(self) -> Iterator[bytes]:
        """Yield the text messages until the server closes the stream."""
        while (frame := self._next()).opcode is not Opcode.CLOSE:
            if frame.opcode is Opcode.TEXT:
                yield bytes(frame.data)

    def await_close(self) -> tuple[int, str]:
        close = Close.parse(self.receive(Opcode.CLOSE))
        return close.code, close.reason

    def _next(self) -> Frame | Response:
        while not self._received:
            with suppress(ConnectionError, ssl.SSLEOFError):  # a late pong fails, but the close frame can be read
                self._connection.sendall(b"".join(self.protocol.data_to_send()))
            data = self._connection.recv(65536)
            assert data, "the connection ended without a close frame"
            self.protocol.receive_data(data)
            self._received += self.protocol.events_received()
        return self._received.popleft()


@contextmanager
def open_websocket(
    url: str, token: str, context: ssl.SSLContext | None, earlier: Sequence[tuple[str, str]] = ()
) -> Iterator[WebSocketClient]:
    """earlier: the headers before the token."""
    headers = Headers([*earlier, ("X-Vault-Token", token)])
    uri = parse_uri(url)
    connection = socket.create_connection((uri.host, uri.port), WAIT_S)
    with connection if context is None else context.wrap_socket(connection, server_hostname=uri.host) as stream:
        yield WebSocketClient(stream, ClientProtocol(uri), headers)
