"""Unary gRPC calls to and from a plugin. With grpc.aio, they cost more CPU time than the rest of a request."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from urllib.parse import quote, unquote

import structlog
from grpc import StatusCode

from holdfast.common.tasks import BackgroundTasks
from holdfast.core.plugin_host.framing import (
    INT31_MAX,
    RECEIVED_BYTES_MAX,
    STREAMS_MAX,
    Endpoint,
    Stream,
    encode_headers,
)

SOCKETS_MAX = 4
"""The limit on a plugin's connections to a server. It needs one, and replaces it after a long pause."""

_MESSAGE_CHARS_MAX = 1000
_CONTENT_TYPE = ("content-type", "application/grpc")
_RESPONSE_HEADERS = encode_headers(((":status", "200"), _CONTENT_TYPE))
_SUCCESS = encode_headers((("grpc-status", "0"),))
_CODES = {b"%d" % code.value[0]: code for code in StatusCode}

Handler = Callable[[str, bytes], Awaitable[bytes]]
"""Takes a method's path and its encoded argument, and returns the encoded result. Raises RpcError."""

log = structlog.stdlib.get_logger(__name__)


class RpcError(Exception):
    """A call failed. A plugin's message can contain secrets, so it is not part of the exception's text."""

    def __init__(self, code: StatusCode, message: str = "") -> None:
        super().__init__(code.name)
        self.code, self.message = code, message


class Client(Endpoint):
    """Calls a plugin. It never repeats a call. metadata: sent with every call."""

    def __init__(self, metadata: Sequence[tuple[str, str]]) -> None:
        super().__init__(is_client=True)
        self._metadata = metadata
        self._headers: dict[str, bytes] = {}
        self._responses: dict[int, asyncio.Future[Stream]] = {}

    @property
    def is_usable(self) -> bool:
        """Whether the socket is open and has stream IDs left."""
        return self._last_stream_id < INT31_MAX and not self.closed

    async def call(self, method: str, argument: bytes) -> bytes:
        """Return the encoded result of a call. Raises RpcError."""
        if not self.is_usable:
            raise RpcError(StatusCode.UNAVAILABLE)
        if method not in self._headers:
            target = (":method", "POST"), (":scheme", "http"), (":path", method), (":authority", "localhost")
            self._headers[method] = encode_headers((*target, _CONTENT_TYPE, ("te", "trailers"), *self._metadata))
        stream = self._open(self._last_stream_id + 2)
        self._responses[stream.id] = self._loop.create_future()
        try:
            self._send(stream, self._headers[method], _pack(argument))
            response = await self._responses[stream.id]
        finally:
            del self._responses[stream.id]
            self._cancel(stream)
        if (status := response.headers.get(b"grpc-status", b"")) != b"0":
            message = unquote(response.headers.get(b"grpc-message", b""))
            raise RpcError(_CODES.get(status, StatusCode.UNAVAILABLE), message)
        return _unpack(response.body)

    def connection_lost(self, _error: Exception | None) -> None:
        """Fail the calls in progress."""
        for stream_id in self._responses:
            self._on_received(Stream(stream_id))

    def _on_received(self, stream: Stream) -> None:
        if not (response := self._responses[stream.id]).done():
            response.set_result(stream)


class Server:
    """Serves the calls of one plugin. A call continues if the plugin cancels it, and counts against the limits."""

    def __init__(self, handler: Handler) -> None:
        self._handler = handler
        self.sockets: set[Endpoint] = set()
        self._tasks = BackgroundTasks()
        self._argument_bytes = 0

    def accept(self) -> asyncio.Protocol:
        """Return the protocol for a new socket."""
        return _ServerSocket(self)

    async def stop(self) -> None:
        """Close the sockets, and cancel the calls in progress."""
        for endpoint in tuple(self.sockets):
            endpoint.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def start_call(self, endpoint: _ServerSocket, stream: Stream) -> None:
        """Run a request's handler in a task."""
        if len(self._tasks) >= 2 * STREAMS_MAX or self._argument_bytes > RECEIVED_BYTES_MAX:
            endpoint.reject(stream, RpcError(StatusCode.RESOURCE_EXHAUSTED, "too many calls are in progress: retry"))
            return
        self._argument_bytes += len(stream.body)
        self._tasks.spawn(self._serve(endpoint, stream))

    async def _serve(self, endpoint: _ServerSocket, stream: Stream) -> None:
        try:
            method = stream.headers.get(b":path", b"").decode("latin-1")
            endpoint.respond(stream, await self._handler(method, _unpack(stream.body)))
        except RpcError as error:
            endpoint.reject(stream, error)
        except Exception as error:  # noqa: BLE001 - the plugin would otherwise wait forever
            log.error("plugin_callback_failed", problem=type(error).__name__)
            endpoint.reject(stream, RpcError(StatusCode.INTERNAL, "the call failed: see the node's log"))
        finally:
            self._argument_bytes -= len(stream.body)


class _ServerSocket(Endpoint):
    def __init__(self, server: Server) -> None:
        super().__init__(is_client=False)
        self._server = server

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._server.sockets.add(self)
        if len(self._server.sockets) > SOCKETS_MAX:
            self.close()

    def connection_lost(self, _error: Exception | None) -> None:
        self._server.sockets.discard(self)

    def respond(self, stream: Stream, result: bytes) -> None:
        self._send(stream, _RESPONSE_HEADERS, _pack(result), _SUCCESS)

    def reject(self, stream: Stream, error: RpcError) -> None:
        message = quote(error.message[:_MESSAGE_CHARS_MAX], errors="replace")
        trailers = ("grpc-status", str(error.code.value[0])), ("grpc-message", message)
        self._send(stream, _RESPONSE_HEADERS, b"", encode_headers(trailers))

    def _on_received(self, stream: Stream) -> None:
        self._server.start_call(self, stream)


def _pack(message: bytes) -> bytes:
    return len(message).to_bytes(5) + message  # the first byte says that it is not compressed


def _unpack(body: bytearray) -> bytes:
    if int.from_bytes(body[:5]) != len(body) - 5:
        raise RpcError(StatusCode.INTERNAL, "the body must be exactly one uncompressed message")
    return bytes(body[5:])
