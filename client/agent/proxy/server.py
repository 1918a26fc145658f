"""The agent's HTTP listeners, on TCP ports or Unix sockets, with one thread per connection.

The standard library's server suffices for the few clients on one machine, and needs no extra package.
"""

import contextlib
import json
import logging
import os
import re
import socket
import socketserver
import ssl
import stat
import struct
import sys
import threading
import traceback
from collections.abc import Iterable, Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import quote

from holdfast.client.agent.proxy.disconnects import DisconnectWatch
from holdfast.client.agent.proxy.messages import ProxyResponse, Request, Unreachable
from holdfast.client.agent.proxy.settings import ListenerSettings, ServerTls
from holdfast.client.local_errors import LocalError
from holdfast.client.system.files import resolve_owner, set_owner
from holdfast.client.system.sockets import unix_family
from holdfast.common.tls import create_context

log = logging.getLogger("holdfast.agent")

_CLOSE_ALERT_S = 2.0
"""The time to send TLS's close alert, and to wait for the client's."""

CONNECTIONS_MAX = 512
"""The maximum number of connections per listener. Further connections are closed."""

BODY_BYTES_MAX = 32 * 1024 * 1024
"""The maximum request body size, the same as Vault's."""

IDLE_S, STALL_S = 300.0, 30.0
"""The idle timeout between requests, and the read timeout within a request."""

POLL_S = 0.5
"""The shutdown polling interval, which bounds how long closing a listener takes."""

_UNQUOTED = "".join(chr(code) for code in range(0x21, 0x7F))
_METHODS = frozenset(
    f"do_{method}" for method in ("GET", "HEAD", "LIST", "SCAN", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
)
_CHUNK = re.compile(rb"([0-9A-Fa-f]{1,8})[ \t]*(?:;[^\r\n]*)?\r?\n")
_VERSIONS = {"tls12": ssl.TLSVersion.TLSv1_2, "tls13": ssl.TLSVersion.TLSv1_3}


class Serves(Protocol):
    """A request handler. Raises Unreachable."""

    def __call__(self, request: Request, at: ListenerSettings) -> ProxyResponse: ...


class Listener:
    """One listener. Raises LocalError if its address is in use or a TLS file cannot be loaded."""

    def __init__(self, at: ListenerSettings, serves: Serves) -> None:
        self.at = at
        self._tls = _context(at.tls)
        try:
            self._server = (_UnixServer if at.path else _TcpServer)(self, serves)
        except OSError as problem:
            raise LocalError(f"the agent cannot listen on {at}: {problem.strerror}.", field="listener") from None
        self._thread = threading.Thread(target=self._server.serve_forever, args=(POLL_S,), daemon=True)
        self._thread.start()

    @property
    def port(self) -> int:
        """The TCP port that was bound, which is useful if port 0 was requested."""
        return int(self._server.server_address[1])

    def secured(self, connection: socket.socket) -> socket.socket:
        """Wrap a connection in TLS if the listener uses it. Raises OSError."""
        return connection if self._tls is None else self._tls.wrap_socket(connection, server_side=True)

    def reload(self) -> None:
        """Reload the certificate for new connections. On failure, raises LocalError and keeps the old one."""
        self._tls = _context(self.at.tls)

    def close(self) -> None:
        """Stop accepting connections."""
        self._server.shutdown()
        self._server.server_close()
        if self.at.path:
            Path(self.at.path).unlink(missing_ok=True)


class _Server(socketserver.ThreadingMixIn, socketserver.TCPServer):
    daemon_threads = True
    block_on_close = False
    allow_reuse_address = True
    request_queue_size = 128

    def __init__(self, listener: Listener, serves: Serves) -> None:
        self.listener = listener
        self.serves = serves
        self._slots = threading.BoundedSemaphore(CONNECTIONS_MAX)
        super().__init__(self._bind_address(), _Handler)

    def _bind_address(self) -> Any:
        raise NotImplementedError

    def process_request(self, request: Any, client_address: Any) -> None:
        if self._slots.acquire(blocking=False):
            super().process_request(request, client_address)
        else:
            log.warning("%s already has %d connections: rejected a new one", self.listener.at, CONNECTIONS_MAX)
            self.shutdown_request(request)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        try:
            super().process_request_thread(request, client_address)
        finally:
            self._slots.release()

    def handle_error(self, request: Any, client_address: Any) -> None:  # noqa: ARG002
        """Ignore client disconnects. Log only the type and location of other errors, which may contain secrets."""
        error = sys.exc_info()[1]
        if error is not None and not isinstance(error, OSError | ValueError):
            place = traceback.extract_tb(error.__traceback__)[-1]
            log.error("a request failed: %s in %s, line %s", type(error).__name__, place.name, place.lineno)


class _TcpServer(_Server):
    def __init__(self, listener: Listener, serves: Serves) -> None:
        addresses = socket.getaddrinfo(listener.at.host, listener.at.port, type=socket.SOCK_STREAM)
        self._address: Any
        self.address_family, _, _, _, self._address = min(addresses)  # prefer IPv4, as Vault Agent does
        super().__init__(listener, serves)

    def _bind_address(self) -> Any:
        return self._address


class _UnixServer(_Server):
    address_family = unix_family()

    def _bind_address(self) -> Any:
        return self.listener.at.path

    def server_bind(self) -> None:
        """Bind the socket with mode 0600, then set its owner and mode. A stale socket file is replaced."""
        at = self.listener.at
        with contextlib.suppress(FileNotFoundError):
            if stat.S_ISSOCK(os.lstat(at.path).st_mode) and not _is_served(at.path):
                os.unlink(at.path)
        before = os.umask(0o177)
        try:
            super().server_bind()
        finally:
            os.umask(before)
        set_owner(at.path, *resolve_owner(at.user, at.group))
        os.chmod(at.path, at.mode)


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    protocol_version = default_request_version = "HTTP/1.1"
    wbufsize = 64 * 1024

    def setup(self) -> None:
        self.request.settimeout(STALL_S)
        self.request = self.server.listener.secured(self.request)
        if self.server.address_family != unix_family():
            self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        super().setup()

    def handle_one_request(self) -> None:
        self.connection.settimeout(IDLE_S)
        super().handle_one_request()

    def finish(self) -> None:
        try:
            super().finish()
        finally:
            self.request.close()  # with TLS, not the socket that the server closes

    def serve(self) -> None:
        """Handle one request."""
        self.connection.settimeout(STALL_S)
        try:
            response = self.server.serves(self._parse_request(), self.server.listener.at)
        except _BadRequest as problem:
            response, self.close_connection = rejection(problem.status, str(problem)), True
        except Unreachable as problem:
            response = rejection(500, str(problem))
        try:
            self._send(response)
            self.wfile.flush()
        finally:
            if response.after_send is not None:
                response.after_send()

    def __getattr__(self, name: str) -> Any:
        """Dispatch the `do_METHOD` lookups of the base class to `serve`."""
        if name in _METHODS:
            return self.serve
        raise AttributeError(name)

    def _parse_request(self) -> Request:
        if not self.path.startswith("/"):
            raise _BadRequest(400, "the request target must be a path: the agent is not a forward proxy")
        headers = tuple((name, value) for name, value in self.headers.items() if name.lower() != "x-vault-token")
        token = (self.headers.get("X-Vault-Token") or "").strip()
        return Request(self.command, quote(self.path, safe=_UNQUOTED, encoding="latin-1"), headers, self._body(), token)

    def _body(self) -> bytes:
        length, coding = self.headers.get("Content-Length"), self.headers.get("Transfer-Encoding")
        if coding is not None and length is None and coding.strip().lower() == "chunked":
            return b"".join(self._chunks())
        if coding is not None or not (length or "0").isdecimal():
            raise _BadRequest(400, "the request has an invalid Content-Length or Transfer-Encoding")
        return self._read(int(length or 0))

    def _chunks(self) -> Iterator[bytes]:
        left = BODY_BYTES_MAX
        while True:
            size = _CHUNK.fullmatch(self.rfile.readline(1024))
            if size is None:
                raise _BadRequest(400, "the request has invalid chunked encoding")
            if not int(size[1], 16):
                break
            yield self._read(int(size[1], 16), left)
            left -= int(size[1], 16)
            self.rfile.readline(3)
        while self.rfile.readline(1024).strip():  # trailers
            pass

    def _read(self, count: int, most: int = BODY_BYTES_MAX) -> bytes:
        if count > most:
            raise _BadRequest(
                413, f"the agent forwards at most {BODY_BYTES_MAX} bytes: send this request directly to a node"
            )
        data = self.rfile.read(count)
        if len(data) < count:
            raise _BadRequest(400, "the request body is truncated")
        return data

    def _send(self, response: ProxyResponse) -> None:
        self.send_response_only(response.status)
        for name, value in response.headers:
            self.send_header(name, value)
        silent = self.command == "HEAD" or response.status in (204, 304)
        length = len(response.body) if isinstance(response.body, bytes) else response.length
        chunked = length is None and self.request_version != "HTTP/1.0"
        if chunked:
            self.send_header("Transfer-Encoding", "chunked")
        elif length is not None and not silent:
            self.send_header("Content-Length", str(length))
        else:
            self.close_connection = self.close_connection or not silent
        if self.close_connection:
            self.send_header("Connection", "close")
        self.end_headers()
        if silent:
            return
        if isinstance(response.body, bytes):
            self.wfile.write(response.body)
            return
        try:
            self.wfile.flush()  # a stream such as sys/monitor may be silent for long
            framing = self._closing_as_framing() if length is None and not chunked else contextlib.nullcontext()
            with framing, DisconnectWatch(self.connection, response.interrupt) as watch:
                for piece in response.body:
                    self.wfile.write(b"%x\r\n%b\r\n" % (len(piece), piece) if chunked else piece)
                    self.wfile.flush()
                    watch.note_progress()
            if chunked:
                self.wfile.write(b"0\r\n\r\n")
        except Unreachable:
            self.close_connection = True  # the missing bytes or final chunk signal the failure

    @contextlib.contextmanager
    def _closing_as_framing(self) -> Iterator[None]:
        """Send a body whose end only the close marks. Any early close, also by the process's exit, is a reset."""
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        yield
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 0, 0))
        if isinstance(self.connection, ssl.SSLSocket):
            self.connection.settimeout(_CLOSE_ALERT_S)
            with contextlib.suppress(OSError):
                self.connection.unwrap()

    def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> None:  # noqa: ARG002
        """Send the base class's errors as JSON."""
        self.close_connection = True
        self._send(rejection(405 if code == 501 else code, message or "malformed HTTP request"))

    def log_message(self, *_: object) -> None:
        """Log nothing, because paths and headers may be sensitive."""


class _BadRequest(Exception):
    def __init__(self, status: int, why: str) -> None:
        super().__init__(why)
        self.status = status


def rejection(status: int, *why: str) -> ProxyResponse:
    """Return an error response in Vault's format."""
    return ProxyResponse(status, (("Content-Type", "application/json"),), json.dumps({"errors": why}).encode() + b"\n")


def _is_served(path: str) -> bool:
    """Return whether a process is listening on a Unix socket."""
    with socket.socket(unix_family()) as trying:
        try:
            trying.connect(path)
        except ConnectionRefusedError:
            return False
        except OSError:
            return True
    return True


def _context(tls: ServerTls | None) -> ssl.SSLContext | None:
    if tls is None:
        return None
    context = create_context(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version, context.maximum_version = _VERSIONS[tls.minimum], _VERSIONS[tls.maximum]
    try:
        context.load_cert_chain(tls.cert_file, tls.key_file, password=_no_password)
        if tls.client_ca_file:
            context.load_verify_locations(tls.client_ca_file)
            context.verify_mode = ssl.CERT_REQUIRED
    except (OSError, ValueError) as problem:
        why = getattr(problem, "strerror", None) or "a file is not valid PEM, or the key does not match the certificate"
        raise LocalError(f"cannot load the listener's TLS files: {why}.", field="listener") from None
    return context


def check_tls(listeners: Iterable[ListenerSettings]) -> None:
    """Raise LocalError if any listener's TLS files cannot be loaded."""
    for at in listeners:
        _context(at.tls)


def _no_password() -> str:
    raise ValueError  # the agent cannot prompt for a key's password
