"""One client connection: the PROXY header, the TLS handshake, the choice of HTTP version, and backpressure."""

import asyncio
import math
import select
import socket
import struct
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, cast

import structlog

from holdfast.gateways.http.addresses import Client, is_within, parse_proxy_header
from holdfast.gateways.http.http1 import Http1, encode_error
from holdfast.gateways.http.http2 import PREFACE, Http2
from holdfast.gateways.http.tls import HANDSHAKE_RECORD, TlsError, TlsSession

if TYPE_CHECKING:
    from holdfast.gateways.http.server import Server

TURN_BYTES = 64 * 1024
"""How many bytes of one connection are processed per event loop iteration, so that no client can block the loop."""

HEAD_TIMEOUT_S = 30.0
"""How long a client may take from connecting to its first HTTP/1 head or HTTP/2 preface, and for each later head."""

SILENT_S = 2.0
"""A new connection that has sent no request for this long counts as idle at the connection limit."""

LINGER_S = 5.0
"""How long a closing connection discards input. Closing a socket with unread input would destroy the last response."""

PLAIN_HTTP_MESSAGE = "Client sent an HTTP request to an HTTPS server. Use an https:// address."
UNEXPECTED_PROXY_MESSAGE = "this listener does not accept the PROXY protocol; set proxy_protocol_behavior"

_CLOSED_BY_PEER = b"\x07", b"\x08"
"""The first byte of Linux's `tcp_info` in the states TCP_CLOSE and TCP_CLOSE_WAIT."""

log = structlog.stdlib.get_logger(__name__)


_UNSEAL_PATHS = ("/v1/sys/unseal", "/holdfast.v1.SysService/Unseal")
_SEAL_STATUS_PATHS = ("/v1/sys/seal-status", "/holdfast.v1.SysService/SealStatus")


class Connection(asyncio.Protocol):
    """Passes a connection's plaintext to HTTP/1 or HTTP/2, and sends their output.

    client: None on a Unix socket.
    deadline: the event loop time at which the connection expires; see `check_deadlines`.
    write_blocked: whether output is waiting for the client to read.
    """

    def __init__(self, server: Server, client: Client | None) -> None:
        self.server = server
        self.client = client
        self.scheme = "http"
        self.extensions: dict[str, Any] = {"http.response.trailers": {}}
        self.deadline = server.loop.time() + HEAD_TIMEOUT_S
        self.write_blocked = self.closed = False
        self._write_deadline = math.inf
        self._silent_at = server.loop.time() + SILENT_S
        self._sent_hello = False
        self._is_unsealing = False
        self._had_priority = False
        self._tls: TlsSession | None = None
        self._http: Http1 | Http2 | None = None
        self._process: Callable[[bytes], None] = self._read_preamble
        self._undecided = b""
        """The first bytes of the connection or of its plaintext, while they are too few to identify the protocol."""
        self._backlog = b""
        self._holds: set[str] = set()
        self._eof = self._reading_paused = self._flush_scheduled = self._shutting_down = False
        self._output: list[bytes] = []
        self._output_bytes = 0

    # Input

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection."""
        self._transport = cast("asyncio.Transport", transport)
        self.server.add(self)

    def data_received(self, data: bytes) -> None:
        """Process received bytes. Defer them while input is paused by `hold`, or if they exceed what one connection may
        process in an event loop iteration.
        """
        if self.closed:
            return
        if self._holds or self._backlog or len(data) > TURN_BYTES:
            self._backlog += data
            self._reading_paused = True
            self._transport.pause_reading()
            self._process_backlog()
        else:
            self._process(data)

    def eof_received(self) -> bool:
        """Close the connection, unless a response to the client's last request is still to be sent."""
        self._eof = True
        if self.closed:
            return False
        if not self._holds:
            self._handle_eof()
        return True

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        """Cancel the connection's requests and unregister it."""
        self._mark_closed()
        self.server.remove(self)

    def hold(self, reason: str) -> None:
        """Stop processing input until `release` is called with the same reason."""
        self._holds.add(reason)

    def release(self, reason: str) -> None:
        """Undo `hold`."""
        if reason in self._holds:
            self._holds.remove(reason)
            if self._reading_paused or self._eof:
                self.server.loop.call_soon(self._process_backlog)

    def _process_backlog(self) -> None:
        if self._holds or self.closed:
            return
        if self._backlog:
            data, self._backlog = self._backlog[:TURN_BYTES], self._backlog[TURN_BYTES:]
            self.server.loop.call_soon(self._process_backlog)
            self._process(data)
        elif self._eof:
            self._handle_eof()
        else:
            self._resume_reading()

    def _resume_reading(self) -> None:
        if self._reading_paused:
            self._reading_paused = False
            self._transport.resume_reading()

    def _handle_eof(self) -> None:
        if self._http is None or not self._http.survives_eof():
            self.close(linger=False)

    def _read_preamble(self, data: bytes) -> None:
        """Read the PROXY header, if the connection has one."""
        data, self._undecided = self._undecided + data, b""
        try:
            header = parse_proxy_header(data)
        except ValueError as error:
            log.debug("connection_rejected", client=self.client, reason=str(error))
            self.abort()
            return
        if header is None:
            self._undecided = data
            return
        behavior = self.server.settings.proxy_protocol_behavior
        if header.size and behavior is None:
            self._reject(UNEXPECTED_PROXY_MESSAGE)
            return
        if header.client is not None and self.client is not None:
            trusted = behavior == "use_always" or is_within(self.client[0], self.server.authorized_proxies)
            self.client = header.client if trusted else self.client
        self._process = self._detect_tls
        if len(data) > header.size:
            self._detect_tls(data[header.size :])

    def _detect_tls(self, data: bytes) -> None:
        context = self.server.tls_context
        if data[0] == HANDSHAKE_RECORD:
            if context is None:
                self._reject("Client sent an HTTPS request to an HTTP server. Use an http:// address.")
                return
            self._tls = TlsSession(context, data, self.server.loop.time())
            self._process = self._queue_handshake_step
        elif context is None or self.server.settings.tls_optional:
            self._process = self._detect_http_version
        else:
            self._reject(PLAIN_HTTP_MESSAGE)
            return
        self._process(data)

    def _reject(self, message: str) -> None:
        log.debug("connection_rejected", client=self.client, reason=message)
        self.write(encode_error(400, message, self.server.get_date()))
        self.close()

    def _queue_handshake_step(self, data: bytes) -> None:
        self.hold("handshake")
        self.server.limit.idle.pop(self, None)
        step = partial(self._run_handshake_step, data)
        if self._sent_hello and not self._had_priority:  # finish a handshake before beginning others
            self._had_priority = True
            self.server.handshakes.run_next(step)
        else:
            self.server.handshakes.run_soon(step)

    def _run_handshake_step(self, data: bytes) -> None:
        """Process the cheap part of the data now, and the rest in a thread, where it cannot block the event loop."""
        if self._tls is None:
            return
        if not self._sent_hello and self._has_client_left():  # later data may end with a request
            self.close(linger=False)
            return
        try:
            complete, rest = self._tls.advance_handshake_quickly(data)
        except TlsError as error:
            self._finish_handshake_step(error=error)
            return
        if rest:
            step = self.server.loop.run_in_executor(self.server.handshakes.threads, self._advance_in_thread, rest)
            step.add_done_callback(self._on_thread_done)
        else:
            self._finish_handshake_step(complete=complete)

    def _advance_in_thread(self, data: bytes) -> bool:
        tls = self._tls
        if tls is None or (self._eof and not self._sent_hello):
            return False  # the client left while this step waited for a thread
        return tls.advance_handshake(data)

    def _on_thread_done(self, step: asyncio.Future[bool]) -> None:
        if not step.cancelled():
            error = step.exception()
            self._finish_handshake_step(complete=error is None and step.result(), error=error)

    def _finish_handshake_step(self, *, complete: bool = False, error: BaseException | None = None) -> None:
        if self._tls is None:
            return
        if self._transport.is_closing():  # connection_lost is about to be called
            self._mark_closed()
            return
        output = self._tls.take_output()
        self._sent_hello |= bool(output)
        self._transport.write(output)
        self.release("handshake")
        if error is not None:
            log.debug("tls_handshake_failed", client=self.client, reason=str(error))
            self.close()
        elif complete:
            self.scheme = "https"
            self.extensions["tls"] = {"client_cert_chain": self._tls.get_client_certificates()}
            self._process = self._decrypt
            self._decrypt(b"")

    def _decrypt(self, data: bytes) -> None:
        tls = self._tls
        assert tls is not None
        try:
            plaintext = tls.decrypt(data)
        except TlsError:
            self.abort()
            return
        if plaintext:
            if self._http is None:
                self._detect_http_version(plaintext)
            else:
                self._http.feed(plaintext)
        if tls.ended:
            self._process = _discard
            self._handle_eof()

    def _detect_http_version(self, data: bytes) -> None:
        data, self._undecided = self._undecided + data, b""
        if data.startswith(PREFACE):
            self._http, data = Http2(self), data[len(PREFACE) :]
        elif PREFACE.startswith(data):
            self._undecided = data
            return
        elif self._tls is not None and self._tls.has_negotiated_http2():
            self.close()
            return
        else:
            self._http = Http1(self)
        if self._tls is None:
            self._process = self._http.feed
        self._http.feed(data)
        if self._shutting_down:
            self.shut_down()

    # Output

    def write(self, data: bytes) -> None:
        """Queue plaintext until `flush` is called."""
        self._output.append(data)

    def write_soon(self, data: bytes) -> None:
        """Queue plaintext, to be sent in the next event loop iteration or as soon as much is queued."""
        self._output.append(data)
        self._output_bytes += len(data)
        if self._output_bytes >= TURN_BYTES:
            self.flush()
        elif not self._flush_scheduled:
            self._flush_scheduled = True
            self.server.flush_soon(self)

    def flush(self) -> None:
        """Send the queued plaintext."""
        data = b"".join(self._output)
        self._output.clear()
        self._output_bytes = 0
        self._flush_scheduled = False
        if not data or self.closed:
            return
        if self._transport.is_closing():  # a write failed, and connection_lost is about to be called
            self._mark_closed()
            return
        try:
            self._transport.write(data if self._tls is None else self._tls.encrypt(data))
        except TlsError:
            self.abort()

    def pause_writing(self) -> None:
        """Stop producing output, and stop processing input, which could cause more output."""
        self.write_blocked = True
        self._write_deadline = self.server.loop.time() + self.server.stall_s
        self.hold("write")

    def resume_writing(self) -> None:
        """Continue after the client has read most of the output."""
        self.write_blocked = False
        if not self.closed:
            self._write_deadline = math.inf
        self.release("write")
        if self._http is not None:
            self._http.resume_writing()

    # Timeouts and closing

    def mark_idle(self) -> None:
        """Start the idle timeout, and let a new connection replace this one at the limit."""
        if not self.closed:
            idle_s = self.server.idle_timeout_s
            self.deadline = math.inf if idle_s is None else self.server.loop.time() + idle_s
            limit = self.server.limit
            limit.idle[self] = None
            if limit.on_room:
                limit.announce_room()

    def mark_busy(self) -> None:
        """Undo `mark_idle`, because a request has begun."""
        self.deadline = math.inf
        self.server.limit.idle.pop(self, None)

    def has_pending_bytes(self) -> bool:
        """Return whether the last response of an idle connection is unsent, or its next request is unread."""
        if self._holds or self._backlog or self._transport.is_closing() or self._transport.get_write_buffer_size():
            return True
        poller = select.poll()
        poller.register(self._transport.get_extra_info("socket").fileno(), select.POLLIN)
        return bool(poller.poll(0))

    def close_idle(self) -> None:
        """Close an idle connection immediately."""
        if isinstance(self._http, Http2):
            self._http.announce_close()
        self.close(linger=False)

    def close_if_abandoned(self) -> None:
        """Cancel the requests if the client has left, although the event loop has not reported that yet."""
        if not self.closed and self._has_client_left():
            self._handle_eof()

    def _has_client_left(self) -> bool:
        if self._eof or self._transport.is_closing():
            return True
        if self.client is None:
            return False
        state = self._transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)
        return state in _CLOSED_BY_PEER

    def start_head_timeout(self) -> None:
        """Limit the time for the rest of a request head."""
        self.mark_busy()
        self.deadline = self.server.loop.time() + HEAD_TIMEOUT_S

    def check_deadlines(self, now: float) -> None:
        """Close the connection if it has expired, or if the client has stopped reading."""
        if now >= self._write_deadline:
            self.abort()
        elif now >= self.deadline:
            if self.closed:
                self._transport.close()
            elif isinstance(self._http, Http2) and not self._http.shutting_down:
                self.deadline = now + LINGER_S
                self._http.shut_down()
            else:
                self.close(linger=False)
        elif self._http is None and now >= self._silent_at and not (self.closed or self._holds):
            self.server.limit.idle[self] = None

    @property
    def is_http1(self) -> bool:
        """Whether the client has begun to use HTTP/1."""
        return isinstance(self._http, Http1)

    def should_move(self, path: str) -> bool:
        """Return whether to close after the response for `path`. All of a client's unseal keys must reach one node."""
        if not self.server.moves_clients:
            return False
        if path not in _SEAL_STATUS_PATHS:
            self._is_unsealing = path in _UNSEAL_PATHS
        return not self._is_unsealing

    def shut_down(self) -> None:
        """Close the connection after the requests in progress. A new connection may still send its first request."""
        self._shutting_down = True
        if self._http is not None:
            self._http.shut_down()

    def close(self, *, linger: bool = True) -> None:
        """Send the queued output and close. linger: whether the client may still be sending."""
        self.flush()
        if self.closed:
            return
        if self._tls is not None and self.scheme == "https" and not self._transport.is_closing():
            self._transport.write(self._tls.shut_down())
        self._mark_closed()
        now = self.server.loop.time()
        self.deadline = now + LINGER_S
        self._write_deadline = now + LINGER_S + self.server.stall_s
        if not linger or self._eof or self._transport.is_closing():
            self._transport.close()
            return
        self._resume_reading()
        try:
            self._transport.write_eof()
        except OSError:
            self._transport.close()

    def abort(self) -> None:
        """Reset the connection, so that the client cannot mistake a truncated response for a complete one."""
        self._mark_closed()
        if not self._transport.is_closing():
            no_linger = struct.pack("ii", 1, 0)
            self._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, no_linger)
        self._transport.abort()

    def _mark_closed(self) -> None:
        """Cancel the requests, and break the reference cycles so that the buffers are freed immediately."""
        self.closed = True
        self.server.limit.idle.pop(self, None)
        http, self._http, self._tls = self._http, None, None
        self._process = _discard
        self._backlog = b""
        if http is not None:
            http.abort()


def _discard(_: bytes) -> None:
    pass
