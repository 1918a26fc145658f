"""The outbound HTTP client, built on urllib3's connections.

Every request has a deadline that covers the whole response, and a size limit. The caller supplies the TLS context
(see `tls.py`) and the proxy, if any. The client does not follow redirects, retry or decompress, and its errors never
quote a request or a response. It connects through `network/`.
"""

import asyncio
import contextlib
import http.client
import io
import logging
import math
import re
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import IO, Any, Self, cast
from urllib.parse import SplitResult, urlsplit

import urllib3
from urllib3.connection import HTTPConnection

from holdfast.common.network.connect import is_too_old, open_socket, tls_handshake, verifies_name
from holdfast.common.network.errors import NoAllowedAddress, StepFailed
from holdfast.common.network.resolver import SERVER_NAMES
from holdfast.common.proxy import Proxy, ProxyServer
from holdfast.common.tls import client_context, create_context, tls_reason

USER_AGENT = "holdfast"

_HEADER_BYTES_MAX = 256 * 1024
_BUFFER_BYTES = 8192  # the most by which headers can exceed their limit
_CHUNK_BYTES = 16 * 1024
_NONBLOCKING_SEND_BYTES = 12 * 1024
"""Fits into the send buffer of an idle socket."""
_NONBLOCKING_RECEIVE_BYTES = 16 * 1024
"""Limits the time that an event loop spends on one response."""
_TIMER_SLACK_S = 0.01
"""An event loop's timers may fire early, and a deadline would then look like an outage."""
_WORD = re.compile(r"[!-~]+")
_X509_HAS_EXPIRED = 10
_FAILURES = (OSError, ValueError, http.client.HTTPException, urllib3.exceptions.HTTPError)

logging.getLogger("urllib3.connection").setLevel(logging.ERROR)  # its warnings quote URLs and malformed headers


class HttpError(ConnectionError):
    """No complete response arrived. The message is a short reason, such as "Connection refused"."""

    was_sent = False
    """Set by a caller that connects ahead of its request, if the server may have received the request."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.strerror = reason  # where code that handles any OSError looks for a reason that is safe to log


class UntrustedCertificate(HttpError):
    """The server's certificate failed verification. The message is OpenSSL's reason."""


class ExpiredCertificate(UntrustedCertificate):
    """The server's certificate has expired."""


class AddressNotAllowed(HttpError):
    """The caller allows none of the host's addresses."""


class TimedOut(HttpError):
    """The deadline passed, or the server was silent for too long."""


class ResponseTooLarge(HttpError):
    """The response exceeds the size limit."""


@dataclass(frozen=True)
class Limits:
    """The limits of one request.

    total_s: the time for connecting, sending and receiving the whole response.
    bytes_max: the size of the response body.
    idle_s: the longest wait for any single step, such as connecting or receiving more data.
    truncate: whether a larger body is cut off instead of raising ResponseTooLarge.
    connect_s: the time for connecting, for a caller that does so ahead of its request."""

    total_s: float
    bytes_max: int
    idle_s: float = math.inf
    truncate: bool = False
    connect_s: float = math.inf


@dataclass(frozen=True)
class Response:
    """An HTTP response. Header names are case-insensitive."""

    status: int
    headers: Mapping[str, str] = field(repr=False)
    body: bytes = field(repr=False)


def request(
    method: str,
    url: str,
    *,
    limits: Limits,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
    tls: ssl.SSLContext | None = None,
    proxy: Proxy | None = None,
) -> Response:
    """Send one request over a new connection. Blocks. Raises HttpError."""
    with _translated():
        target = format_target(urlsplit(url))
    with Connection(url, tls=tls, proxy=proxy) as connection:
        headers = {"Connection": "close", **(headers or {})}
        return connection.request(method, target, limits=limits, body=body, headers=headers)


def format_target(url: SplitResult) -> str:
    """Return a URL's path and query as in a request line. `urlunsplit` would double a leading "//"."""
    return (url.path or "/") + (f"?{url.query}" if url.query else "")


class Connection:
    """A keep-alive connection to the scheme, host and port of a URL. Blocks, and serves one thread at a time.

    tls: for https; the system's CAs are trusted without it.
    server_name: the name to verify in the certificate, if not the URL's host.
    proxy: used if it applies to the host.
    tunnel: whether plain HTTP also passes the proxy with CONNECT, as it must after `detach`.
    allows: selects the numeric addresses that may be contacted."""

    def __init__(
        self,
        url: str,
        *,
        tls: ssl.SSLContext | None = None,
        server_name: str = "",
        proxy: Proxy | None = None,
        tunnel: bool = False,
        allows: Callable[[str], bool] | None = None,
    ) -> None:
        self._allows = allows
        with _translated():
            parts = urlsplit(url)
            if parts.scheme not in ("http", "https") or not parts.hostname:
                raise HttpError("the URL must begin with http:// or https:// and name a host")
            self._default_port = 443 if parts.scheme == "https" else 80
            self._host, self._port = parts.hostname, parts.port or self._default_port
        self._origin = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
        self._tls = (tls or client_context()) if parts.scheme == "https" else None
        self._server_name = server_name or self._host.rstrip(".")
        self._proxy = None if proxy is None else proxy.server_for(parts.scheme, self._host)
        self._tunnels = tunnel or self._tls is not None
        self._http: HTTPConnection | None = None
        self._socket: socket.socket | None = None
        self._used = False
        self._opened_s = 0.0
        self._next_hop = (self._host, self._port) if self._proxy is None else (self._proxy.host, self._proxy.port)
        self._address = ""
        self._meter = _Meter()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    @property
    def is_open(self) -> bool:
        """Whether there is a socket."""
        return self._http is not None and self._http.sock is not None

    @property
    def is_connected(self) -> bool:
        """Whether there is a socket, and the server has not closed it."""
        return self._http is not None and self._http.is_connected

    @property
    def is_too_old(self) -> bool:
        """Whether a pool should replace the socket."""
        return is_too_old(self._next_hop[0], self._opened_s)

    @property
    def has_moved(self) -> bool:
        """Whether the server's name has lost the socket's address."""
        return self.is_open and SERVER_NAMES.has_moved(self._next_hop[0], self._address)

    def connect(self, timeout_s: float, total_s: float = math.inf) -> None:
        """Connect ahead of `request`, for a caller that must know that nothing was sent. Raises HttpError.

        timeout_s: for TCP, and again for the proxy's tunnel and TLS. total_s: for everything, with the name lookup.
        """
        self._meter.start(total_s, timeout_s)
        with self.closed_on_failure():
            stream = self._open_socket()
            self._meter.start(min(timeout_s, self._meter.remaining_s()), timeout_s)
            self._establish(stream)

    def request(
        self,
        method: str,
        target: str,
        *,
        limits: Limits,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        consume: Callable[[IO[bytes]], None] | None = None,
    ) -> Response:
        """Send a request for a path and query, connecting first if necessary. Raises HttpError.

        consume: reads the body of a 200 response as a stream. The size limit applies only to what it leaves unread.
        """
        sent = urllib3.HTTPHeaderDict({"User-Agent": USER_AGENT})
        sent.update(headers or {})
        if body is not None:
            sent["Content-Length"] = str(len(body))
        if self._proxy is not None and not self._tunnels:
            target = self._origin + target
            sent.update(self._proxy.headers)
        self._meter.start(limits.total_s, limits.idle_s)
        with self.closed_on_failure():
            connection = self._http
            if connection is None or (self._used and not connection.is_connected):
                connection = self._establish(self._open_socket())
            self._used = True
            connection.timeout = self._meter.timeout_s()
            chunks = None if body is None else self._chunks(connection, body)
            connection.request(method, target, chunks, sent, preload_content=False, decode_content=False)
            with contextlib.closing(connection.getresponse()) as response:
                self._meter.header_bytes = math.inf
                if consume is not None and response.status == 200:
                    consume(cast("IO[bytes]", response))
                content = _read(response, limits.bytes_max + 1)
            if len(content) > limits.bytes_max:
                self.close()
            return _limited(response.status, response.headers, content, limits)

    def prepare(
        self, method: str, target: str, *, limits: Limits, body: bytes, headers: Mapping[str, str]
    ) -> Exchange | None:
        """Return a request that an event loop can send, or None unless it is small and plain, and a socket is open.

        headers: without Host, User-Agent and the framing.
        """
        if self._socket is None or (self._proxy is not None and not self._tunnels):
            return None
        host = f"[{self._host}]" if ":" in self._host else self._host.rstrip(".")
        lines = [
            f"{method} {target} HTTP/1.1",
            f"Host: {host}" if self._port == self._default_port else f"Host: {host}:{self._port}",
            "Accept-Encoding: identity",
            f"User-Agent: {USER_AGENT}",
            *(f"{name}: {value}" for name, value in headers.items()),
            f"Content-Length: {len(body)}",
        ]
        text = "".join(lines)
        if not (text.isascii() and text.isprintable() and _WORD.fullmatch(target)):
            return None
        message = "\r\n".join((*lines, "", "")).encode() + body
        if len(message) > _NONBLOCKING_SEND_BYTES:
            return None
        return Exchange(self, self._socket, method, message, limits)

    def detach(self) -> socket.socket:
        """Hand the socket of `connect` to a caller that streams. The caller closes it."""
        assert self._http is not None
        assert self._socket is not None
        connected, self._http.sock = self._socket, None
        self.close()
        return connected

    def abort(self) -> None:
        """Make a request in progress fail. Unlike the other methods, this may be called from any thread."""
        if (connected := self._socket) is not None:
            with contextlib.suppress(OSError):
                # SSLSocket.shutdown would also drop the TLS state, which the other thread is using.
                socket.socket.shutdown(connected, socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the connection. The next request opens a new one."""
        connection, self._http, self._socket = self._http, None, None
        if connection is not None:
            connection.close()

    def _open_socket(self) -> socket.socket:
        self.close()
        # A proxy receives its password before any certificate is verified.
        verified = verifies_name(self._tls) and not (self._proxy and self._proxy.headers)
        return open_socket(
            *self._next_hop,
            verified=verified,
            timeout_s=self._meter.timeout_s(),
            total_s=self._meter.remaining_s(),
            allows=self._allows,
        )

    def _establish(self, stream: socket.socket) -> HTTPConnection:
        connection = self._http = _OverSocket(self._host, self._port)
        connection.auto_open = 0  # it would reconnect without TLS
        connection.default_port = self._default_port  # type: ignore[misc]
        connection.response_class = self._meter.response  # type: ignore[assignment]
        connection.sock = stream
        self._opened_s = time.monotonic()
        self._address = stream.getpeername()[0]
        connection.connect()
        if self._proxy is not None and self._tunnels:
            self._open_tunnel(stream, self._proxy)
        if self._tls is not None:  # urllib3's HTTPSConnection would modify the context, which threads share
            connection.sock.settimeout(self._meter.timeout_s())
            with tls_handshake():
                connection.sock = self._tls.wrap_socket(connection.sock, server_hostname=self._server_name)
        self._socket, self._used = connection.sock, False
        return connection

    def _open_tunnel(self, stream: socket.socket, proxy: ProxyServer) -> None:
        """Send CONNECT. The libraries report its status only in a message, together with the proxy's own text."""
        host = f"[{self._host}]" if ":" in self._host else self._host.encode("idna").decode()
        lines = [f"CONNECT {host}:{self._port} HTTP/1.1", f"Host: {host}:{self._port}"]
        lines += [f"{name}: {value}" for name, value in proxy.headers.items()]
        stream.sendall("".join(f"{line}\r\n" for line in (*lines, "")).encode())
        with self._meter.response(stream, method="CONNECT") as response:
            response.begin()
        if not 200 <= response.status < 300:
            advice = "its user name and password" if response.status == 407 else "that it allows and reaches the server"
            raise HttpError(f"the proxy responded to CONNECT with status {response.status}; check {advice}")

    def _chunks(self, connection: HTTPConnection, body: bytes) -> Iterator[bytes]:
        """Split a request body, so that the deadline also holds for a server that reads slowly."""
        for start in range(0, len(body), _CHUNK_BYTES):
            connection.sock.settimeout(self._meter.timeout_s())
            yield body[start : start + _CHUNK_BYTES]

    @contextlib.contextmanager
    def closed_on_failure(self) -> Iterator[None]:
        """Close the connection if the `with` block fails, and turn its error into HttpError."""
        try:
            with _translated("" if self._proxy is None else ", using the proxy"):
                yield
        except BaseException:
            self.close()
            raise


class Exchange:
    """One request that waits on the event loop; see `Connection.prepare`. Its methods raise HttpError."""

    def __init__(
        self, connection: Connection, stream: socket.socket, method: str, message: bytes, limits: Limits
    ) -> None:
        self._connection = connection
        self._socket = stream
        self._method = method
        self._message = message
        self._limits = limits
        self._received = bytearray()
        self._meter = _Meter()
        self._meter.start(limits.total_s, limits.idle_s)

    async def start(self) -> Response | None:
        """Send the request. Return the response if it is small and arrives at once; otherwise call `finish`."""
        with self._connection.closed_on_failure():
            timeout_s = self._meter.timeout_s()
            self._socket.settimeout(0)
            self._socket.sendall(self._message)
            await _wait_readable(self._socket, timeout_s)
            try:
                return self._parse(_RecordingReader(self._socket, self._received))
            except _WouldBlock:
                return None

    def finish(self) -> Response:
        """Receive the rest of the response. Blocks."""
        with self._connection.closed_on_failure():
            rest = _ReplayingReader(self._socket, self._received)
            self._meter.header_bytes = _HEADER_BYTES_MAX
            return self._parse(_MeteredReader(rest, self._socket, self._meter))

    def _parse(self, raw: io.RawIOBase) -> Response:
        with http.client.HTTPResponse(_Received(b""), method=self._method) as response:  # type: ignore[arg-type]
            response.fp = io.BufferedReader(raw)
            response.begin()
            self._meter.header_bytes = math.inf
            content = _read(response, self._limits.bytes_max + 1)
        is_too_large = len(content) > self._limits.bytes_max
        if response.length and not is_too_large:
            raise http.client.IncompleteRead(b"")
        if response.will_close or is_too_large or response.status < 200:
            self._connection.close()
        return _limited(response.status, urllib3.HTTPHeaderDict(response.getheaders()), content, self._limits)


async def _wait_readable(stream: socket.socket, timeout_s: float) -> None:
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    descriptor = stream.fileno()
    loop.add_reader(descriptor, readable.set)
    try:
        async with asyncio.timeout(timeout_s + _TIMER_SLACK_S):
            await readable.wait()
    finally:
        loop.remove_reader(descriptor)


async def probe(address: str, port: int, host: str, target: str, *, tls: bool, limits: Limits) -> Response:
    """GET a path from a host that an untrusted client chose, at an IP address that the caller has checked.

    This runs on the event loop, so slow hosts cannot exhaust threads. It uses no proxy and does not verify the host's
    certificate. It stops reading after `limits.bytes_max`, which includes the headers. Raises HttpError."""
    context = None
    if tls:
        context = create_context(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    name = f"[{host}]" if ":" in host else host
    lines = (f"GET {target} HTTP/1.1", f"Host: {name}", f"User-Agent: {USER_AGENT}", "Accept: */*", "Connection: close")
    received = b""
    with _translated():
        async with asyncio.timeout(limits.total_s):
            reader, writer = await asyncio.open_connection(
                address, port, ssl=context, server_hostname=host if tls else None
            )
            with contextlib.closing(writer):
                writer.write("".join(f"{line}\r\n" for line in (*lines, "")).encode())
                await writer.drain()
                while len(received) <= limits.bytes_max and (more := await reader.read(_CHUNK_BYTES)):
                    received += more
        response = http.client.HTTPResponse(_Received(received), method="GET")  # type: ignore[arg-type]
        response.begin()
        headers = urllib3.HTTPHeaderDict(response.getheaders())
        return _limited(response.status, headers, response.read(limits.bytes_max + 1), limits)


def translate(error: BaseException, suffix: str = "") -> HttpError:
    """Convert an error of the socket, TLS or HTTP layer to one that is safe to show."""
    while isinstance(error, urllib3.exceptions.HTTPError) and (cause := error.__cause__ or error.__context__):
        error = cause
    if isinstance(error, HttpError):
        return error
    if isinstance(error, NoAllowedAddress):
        return AddressNotAllowed(str(error))
    if isinstance(error, ssl.SSLCertVerificationError):
        has_expired = getattr(error, "verify_code", None) == _X509_HAS_EXPIRED
        return (ExpiredCertificate if has_expired else UntrustedCertificate)(tls_reason(error))
    if isinstance(error, TimeoutError):
        return TimedOut(f"{error if isinstance(error, StepFailed) else 'timed out'}{suffix}")
    if reason := tls_reason(error):
        return HttpError(f"TLS: {reason}{suffix}")
    return HttpError(f"{getattr(error, 'strerror', None) or type(error).__name__}{suffix}")


@contextlib.contextmanager
def _translated(suffix: str = "") -> Iterator[None]:
    try:
        yield
    except _FAILURES as error:
        raise translate(error, suffix) from None


def _read(response: urllib3.HTTPResponse | http.client.HTTPResponse, size: int) -> bytes:
    """Read up to `size` bytes. Only a read that finds the end of the body detects that the body is incomplete."""
    content = bytearray()
    while len(content) < size and (more := response.read(min(size - len(content), 4 * _CHUNK_BYTES))):
        content += more
    return bytes(content)


def _limited(status: int, headers: Mapping[str, str], body: bytes, limits: Limits) -> Response:
    if len(body) > limits.bytes_max and not limits.truncate:
        raise ResponseTooLarge(f"the response is larger than {limits.bytes_max} bytes")
    return Response(status, headers, body[: limits.bytes_max])


class _OverSocket(HTTPConnection):
    """Uses the socket that it has been given."""

    def _new_conn(self) -> socket.socket:
        return cast("socket.socket", self.sock)


class _Meter:
    """The time and the header bytes that the current request has left.

    A socket timeout alone restarts with every byte received, so a server could prolong a response without limit."""

    def __init__(self) -> None:
        self.start(0, 0)

    def start(self, total_s: float, idle_s: float) -> None:
        self._deadline, self._idle_s = time.monotonic() + total_s, idle_s
        self.header_bytes: float = _HEADER_BYTES_MAX

    def remaining_s(self) -> float:
        return self._deadline - time.monotonic()

    def timeout_s(self) -> float:
        """Return the timeout of the next socket operation. Raises TimeoutError after the deadline."""
        remaining_s = self.remaining_s()
        if remaining_s <= 0:
            raise TimeoutError
        return min(remaining_s, self._idle_s)

    def response(self, sock: socket.socket, *args: Any, **kwargs: Any) -> http.client.HTTPResponse:
        """Create a response whose reads are metered."""
        response = http.client.HTTPResponse(sock, *args, **kwargs)
        response.fp = io.BufferedReader(_MeteredReader(response.fp.detach(), sock, self), _BUFFER_BYTES)
        return response


class _MeteredReader(io.RawIOBase):
    def __init__(self, raw: Any, sock: socket.socket, meter: _Meter) -> None:
        self._raw, self._socket, self._meter = raw, sock, meter

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if self._meter.header_bytes <= 0:
            raise ResponseTooLarge(f"the response headers are larger than {_HEADER_BYTES_MAX} bytes")
        self._socket.settimeout(self._meter.timeout_s())
        count: int = self._raw.readinto(buffer)
        self._meter.header_bytes -= count
        return count

    def close(self) -> None:
        self._raw.close()
        super().close()


class _WouldBlock(Exception):
    """The rest of a response needs a thread."""


class _RecordingReader(io.RawIOBase):
    """Reads what a non-blocking socket has, and keeps a copy, because http.client cannot resume parsing."""

    def __init__(self, stream: socket.socket, received: bytearray) -> None:
        self._socket = stream
        self._received = received

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if (room := _NONBLOCKING_RECEIVE_BYTES - len(self._received)) <= 0:
            raise _WouldBlock
        try:
            count = self._socket.recv_into(buffer, min(len(buffer), room))
        except BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise _WouldBlock from None
        self._received += buffer[:count]
        return count


class _ReplayingReader(io.RawIOBase):
    """Reads the copy of a `_RecordingReader`, and then the socket."""

    def __init__(self, stream: socket.socket, received: bytearray) -> None:
        self._socket = stream
        self._received = io.BytesIO(received)

    def readinto(self, buffer: Any) -> int:
        return self._received.readinto(buffer) or self._socket.recv_into(buffer)


class _Received:
    """Presents received bytes as the socket that http.client parses a response from."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def makefile(self, _mode: str) -> io.BytesIO:
        return io.BytesIO(self._data)
