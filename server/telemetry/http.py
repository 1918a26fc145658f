"""The HTTPS listener for GET /metrics and GET /healthz. It serves one request per connection.

Two fixed routes need no web server, so this uses asyncio streams on the node's event loop. It accepts only TLS, with
the API listener's certificate. `gateways/http` would need more CPU time for each probe.
"""

import asyncio
import contextlib
import re
import ssl
from collections.abc import Callable, Mapping
from http import HTTPStatus
from urllib.parse import parse_qsl, urlsplit

import msgspec
import structlog

from holdfast.common.file_copies import copy_files
from holdfast.common.tls import create_context
from holdfast.gateways.common.health import HEALTH_STATUS, HealthReport
from holdfast.server.config import Address, TlsFiles
from holdfast.server.process.limits import HTTP_CONNECTIONS_MAX, HTTP_HEAD_BYTES_MAX, HTTP_TIMEOUT_S
from holdfast.server.telemetry.metrics import CONTENT_TYPE, Metrics

log = structlog.stdlib.get_logger(__name__)

_JSON = "application/json"
_STATUS = re.compile(r"[2-5][0-9]{2}")
_OVERRIDES = {
    "activecode": "active",
    "standbycode": "standby",
    "drsecondarycode": "dr_secondary",
    "noleadercode": "no_leader",
    "sealedcode": "sealed",
    "uninitcode": "uninitialized",
}


class _HttpResponse(msgspec.Struct, frozen=True):
    status: int
    body: bytes
    content_type: str = "text/plain; charset=utf-8"


class MetricsServer:
    """Serves `metrics` and `health` at an address."""

    def __init__(
        self, *, address: Address, tls: TlsFiles, metrics: Metrics, health: Callable[[], HealthReport]
    ) -> None:
        self._address = address
        self._tls = tls
        self._metrics = metrics
        self._health = health
        self._connections = 0
        self._context = create_context(ssl.PROTOCOL_TLS_SERVER)
        self._server: asyncio.Server | None = None

    async def start(self) -> None:
        """Start listening. Raises OSError if the address cannot be bound."""
        context = self._context
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(self._tls.cert_file, self._tls.key_file)
        self._server = await asyncio.start_server(
            self._serve,
            self._address.host,
            self._address.port,
            ssl=context,
            limit=HTTP_HEAD_BYTES_MAX,
            ssl_handshake_timeout=HTTP_TIMEOUT_S,
        )

    def reload_certificate(self) -> None:
        """Reload the certificate for new connections. Raises OSError, which includes ssl.SSLError."""
        files = copy_files(self._tls.cert_file, self._tls.key_file)
        with files.as_path(self._tls.cert_file) as cert_file, files.as_path(self._tls.key_file) as key_file:
            self._context.load_cert_chain(cert_file, key_file)

    @property
    def port(self) -> int:
        """The port on which the metrics endpoint listens."""
        assert self._server is not None, "not started"
        return int(self._server.sockets[0].getsockname()[1])

    async def stop(self) -> None:
        """Stop listening. Responses in progress may still complete."""
        if self._server is not None:
            self._server.close()
            self._server = None

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        try:
            async with asyncio.timeout(HTTP_TIMEOUT_S):
                response = await self._respond(reader)
                writer.write(_encode(response))
                await writer.drain()
        except OSError, TimeoutError, asyncio.IncompleteReadError, asyncio.CancelledError:
            pass  # the client disconnected or timed out, or the node is stopping
        except Exception:
            log.exception("unexpected exception on the metrics port")
        finally:
            self._connections -= 1
            writer.close()
            with contextlib.suppress(OSError, asyncio.CancelledError):
                await writer.wait_closed()

    async def _respond(self, reader: asyncio.StreamReader) -> _HttpResponse:
        if self._connections > HTTP_CONNECTIONS_MAX:
            return _HttpResponse(HTTPStatus.SERVICE_UNAVAILABLE, b"too many connections; try again\n")
        try:
            head = await reader.readuntil(b"\r\n\r\n")
        except asyncio.LimitOverrunError:
            return _HttpResponse(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, b"request head too large\n")
        words = head.split(b"\r\n", 1)[0].decode("latin-1").split(" ")
        if len(words) != 3 or not words[2].startswith("HTTP/1."):
            return _HttpResponse(HTTPStatus.BAD_REQUEST, b"not an HTTP/1.1 request\n")
        method, target, _ = words
        if method not in ("GET", "HEAD"):
            return _HttpResponse(HTTPStatus.METHOD_NOT_ALLOWED, b"only GET\n")
        return await self._route(target)

    async def _route(self, target: str) -> _HttpResponse:
        try:
            url = urlsplit(target)
        except ValueError:  # for example, an incomplete IPv6 address
            return _HttpResponse(HTTPStatus.BAD_REQUEST, b"not a request target\n")
        if url.path == "/metrics":
            await self._metrics.refresh()
            return _HttpResponse(HTTPStatus.OK, self._metrics.exposition(), CONTENT_TYPE)
        if url.path == "/healthz":
            return self._healthz(dict(parse_qsl(url.query)))
        return _HttpResponse(HTTPStatus.NOT_FOUND, b"see /metrics and /healthz\n")

    def _healthz(self, query: Mapping[str, str]) -> _HttpResponse:
        """Vault's health codes, each overridable by a query parameter, as in /healthz?standbycode=200."""
        report = self._health()
        status = HEALTH_STATUS[report.state]
        # Liveness probes set noleadercode, and must not restart a node during an import or a shutdown.
        current = "no_leader" if report.state in ("importing", "stopping") else report.state
        if current == "unavailable":  # a restart would not help, and would seal the node
            current = "no_leader" if query.get("noleadercode") else "sealed"
        for name, state in _OVERRIDES.items():
            code = query.get(name, "")
            if not code:
                continue
            if not _STATUS.fullmatch(code):
                return _HttpResponse(HTTPStatus.BAD_REQUEST, f"{name} must be a status from 200 to 599\n".encode())
            if current == state:
                status = int(code)
        fields = msgspec.structs.asdict(report) | {"ready": report.ready}
        return _HttpResponse(status, msgspec.json.encode(fields) + b"\n", _JSON)


def _encode(response: _HttpResponse) -> bytes:
    reason = HTTPStatus(response.status).phrase if response.status in HTTPStatus._value2member_map_ else "Status"
    head = (
        f"HTTP/1.1 {int(response.status)} {reason}\r\nContent-Type: {response.content_type}\r\n"
        f"Content-Length: {len(response.body)}\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n"
    )
    return head.encode("latin-1") + response.body
