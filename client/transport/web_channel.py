"""gRPC-Web over HTTP/1.1, for an address whose proxy does not pass gRPC on.

`WebChannel` has the part of `grpc.Channel` that the client uses, so retries, failover, watches and snapshots do not
know which of the two they use. Failures have gRPC's statuses and phrases, which `grpc_errors.py` classifies.
"""

import contextlib
import http.client
import math
import selectors
import socket
import threading
import time
from collections.abc import Callable, Generator, Iterable, Mapping
from typing import Any, Self
from urllib.parse import unquote

from grpc import StatusCode
from grpc.aio import AioRpcError, Metadata

from holdfast.client.config import ClientConfig
from holdfast.client.session import Transport
from holdfast.client.transport.channels import ANSWER_BYTES_MAX, connect_timeout_ms
from holdfast.client.transport.dialer import Dialer
from holdfast.client.transport.grpc_errors import DETAILS_KEY, HTTP_STATUS_KEY, PORT_SELECTED_KEY
from holdfast.client.transport.http_tls import tls_context
from holdfast.common.http import USER_AGENT, HttpError, UntrustedCertificate
from holdfast.common.unpadded_base64 import STANDARD, decode_unpadded

IDLE_MAX, IDLE_S_MAX = 8, 4.0
"""The number of idle connections, and their timeout. It is below common proxies' timeouts, which start at 5 s."""

_CONTENT_TYPE = "application/grpc-web+proto"
_PREFIX_BYTES = 5
_STATUS_FRAME = 0x80
_CODES = {str(code.value[0]): code for code in StatusCode}
_KEEPALIVE = {"TCP_KEEPIDLE": 20, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 2}
"""Detects a dead connection within half a minute, like the gRPC channel's pings."""

Pairs = Iterable[tuple[str, str]]


def _failure(code: StatusCode, text: str, *trailers: tuple[str, str | bytes]) -> AioRpcError:
    """Return an error that both the blocking and the asyncio client catch."""
    return AioRpcError(code, Metadata(), Metadata(*trailers), text)


class WebChannel:
    """Keep-alive connections to one address. Thread-safe. The constructor raises LocalError."""

    def __init__(self, config: ClientConfig, address: str) -> None:
        self._address = config.locate(address)
        self._connect_timeout_s = connect_timeout_ms(config) / 1000
        self._tls = tls_context(config) if config.uses_tls(address) else None
        self._dialer = Dialer(config, self._tls)
        self._lock = threading.RLock()  # the garbage collector may end a call in any thread
        self._idle: list[tuple[http.client.HTTPConnection, float]] = []
        self._calls: set[WebCall] = set()
        self._closed = False

    def unary_stream(
        self, method: str, request_serializer: Callable[[Any], bytes], response_deserializer: Callable[[bytes], Any]
    ) -> Callable[..., WebCall]:
        """Return the function that creates a call. Nothing is sent until the call is iterated."""

        def create(request: Any, *, timeout: float = math.inf, metadata: Pairs = (), **_options: Any) -> WebCall:
            body = _frame(request_serializer(request))
            return WebCall(self, method, body, metadata, timeout, response_deserializer)

        return create

    def unary_unary(self, method: str, **codecs: Any) -> Callable[..., Any]:
        """Return the function that sends one message and returns the response."""
        create = self.unary_stream(method, **codecs)
        return lambda request, **options: create(request, **options).result()

    def stream_unary(
        self, method: str, request_serializer: Callable[[Any], bytes], response_deserializer: Callable[[bytes], Any]
    ) -> Callable[..., Any]:
        """Return the function that sends several messages and returns the response."""

        def send(requests: Iterable[Any], *, timeout: float, metadata: Pairs) -> Any:
            body = (_frame(request_serializer(request)) for request in requests)
            return WebCall(self, method, body, metadata, timeout, response_deserializer).result()

        return send

    def close(self) -> None:
        """Cancel the calls in progress, and close all connections."""
        with self._lock:
            self._closed = True
            idle, self._idle, calls = self._idle, [], list(self._calls)
        for connection, _ in idle:
            connection.close()
        for call in calls:
            call.cancel()

    def acquire(self, call: WebCall, timeout_s: float) -> http.client.HTTPConnection:
        """Return an idle or a new connection for a call. Raises HttpError."""
        with self._lock:
            self._calls.add(call)
            if self._closed:
                call.cancel()
            while self._idle:
                connection, since_s = self._idle.pop()
                if time.monotonic() - since_s < IDLE_S_MAX and not _is_readable(connection.sock):
                    return connection
                connection.close()
        connection = http.client.HTTPConnection(self._address)
        connection.auto_open = 0  # it would reconnect without TLS
        connection.default_port = 443 if self._tls else 80
        connection.sock = self._dialer.open_socket(self._address, min(timeout_s, self._connect_timeout_s))
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _KEEPALIVE.items():
            if hasattr(socket, name):
                connection.sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        return connection

    def release(self, call: WebCall, connection: http.client.HTTPConnection | None) -> None:
        """End a call, and keep its connection if that is still open."""
        with self._lock:
            self._calls.discard(call)
            if connection is None or connection.sock is None:
                return
            if self._closed or len(self._idle) >= IDLE_MAX:
                connection.close()
            else:
                self._idle.append((connection, time.monotonic()))


class PortProbe(WebChannel):
    """The channel of an address whose port is not selected. As an attempt, the probe has deadlines and retries."""

    def acquire(self, call: WebCall, timeout_s: float) -> http.client.HTTPConnection:  # noqa: ARG002
        """Select the port, and make the client repeat the attempt. Raises HttpError if neither port responds."""
        self._dialer.select_port(self._address, min(timeout_s, self._connect_timeout_s))
        raise _failure(StatusCode.UNAVAILABLE, "failed to connect: the port was unknown", (PORT_SELECTED_KEY, ""))


CHANNELS = {Transport.GRPC_WEB: WebChannel, Transport.PORT_PROBE: PortProbe}


class WebCall:
    """One call, as an iterator of its response messages. Iteration raises AioRpcError, which is a grpc.RpcError."""

    def __init__(
        self,
        channel: WebChannel,
        method: str,
        body: bytes | Iterable[bytes],
        metadata: Pairs,
        timeout_s: float,
        parse: Callable[[bytes], Any],
    ) -> None:
        self._channel = channel
        self._deadline_s = time.monotonic() + timeout_s
        self._lock = threading.RLock()
        self._socket: socket.socket | None = None
        self._cancelled = False
        headers = {"Content-Type": _CONTENT_TYPE, "User-Agent": USER_AGENT, **dict(metadata)}
        if timeout_s < math.inf:
            headers["grpc-timeout"] = f"{min(math.ceil(timeout_s * 1000), 99_999_999)}m"
        self._parse = parse
        self._reading = threading.Lock()
        self._messages = self._run(method, body, headers)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        with self._reading:
            return self._parse(next(self._messages))

    def result(self) -> Any:
        """Return the single response message."""
        messages = list(self)
        if len(messages) != 1:
            raise _failure(StatusCode.INTERNAL, f"the response has {len(messages)} messages")
        return messages[0]

    def cancel(self) -> None:
        """Make the call fail, unless it has ended. May be called from any thread."""
        with self._lock, contextlib.suppress(OSError):
            self._cancelled = True
            if self._socket is not None:  # SSLSocket.shutdown would drop the TLS state that another thread is using
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
        if self._reading.acquire(blocking=False):  # otherwise the reader releases the connection when it fails
            try:
                self._messages.close()
            finally:
                self._reading.release()

    def _run(self, method: str, body: bytes | Iterable[bytes], headers: dict[str, str]) -> Generator[bytes]:
        connection, complete = None, False
        try:
            connection = self._connect()
            with contextlib.closing(self._send(connection, method, body, headers)) as response:
                status = yield from self._receive(response)
                with contextlib.suppress(OSError, http.client.HTTPException):  # the outcome is already known
                    complete = not response.read(1)
        except TimeoutError:
            raise _failure(StatusCode.DEADLINE_EXCEEDED, "deadline exceeded") from None
        except OSError, ValueError, http.client.HTTPException:
            code = StatusCode.CANCELLED if self._cancelled else StatusCode.UNAVAILABLE
            raise _failure(code, "the connection was closed") from None
        finally:
            with self._lock:
                self._socket = None
            if connection is not None and (self._cancelled or not complete):
                connection.close()
            self._channel.release(self, connection)
        if status.get("grpc-status") != "0":
            raise _error_of(status)

    def _connect(self) -> http.client.HTTPConnection:
        try:
            return self._channel.acquire(self, self._deadline_s - time.monotonic())
        except UntrustedCertificate as error:
            cause = "hostname verification" if "mismatch" in str(error) else "certificate verify failed"
            raise _failure(StatusCode.UNAVAILABLE, f"failed to connect: {cause}: {error}") from None
        except HttpError as error:
            raise _failure(StatusCode.UNAVAILABLE, f"failed to connect: {error}") from None

    def _send(
        self,
        connection: http.client.HTTPConnection,
        method: str,
        body: bytes | Iterable[bytes],
        headers: dict[str, str],
    ) -> http.client.HTTPResponse:
        with self._lock:
            self._socket = connection.sock
        self._apply_deadline()
        try:
            connection.request("POST", method, body, headers)
        except TimeoutError:
            raise
        except OSError:
            self._stop_sending()  # a server that rejects an upload responds and stops reading
        self._apply_deadline()
        return connection.getresponse()

    def _stop_sending(self) -> None:
        """Stop sending, so that a server that still waits for the body responds or disconnects."""
        assert self._socket is not None
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_WR)

    def _receive(self, response: http.client.HTTPResponse) -> Generator[bytes, None, Mapping[str, str]]:
        """Yield the messages, and return the fields of the status."""
        if response.getheader("grpc-status") is not None:
            return {name.lower(): value for name, value in response.getheaders()}
        if response.status != 200 or not response.getheader("content-type", "").startswith("application/grpc-web"):
            raise _failure(StatusCode.UNKNOWN, "", (HTTP_STATUS_KEY, str(response.status)))
        while True:
            prefix = self._read(response, _PREFIX_BYTES)
            if (size := int.from_bytes(prefix[1:], "big")) > ANSWER_BYTES_MAX:
                raise _failure(StatusCode.RESOURCE_EXHAUSTED, "received a message larger than max")
            content = self._read(response, size)
            if prefix[0] & _STATUS_FRAME:
                fields = (line.partition(":") for line in content.decode("latin-1").split("\r\n"))
                return {name.lower(): value.strip() for name, _, value in fields}
            yield content

    def _read(self, response: http.client.HTTPResponse, size: int) -> bytes:
        content = bytearray()
        while len(content) < size:
            self._apply_deadline()
            if not (more := response.read1(size - len(content))):
                raise ConnectionError
            content += more
        return bytes(content)

    def _apply_deadline(self) -> None:
        """Limit the next socket operation to the remaining time. Raises OSError if the call is over."""
        assert self._socket is not None
        remaining_s = self._deadline_s - time.monotonic()
        if self._cancelled or remaining_s <= 0:
            raise ConnectionError if self._cancelled else TimeoutError
        self._socket.settimeout(None if remaining_s == math.inf else remaining_s)


def _frame(message: bytes) -> bytes:
    return b"\0" + len(message).to_bytes(4, "big") + message


def _error_of(status: Mapping[str, str]) -> AioRpcError:
    try:
        details = decode_unpadded(status.get(DETAILS_KEY, ""), STANDARD, strict=False)
    except ValueError:
        details = b""
    code = _CODES.get(status.get("grpc-status", ""), StatusCode.UNKNOWN)
    return _failure(code, unquote(status.get("grpc-message", "")), (DETAILS_KEY, details))


def _is_readable(idle: socket.socket) -> bool:
    """Return whether the server has closed an idle connection."""
    with selectors.DefaultSelector() as selector:
        selector.register(idle, selectors.EVENT_READ)
        return bool(selector.select(0))
