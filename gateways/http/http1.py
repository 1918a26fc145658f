"""HTTP/1.0 and HTTP/1.1 (RFC 9112).

The parser is strict: it rejects every request whose length a proxy could interpret differently.
"""

import re
from http import HTTPStatus
from typing import TYPE_CHECKING, NamedTuple

from holdfast.gateways.asgi import UPGRADED_DATA
from holdfast.gateways.common.limits import HEAD_BYTES_MAX, OPEN_MAX
from holdfast.gateways.http.exchange import (
    CACHED_BYTES_MAX,
    TOKEN,
    ClientDisconnected,
    Exchange,
    Headers,
    build_error,
    build_scope,
)
from holdfast.gateways.http.repeated_headers import SUBSCRIPTION, drop_superseded

if TYPE_CHECKING:
    from holdfast.gateways.asgi import Event, Reply
    from holdfast.gateways.http.connection import Connection

BUFFER_BYTES_MAX = 256 * 1024
"""The connection is not read while this many bytes wait for the application."""

WRITE_BYTES = 64 * 1024
"""A response body is written in parts of this size, so that a slow reader holds little buffer space."""

_TEXT = rb"[\t\x20-\x7e\x80-\xff]*"
_REQUEST_LINE = re.compile(rb"(%b) ([\x21-\x7e\x80-\xff]+) HTTP/1\.([01])" % TOKEN)
_FIELD_LINES = re.compile(rb"(?:\r\n%b:%b)*" % (TOKEN, _TEXT))
_ABSOLUTE_TARGET = re.compile(rb"https?://([^/?#@]+)(/.*)", re.IGNORECASE)
_CHUNK_SIZE_LINE = re.compile(rb"([0-9A-Fa-f]{1,15})(?:[ \t]*;%b)?" % _TEXT)
_TRAILER_LINE = re.compile(TOKEN + b":" + _TEXT)
_FRAMING_HEADERS = frozenset((b"host", b"content-length", b"transfer-encoding", b"connection", b"expect"))
_STATUS_LINES = {status.value: b"HTTP/1.1 %d %b" % (status, status.phrase.encode()) for status in HTTPStatus}


class _BadRequest(Exception):
    def __init__(self, message: str, status: int = 400) -> None:
        super().__init__(message)
        self.status = status


_HEAD, _BODY, _CHUNK_SIZE, _CHUNK_DATA, _CHUNK_END, _TRAILER, _RESPONSE, _OTHER_PROTOCOL = range(8)
"""What a connection is waiting for. Integers, because looking up the members of an Enum is slower."""


class _Fields(NamedTuple):
    """The parsed header lines of a request. body_bytes: None for a chunked body."""

    lines: bytes
    is_1_1: bool
    headers: Headers
    body_bytes: int | None
    keep_alive: bool
    expects_continue: bool


def _parse_fields(lines: bytes, *, is_1_1: bool) -> _Fields:
    if not _FIELD_LINES.fullmatch(lines):
        raise _BadRequest("malformed HTTP header")
    headers: Headers = []
    framing: dict[bytes, bytes] = {}
    for line in lines.split(b"\r\n")[1:]:
        name, _, value = line.partition(b":")
        name, value = name.lower(), value.strip()
        headers.append((name, value))
        if name in _FRAMING_HEADERS:
            framing[name] = framing[name] + b", " + value if name in framing else value
    if (is_1_1 and b"host" not in framing) or b" " in framing.get(b"host", b""):
        raise _BadRequest("the request must have exactly one Host header")
    options = framing.get(b"connection", b"").lower().replace(b",", b" ").split()
    keep_alive = b"close" not in options and (is_1_1 or b"keep-alive" in options)
    expects_continue = is_1_1 and framing.get(b"expect", b"").lower() == b"100-continue"
    return _Fields(lines, is_1_1, headers, _parse_body_size(framing, is_1_1=is_1_1), keep_alive, expects_continue)


def _parse_body_size(framing: dict[bytes, bytes], *, is_1_1: bool) -> int | None:
    if b"transfer-encoding" in framing:
        if b"content-length" in framing or not is_1_1:
            raise _BadRequest("Transfer-Encoding requires HTTP/1.1 and excludes Content-Length")
        if framing[b"transfer-encoding"].lower() != b"chunked":
            raise _BadRequest("the only supported Transfer-Encoding is chunked", 501)
        return None
    length = framing.get(b"content-length", b"0")
    if not length.isdigit() or len(length) > 18:
        raise _BadRequest("Content-Length must be a single decimal number")
    return int(length)


def encode_error(status: int, message: str, date: bytes) -> bytes:
    """Return a complete error response, after which the connection must be closed."""
    headers, body = build_error(message)
    return _encode_head(status, [*headers, (b"date", date), (b"connection", b"close")]) + body


def _encode_head(status: int, headers: Headers) -> bytes:
    lines = [_STATUS_LINES.get(status) or b"HTTP/1.1 %d " % status, *map(b": ".join, headers), b"\r\n"]
    head = b"\r\n".join(lines)
    if not head.count(b"\n") == head.count(b"\r") == len(lines):
        raise ValueError("a response header contains a line break")
    return head


class Http1:
    """Serves the requests of one connection, one at a time."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._buffer = b""
        self._expecting = _HEAD
        self._remaining = 0
        self._exchange: _Http1Exchange | None = None
        self._head_begun = False
        self._previous_fields: _Fields | None = None
        """Most clients send the same header lines with every request, so the last ones are not parsed again."""
        self.keep_alive = True

    def feed(self, data: bytes) -> None:
        """Process received bytes."""
        self._buffer += data
        try:
            if self._expecting is _HEAD:
                self._parse_head()
            if self._buffer and self._exchange is not None:
                self._parse_body(self._exchange)
                self.regulate()
        except _BadRequest as error:
            if self._exchange is None or not self._exchange.response_started:
                self._connection.write(encode_error(error.status, str(error), self._connection.server.get_date()))
            self._connection.close()

    def regulate(self) -> None:
        """Stop reading while too many bytes are buffered, and continue otherwise."""
        buffered = self._exchange.buffered_bytes if self._exchange is not None else 0
        if self._expecting is _RESPONSE:
            buffered += len(self._buffer)
        if buffered > BUFFER_BYTES_MAX:
            self._connection.hold("buffer")
        else:
            self._connection.release("buffer")

    def upgrade(self) -> None:
        """Pass all further input to the current exchange, and close the connection when it ends."""
        self.keep_alive = False
        self._expecting = _OTHER_PROTOCOL
        self.feed(b"")

    def survives_eof(self) -> bool:
        """Return whether the client may have closed only its sending side, after its last request."""
        return self._expecting is _RESPONSE and not self.keep_alive

    def resume_writing(self) -> None:
        """Continue a response that waits for the client to read."""
        if self._exchange is not None:
            self._exchange.wake()

    def shut_down(self) -> None:
        """Close the connection after the current request."""
        self.keep_alive = False
        if self._exchange is None and not self._head_begun:
            self._connection.close(linger=False)

    def abort(self) -> None:
        """Cancel the current request, because the connection is closed."""
        self._buffer = b""
        if self._exchange is not None:
            self._exchange.abort()
            self._exchange = None

    def finish(self, exchange: _Http1Exchange) -> None:
        """Continue with the next request after the application has returned."""
        if exchange.aborted:
            return
        self._exchange = None
        if not self.keep_alive:
            may_send = not exchange.request_complete or bool(self._buffer) or self._expecting is _OTHER_PROTOCOL
            self._connection.close(linger=may_send)
            return
        self._expecting = _HEAD
        self._connection.mark_idle()
        self._connection.release("buffer")
        if self._buffer:
            self.feed(b"")

    def _parse_head(self) -> None:
        buffer = self._buffer.lstrip(b"\r\n")
        if buffer.startswith(SUBSCRIPTION) and (len(buffer) >= HEAD_BYTES_MAX or b"\r\n\r\n" in buffer):
            buffer = drop_superseded(buffer)
        end = buffer.find(b"\r\n\r\n", 0, HEAD_BYTES_MAX)
        if end < 0:
            self._await_head(buffer)
            return
        line = _REQUEST_LINE.match(buffer, 0, end)
        if line is None:
            raise _BadRequest("malformed HTTP request")
        self._buffer = buffer[end + 4 :]
        self._head_begun = False
        method, target, minor = line.groups()
        lines = buffer[line.end() : end]
        is_1_1 = minor == b"1"
        fields = self._previous_fields
        if fields is None or fields.lines != lines or fields.is_1_1 != is_1_1:
            fields = _parse_fields(lines, is_1_1=is_1_1)
            self._previous_fields = fields if len(lines) <= CACHED_BYTES_MAX else None
        connection = self._connection
        headers = fields.headers.copy()
        if target[0] != 0x2F and target != b"*":
            target, headers = _to_origin_form(target, headers)
        if len(connection.server.tasks) >= OPEN_MAX:
            raise _BadRequest("this node is serving too many requests; retry or use another node", 503)
        scope = build_scope(connection, "1.1" if is_1_1 else "1.0", method, target, headers)
        exchange = self._exchange = _Http1Exchange(connection, scope)
        exchange.protocol = self
        exchange.expects_continue = fields.expects_continue
        self.keep_alive &= fields.keep_alive
        if fields.body_bytes is None:
            self._expecting = _CHUNK_SIZE
        elif fields.body_bytes:
            self._expecting = _BODY
            self._remaining = fields.body_bytes
        else:
            self._expecting = _RESPONSE
            exchange.request_complete = True
        connection.mark_busy()
        exchange.dispatch()

    def _await_head(self, buffer: bytes) -> None:
        if len(buffer) >= HEAD_BYTES_MAX:
            raise _BadRequest(f"the request's path and headers are larger than {HEAD_BYTES_MAX} bytes", 431)
        if b"\n\n" in buffer:
            raise _BadRequest("malformed HTTP request: lines must end with CR LF")
        self._buffer = buffer
        if buffer and not self._head_begun:
            self._head_begun = True
            self._connection.start_head_timeout()

    def _parse_body(self, exchange: Exchange) -> None:
        buffer = self._buffer
        if self._expecting is _OTHER_PROTOCOL:
            self._buffer = b""
            exchange.add_body(buffer)
            return
        position = 0
        while position < len(buffer) and self._expecting is not _RESPONSE:
            if self._expecting in (_BODY, _CHUNK_DATA):
                part = buffer[position : position + self._remaining]
                position += len(part)
                self._remaining -= len(part)
                exchange.add_body(part)
                if not self._remaining:
                    self._expecting = _RESPONSE if self._expecting is _BODY else _CHUNK_END
                continue
            end = buffer.find(b"\r\n", position)
            if end < 0:
                if len(buffer) - position > HEAD_BYTES_MAX:
                    raise _BadRequest("malformed chunked encoding")
                break
            self._parse_chunk_line(buffer[position:end])
            position = end + 2
        self._buffer = buffer[position:]
        if self._expecting is _RESPONSE:
            exchange.end_body()

    def _parse_chunk_line(self, line: bytes) -> None:
        if self._expecting is _CHUNK_SIZE and (size := _CHUNK_SIZE_LINE.fullmatch(line)):
            self._remaining = int(size[1], 16)
            self._expecting = _CHUNK_DATA if self._remaining else _TRAILER
        elif self._expecting is _CHUNK_END and not line:
            self._expecting = _CHUNK_SIZE
        elif self._expecting is _TRAILER and not line:
            self._expecting = _RESPONSE
        elif self._expecting is not _TRAILER or not _TRAILER_LINE.fullmatch(line):  # trailers are ignored
            raise _BadRequest("malformed chunked encoding")


def _to_origin_form(target: bytes, headers: Headers) -> tuple[bytes, Headers]:
    """Return the path of an absolute URL, and the headers with its host, by which a proxy routes the request."""
    absolute = _ABSOLUTE_TARGET.fullmatch(target)
    if absolute is None:
        raise _BadRequest("the request target must be a path")
    return absolute[2], [(b"host", absolute[1]), *(field for field in headers if field[0] != b"host")]


class _Http1Exchange(Exchange):
    protocol: Http1
    expects_continue: bool
    _chunked = _has_body = _is_upgraded = False

    async def send(self, event: Event) -> None:
        if self.aborted:
            raise ClientDisconnected
        if event["type"] == "http.response.start":
            self.status = event["status"]
            self._send_head(self.status, event.get("headers", ()))
            return
        if event["type"] != "http.response.body" or self.response_complete:  # only HTTP/2 delivers trailers
            return
        connection = self._connection
        body = event.get("body", b"") if self._has_body else b""
        is_last = not event.get("more_body")
        if is_last and len(body) <= WRITE_BYTES and not (self._chunked or connection.write_blocked):
            connection.write_soon(body)
        else:
            await self._write_in_parts(body)
            if is_last and self._chunked:
                connection.write(b"0\r\n\r\n")
            connection.flush()
        self.response_complete = is_last

    def _send_now(self, reply: Reply) -> bool:
        if len(reply.body) > WRITE_BYTES or self._connection.write_blocked:
            return False
        self._send_head(reply.status, reply.headers)
        self._connection.write_soon(reply.body)
        return True

    async def _write_in_parts(self, body: bytes) -> None:
        connection = self._connection
        for start in range(0, len(body), WRITE_BYTES):
            while connection.write_blocked and not self.aborted:
                await self._wait(None)  # the connection has the stall timeout
            if self.aborted:
                raise ClientDisconnected
            part = body[start : start + WRITE_BYTES]
            connection.write(b"%x\r\n%b\r\n" % (len(part), part) if self._chunked else part)
            connection.flush()

    def _send_head(self, status: int, application_headers: Headers) -> None:
        if status == 101:
            self._switch_protocols(application_headers)
            return
        protocol = self.protocol
        is_1_1 = self.scope["http_version"] == "1.1"
        headers = [*application_headers, (b"date", self._connection.server.get_date())]
        self._has_body = status not in (204, 304) and self.scope["method"] != "HEAD"
        if self._has_body and b"content-length" not in dict(headers):
            self._chunked = is_1_1
            protocol.keep_alive &= is_1_1  # in HTTP/1.0, closing the connection ends the body
            if is_1_1:
                headers.append((b"transfer-encoding", b"chunked"))
        protocol.keep_alive &= self.request_complete  # the rest of the body must not be parsed as a request
        protocol.keep_alive &= self._connection.server.keep_alive
        protocol.keep_alive &= not self._connection.should_move(self.scope["path"])
        if not protocol.keep_alive:
            headers.append((b"connection", b"close"))
        elif not is_1_1:
            headers.append((b"connection", b"keep-alive"))
        self._connection.write(_encode_head(status, headers))
        self.response_started = True

    def _switch_protocols(self, headers: Headers) -> None:
        self._connection.write(_encode_head(101, headers))
        self.response_started = self._has_body = self._is_upgraded = self._end_delivered = True
        self.protocol.upgrade()

    async def _receive_after_request(self) -> Event:
        if not self._is_upgraded:
            return await super()._receive_after_request()
        while not self._body and not self.aborted:
            await self._wait(None)
        if self.aborted:
            return {"type": "http.disconnect"}
        data, self._body = self._body, b""
        self.consume(len(data))
        return {"type": UPGRADED_DATA, "data": bytes(data)}

    def _send_error(self, status: int, message: str) -> None:
        self.protocol.keep_alive = False
        self.response_started = self.response_complete = True
        self._connection.write(encode_error(status, message, self._connection.server.get_date()))

    def _request_body(self) -> None:
        if self.expects_continue and not self.response_started:
            self.expects_continue = False
            self._connection.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            self._connection.flush()

    def consume(self, size: int) -> None:  # noqa: ARG002
        self.protocol.regulate()

    def _reset(self) -> None:
        self._connection.abort()

    def _finish(self) -> None:
        self.protocol.finish(self)
