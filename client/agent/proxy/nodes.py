"""Forwards requests to the cluster's nodes over HTTPS, with failover and with retries while there is no leader.

Writes are idempotent, as in the client: all attempts carry the same request ID. Only the connection setup comes from
`dialer.py`, because a proxy passes headers on unchanged and streams responses of unlimited size and duration.
"""

import contextlib
import http.client
import os
import secrets
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from holdfast.client.agent.proxy.messages import ProxyResponse, Request, Unreachable, header
from holdfast.client.config import ClientConfig
from holdfast.client.retry import REQUEST_AGE_S_MAX
from holdfast.client.session import RequestIds
from holdfast.client.transport.dialer import Dialer
from holdfast.client.transport.http_tls import tls_context
from holdfast.common.clock import elapsed_s
from holdfast.common.http import TimedOut, UntrustedCertificate, translate

WHOLE_BYTES_MAX = 8 * 1024 * 1024
"""A response other than JSON is streamed if it is larger, or of unknown size."""

IDLE_MAX, IDLE_S_MAX = 32, 60.0
"""The number of idle connections per node, and their idle timeout."""

PAUSE_S_MAX = 2.0

_PASSING = (503, 504)
"""Statuses of transient failures, such as a leader election."""

_PIECE_BYTES = 64 * 1024
_REQUEST_ID, _REQUEST_AGE = "x-holdfast-request-id", "x-holdfast-request-age-ms"
_HOP_BY_HOP = frozenset(
    ("connection", "keep-alive", "proxy-authenticate", "proxy-authorization", "proxy-connection", "te", "trailer")
) | {"transfer-encoding", "upgrade", "content-length", "host", "expect", "accept-encoding", "x-vault-token"}
_OF_ONE_NODE = frozenset(("/v1/sys/health", "/v1/sys/seal-status", "/v1/sys/unseal", "/v1/sys/seal"))


@dataclass
class _Idle:
    connection: http.client.HTTPSConnection
    since_s: float


class _Attempts:
    """The state that all attempts to forward one request share.

    id: the request ID by which nodes recognize a repeated attempt; "" if the request must not be sent twice.
    """

    def __init__(self, request: Request, request_id: str) -> None:
        self.request = request
        self.id = request_id
        self._since_s: float | None = None

    def headers(self, now_s: float) -> Iterator[tuple[str, str]]:
        """Yield the next attempt's headers. A retry with a request ID includes the time since the first attempt."""
        yield from (one for one in self.request.headers if one[0].lower() not in _HOP_BY_HOP)
        if self.request.token:
            yield "X-Vault-Token", self.request.token
        if self.request.body or self.request.method in ("POST", "PUT", "PATCH"):
            yield "Content-Length", str(len(self.request.body))
        if self.id:
            yield _REQUEST_ID, self.id
            if self._since_s is not None:
                yield _REQUEST_AGE, str(int((now_s - self._since_s) * 1000))
        self._since_s = now_s if self._since_s is None else self._since_s


@dataclass(repr=False)
class _Stream:
    """A response body that is still arriving. Iteration raises Unreachable unless all of it arrives."""

    target: str
    connection: http.client.HTTPSConnection
    sock: socket.socket
    response: http.client.HTTPResponse
    is_interrupted: bool = False

    def __iter__(self) -> Iterator[bytes]:
        try:
            while piece := self.response.read1(_PIECE_BYTES):
                yield piece
        except (OSError, http.client.HTTPException) as problem:
            raise Unreachable(f"{self.target} {_reason(problem)}") from None
        if self.response.length or self.is_interrupted:  # `read1` does not report an early end
            raise Unreachable(f"the response of {self.target} is incomplete")

    def interrupt(self) -> None:
        """End a read that waits in another thread."""
        self.is_interrupted = True
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self.sock, socket.SHUT_RDWR)  # the TLS socket's own method is not thread-safe

    def close(self) -> None:
        """Close the connection to the node."""
        self.response.close()
        self.connection.close()


class _Failed(Exception):
    """An attempt failed. sent: whether the node may have processed it. lasts: whether a retry cannot help."""

    def __init__(self, why: str, *, sent: bool, lasts: bool) -> None:
        super().__init__(why)
        self.sent, self.lasts = sent, lasts


class Nodes:
    """Connections to all nodes. The constructor raises LocalError if a TLS file cannot be used."""

    def __init__(
        self,
        config: ClientConfig,
        *,
        verify: bool = True,
        clock: Callable[[], float] = elapsed_s,
        sleep: Callable[[float], object] = time.sleep,
    ) -> None:
        self._targets = config.targets
        self._locate = config.locate
        self._verify = verify
        self._patience_s = min(config.timeout_s, REQUEST_AGE_S_MAX)
        self._silence_s = config.attempt_timeout_s
        self._tls = tls_context(config, verify=verify)
        self._dialer = Dialer(config, self._tls)
        self._clock = clock
        self._sleep = sleep
        self._first = 0
        self._ids = RequestIds(os.urandom, os.getpid)
        self._lock = threading.Lock()
        self._idle: dict[str, list[_Idle]] = {}

    def send(self, request: Request) -> ProxyResponse:
        """Return the response of the first available node. Raises Unreachable."""
        deadline_s = self._clock() + self._patience_s
        pinned = request.path in _OF_ONE_NODE
        once = request.path.startswith("/v1/sys/") and request.method not in ("GET", "HEAD", "LIST")
        attempts = _Attempts(request, "" if once or header(request.headers, _REQUEST_ID) else self._ids.next())
        why = ""
        for attempt in range(1_000):
            targets = self._targets[:1] if pinned else self._targets[self._first :] + self._targets[: self._first]
            silence_s = self._silence_s * 2**attempt if len(targets) > 1 and attempts.id else self._patience_s
            busy, lasts = None, True
            for target in targets:
                try:
                    response = self._ask(target, attempts, max(0.1, min(silence_s, deadline_s - self._clock())))
                except _Failed as failure:
                    why, lasts = f"{target} {failure}", lasts and failure.lasts
                    if failure.sent and not attempts.id:
                        raise Unreachable(f"{why}: the request may or may not have taken effect") from None
                    continue
                if response.status not in _PASSING or pinned or not attempts.id:
                    self._first = self._targets.index(target)
                    return response
                busy, lasts = response, lasts and _is_sealed(response)
            pause_s = min(PAUSE_S_MAX, 0.1 * 2**attempt) * (0.5 + secrets.randbelow(500) / 1000)
            if not lasts and self._clock() + pause_s < deadline_s:
                self._sleep(pause_s)
                if self._clock() < deadline_s:  # the machine may have slept much longer
                    continue
            if busy is not None:
                return busy
            break
        raise Unreachable(f"no node is available: {why}")

    def reconnect(self, config: ClientConfig) -> None:
        """Load the TLS files again. Requests in progress keep their connections. Raises LocalError."""
        self._tls = tls_context(config, verify=self._verify)
        self._dialer = Dialer(config, self._tls)
        self.close()

    def close(self) -> None:
        """Close the idle connections."""
        with self._lock:
            idle, self._idle = self._idle, {}
        for several in idle.values():
            for one in several:
                one.connection.close()

    def _ask(self, target: str, attempts: _Attempts, timeout_s: float) -> ProxyResponse:
        """Send the request to one node. Raises _Failed."""
        connection = self._taken(target) if attempts.id else None  # a reused connection may turn out to be closed
        sent = False
        try:
            if connection is None:
                connection = self._connect(target, timeout_s)
            sock = connection.sock
            sock.settimeout(timeout_s)
            connection.putrequest(attempts.request.method, attempts.request.target, skip_accept_encoding=True)
            for name, value in attempts.headers(self._clock()):
                connection.putheader(name, value)
            sent = True
            connection.endheaders(attempts.request.body or None)
            response = connection.getresponse()
            found = tuple((name, value) for name, value in response.getheaders() if name.lower() not in _HOP_BY_HOP)
            if _is_streamed(response):
                sock.settimeout(None)
                stream = _Stream(target, connection, sock, response)
                return ProxyResponse(response.status, found, stream, stream.close, stream.interrupt, response.length)
            body = response.read()
        except (OSError, http.client.HTTPException, ValueError) as problem:
            if connection is not None:
                connection.close()
            raise _Failed(_reason(problem), sent=sent, lasts=isinstance(problem, UntrustedCertificate)) from None
        self._release(target, connection, closes=response.will_close)
        return ProxyResponse(response.status, found, body)

    def _connect(self, target: str, timeout_s: float) -> http.client.HTTPSConnection:
        stream = self._dialer.open_socket(target, timeout_s)
        connection = http.client.HTTPSConnection(self._locate(target), context=self._tls)
        connection.sock = stream
        return connection

    def _taken(self, target: str) -> http.client.HTTPSConnection | None:
        """Take an idle connection from the pool, if there is one."""
        with self._lock:
            idle = self._idle.get(target, [])
            while idle:
                one = idle.pop()
                if self._clock() - one.since_s < IDLE_S_MAX and not _has_ended(one.connection.sock):
                    return one.connection
                one.connection.close()
        return None

    def _release(self, target: str, connection: http.client.HTTPSConnection, *, closes: bool) -> None:
        with self._lock:
            idle = self._idle.setdefault(target, [])
            is_current = getattr(connection.sock, "context", self._tls) is self._tls
            if connection.sock is not None and is_current and not closes and len(idle) < IDLE_MAX:
                idle.append(_Idle(connection, self._clock()))
                return
        connection.close()


def _has_ended(sock: socket.socket | None) -> bool:
    """Return whether the node has closed an idle connection."""
    if sock is None:
        return True
    sock.settimeout(0)
    try:
        sock.recv(1)
    except BlockingIOError, ssl.SSLWantReadError:
        return False
    except OSError:
        pass
    return True


def _is_streamed(response: http.client.HTTPResponse) -> bool:
    """Return whether to pass a response on while it arrives.

    JSON is read whole, because the proxy redacts and caches it, and a load balancer may remove its length.
    """
    if response.headers.get_content_type() == "application/json":
        return False
    return response.length is None or response.length > WHOLE_BYTES_MAX


def _is_sealed(response: ProxyResponse) -> bool:
    """Return whether the response is Vault's error for a sealed node, which a retry does not fix."""
    return isinstance(response.body, bytes) and b"Vault is sealed" in response.body


def _reason(problem: Exception) -> str:
    error = translate(problem)
    if isinstance(error, UntrustedCertificate):
        return f"has a certificate that is not trusted ({error}): set ca_cert to the cluster's CA"
    return "does not respond" if isinstance(error, TimedOut) else f"cannot be reached ({error})"
