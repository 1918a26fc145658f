"""HTTP/2 (RFC 9113), without server push and without the deprecated stream priorities."""

import re
import struct
from collections import deque
from enum import IntEnum
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

from holdfast.gateways.common.limits import (
    HEAD_BYTES_MAX,
    METADATA_BYTES_MAX,
    OPEN_MAX,
    RECEIVED_BYTES_MAX,
    STREAMS_PER_CONNECTION_MAX,
)
from holdfast.gateways.http import header_compression
from holdfast.gateways.http.exchange import (
    CACHED_BYTES_MAX,
    TOKEN,
    ClientDisconnected,
    Exchange,
    Headers,
    build_scope,
    send_error,
)

if TYPE_CHECKING:
    from holdfast.gateways.asgi import Event, Receive, Reply, Scope, Send
    from holdfast.gateways.http.connection import Connection

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

STREAM_WINDOW = RECEIVED_BYTES_MAX
CONNECTION_WINDOW = 4 * STREAM_WINDOW
"""The windows bound the request bytes that the application has not received yet."""

FRAME_BYTES_MAX = 16 * 1024
CACHED_REQUESTS_MAX = 4
REMEMBERED_RESETS_MAX = 64

UPLOAD_RESET_DELAY_S = 0.5
"""The time between an early response and the reset that stops the upload. curl 7.88 discards the response if both
arrive together.
"""

MOVE_AGE_S_MIN = 2.0
"""An unready node leaves younger connections open, so that a client with nowhere else to go seldom reconnects."""

_DATA, _HEADERS, _PRIORITY, _RST_STREAM, _SETTINGS, _PUSH_PROMISE, _PING, _GOAWAY, _WINDOW_UPDATE, _CONTINUATION = (
    range(10)
)
_END_STREAM, _ACK, _END_HEADERS, _PADDED, _HAS_PRIORITY = 0x01, 0x01, 0x04, 0x08, 0x20
_TABLE_SIZE, _ENABLE_PUSH, _MAX_STREAMS, _INITIAL_WINDOW, _MAX_FRAME_SIZE, _MAX_HEADER_LIST = range(1, 7)

_DEFAULT_WINDOW = 65_535
_INT31_MAX = 2**31 - 1
_SHUTDOWN_PING = b"shutdown"
_FRAME_HEADER = struct.Struct(">IBI")  # length and type, flags, stream
_SETTING = struct.Struct(">HI")
_SERVER_SETTINGS = (
    _SETTING.pack(_MAX_STREAMS, STREAMS_PER_CONNECTION_MAX)
    + _SETTING.pack(_INITIAL_WINDOW, STREAM_WINDOW)
    + _SETTING.pack(_MAX_HEADER_LIST, METADATA_BYTES_MAX)
)
_PSEUDO_HEADERS = frozenset((b":method", b":scheme", b":path", b":authority"))
_SINGLE_VALUED = frozenset((b"host", b"content-length"))
_METHOD_AND_PATH = re.compile(TOKEN + rb" (?:/[^ \t]*|\*)")


class _Code(IntEnum):
    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    INTERNAL_ERROR = 2
    FLOW_CONTROL_ERROR = 3
    STREAM_CLOSED = 5
    FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7
    CANCEL = 8
    COMPRESSION_ERROR = 9
    ENHANCE_YOUR_CALM = 11


class _ConnectionError(Exception):
    def __init__(self, code: _Code = _Code.PROTOCOL_ERROR) -> None:
        self.code = code


class _Request(NamedTuple):
    method: bytes
    target: bytes
    headers: Headers
    declared_bytes: int | None


_TOO_LARGE = _Request(b"GET", b"/", [], None)


class Http2:
    """Serves the streams of one connection, after the client's preface."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._buffer = b""
        self._decoder = header_compression.Decoder()
        self._streams: dict[int, _Stream] = {}
        """A stream stays here until its task ends, so resetting streams does not evade the limit on streams."""
        self._opened: list[_Stream] = []
        """The streams that the current input has opened. They start after it, when most have their whole request."""
        self._requests: dict[bytes, _Request] = {}
        """Parsed requests by header block. A block means the same until the decoder's table changes."""
        self._reset_ids: deque[int] = deque(maxlen=REMEMBERED_RESETS_MAX)
        """The streams that the server has reset most recently. Their frames may still be in transit."""
        self._last_stream_id = 0
        self._accepted_id_max = _INT31_MAX
        self.shutting_down = False
        self._movable_at = connection.server.loop.time() + MOVE_AGE_S_MIN
        self._partial_block: tuple[int, int, bytearray] | None = None
        """The stream, flags and bytes of a header block that CONTINUATION frames will complete."""
        self._block_prefix = b""
        self._receive_window = CONNECTION_WINDOW
        self._consumed = 0
        self.send_window = self.initial_send_window = _DEFAULT_WINDOW
        self.blocked: dict[_Stream, None] = {}
        """The streams that wait to send, in order of arrival."""
        self.write_frame(_SETTINGS, 0, 0, _SERVER_SETTINGS)
        self.write_frame(_WINDOW_UPDATE, 0, 0, (CONNECTION_WINDOW - _DEFAULT_WINDOW).to_bytes(4))
        connection.mark_idle()

    def feed(self, data: bytes) -> None:
        """Process received bytes."""
        buffer = self._buffer + data
        position = 0
        end = len(buffer)
        try:
            while end - position >= 9 and not self._connection.closed:
                length_and_type, flags, stream_id = _FRAME_HEADER.unpack_from(buffer, position)
                length = length_and_type >> 8
                kind = length_and_type & 0xFF
                if length > FRAME_BYTES_MAX:
                    raise _ConnectionError(_Code.FRAME_SIZE_ERROR)
                start = position + 9
                if start + length > end:
                    break
                position = start + length
                if (self._partial_block is not None) != (kind == _CONTINUATION):
                    raise _ConnectionError
                if kind <= _CONTINUATION:  # unknown frame types are ignored
                    _HANDLERS[kind](self, flags, stream_id & _INT31_MAX, buffer[start:position])
        except _ConnectionError as error:
            self._write_goaway(min(self._last_stream_id, self._accepted_id_max), error.code)
            self._connection.close()
        else:
            self._buffer = buffer[position:]
        opened, self._opened = self._opened, []
        for stream in opened:
            stream.dispatch()

    def survives_eof(self) -> bool:
        """Return False: a client that sends nothing more cannot take part in flow control."""
        return False

    def resume_writing(self) -> None:
        """Wake the streams that wait for the client to read or to extend a window."""
        blocked, self.blocked = self.blocked, {}
        for stream in blocked:
            stream.wake()

    def shut_down(self) -> None:
        """Tell the client to open no more streams. Streams that it opens within one round trip are still served."""
        if not self.shutting_down:
            self.shutting_down = True
            self._write_goaway(_INT31_MAX, _Code.NO_ERROR)
            self.write_frame(_PING, 0, 0, _SHUTDOWN_PING)

    def announce_close(self) -> None:
        """Tell the client that it may repeat any stream that has not arrived yet."""
        self._write_goaway(min(self._last_stream_id, self._accepted_id_max), _Code.NO_ERROR)

    def abort(self) -> None:
        """Cancel all streams, because the connection is closed."""
        for stream in self._streams.values():
            stream.abort()

    def write_frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        """Queue a frame. The frames of one event loop iteration are sent together."""
        self._connection.write_soon(_FRAME_HEADER.pack(len(payload) << 8 | kind, flags, stream_id) + payload)

    def write_headers(self, stream_id: int, block: bytes, flags: int) -> None:
        """Queue a header block, in several frames if necessary."""
        if self._block_prefix:
            block, self._block_prefix = self._block_prefix + block, b""
        kind = _HEADERS
        while len(block) > FRAME_BYTES_MAX:
            self.write_frame(kind, flags, stream_id, block[:FRAME_BYTES_MAX])
            block, kind, flags = block[FRAME_BYTES_MAX:], _CONTINUATION, 0
        self.write_frame(kind, flags | _END_HEADERS, stream_id, block)

    def write_response(self, stream_id: int, head: bytes, body: bytes, trailers: bytes) -> bool:
        """Queue a whole response whose body fits the windows. Return False if a header block needs `write_headers`."""
        if self._block_prefix or len(head) + len(trailers) > FRAME_BYTES_MAX:
            return False
        pack = _FRAME_HEADER.pack
        frames = [
            pack(len(head) << 8 | _HEADERS, _END_HEADERS, stream_id),
            head,
            pack(len(body) << 8 | _DATA, 0 if trailers else _END_STREAM, stream_id),
            body,
        ]
        if trailers:
            frames += pack(len(trailers) << 8 | _HEADERS, _END_HEADERS | _END_STREAM, stream_id), trailers
        self.send_window -= len(body)
        self._connection.write_soon(b"".join(frames))
        return True

    def reset_stream(self, stream_id: int, code: _Code) -> None:
        """Send RST_STREAM and cancel the stream's request, unless the server has already reset the stream."""
        if stream_id in self._reset_ids:
            return
        self._reset_ids.append(stream_id)
        self.write_frame(_RST_STREAM, 0, stream_id, code.to_bytes(4))
        if (stream := self._streams.get(stream_id)) is not None:
            stream.abort()

    def consume(self, size: int) -> None:
        """Return processed or discarded bytes to the connection's receive window."""
        self._consumed += size
        if self._consumed >= STREAM_WINDOW // 2:
            self.write_frame(_WINDOW_UPDATE, 0, 0, self._consumed.to_bytes(4))
            self._receive_window += self._consumed
            self._consumed = 0

    def finish(self, stream: _Stream) -> None:
        """Remove a stream after its application has returned."""
        del self._streams[stream.id]
        if self.blocked:
            self.blocked.pop(stream, None)
        if not stream.request_complete and not stream.aborted:
            self._reset_ids.append(stream.id)
            self._connection.server.loop.call_later(
                UPLOAD_RESET_DELAY_S, self.write_frame, _RST_STREAM, 0, stream.id, _Code.NO_ERROR.to_bytes(4)
            )
        if unread := stream.buffered_bytes:
            self.consume(unread)
        if (
            self._connection.should_move(stream.scope["path"])
            and self._connection.server.loop.time() >= self._movable_at
        ):
            self.shut_down()
        if not self._streams:
            self._become_idle()

    def _become_idle(self) -> None:
        if self._accepted_id_max < _INT31_MAX:
            self._connection.close()
        else:
            self._connection.mark_idle()

    def _write_goaway(self, last_stream_id: int, code: _Code) -> None:
        self.write_frame(_GOAWAY, 0, 0, last_stream_id.to_bytes(4) + code.to_bytes(4))

    def _find_stream(self, stream_id: int) -> _Stream | None:
        """Return a stream, or None if it is closed. Raises _ConnectionError if the client never opened it."""
        stream = self._streams.get(stream_id)
        if stream is None and (stream_id > self._last_stream_id or not stream_id & 1):
            raise _ConnectionError
        return stream

    def _on_data(self, flags: int, stream_id: int, payload: bytes) -> None:
        stream = self._find_stream(stream_id)
        size = len(payload)
        self._receive_window -= size
        if self._receive_window < 0:
            raise _ConnectionError(_Code.FLOW_CONTROL_ERROR)
        data = _strip_padding(payload) if flags & _PADDED else payload
        if stream is None or stream.request_complete or stream.aborted:
            self.consume(size)
            self.reset_stream(stream_id, _Code.STREAM_CLOSED)
            return
        stream.receive_window -= size
        stream.received_bytes += len(data)
        if stream.discards_body:
            self.consume(len(data))
        else:
            stream.add_body(data)
        if stream.receive_window < 0:
            self.reset_stream(stream_id, _Code.FLOW_CONTROL_ERROR)
        elif stream.declared_bytes is not None and stream.received_bytes > stream.declared_bytes:
            self.reset_stream(stream_id, _Code.PROTOCOL_ERROR)
        elif flags & _END_STREAM:
            self._end_request(stream)
        if size > len(data):
            stream.consume(size - len(data))

    def _end_request(self, stream: _Stream) -> None:
        if stream.declared_bytes in (None, stream.received_bytes):
            stream.end_body()
        else:
            self.reset_stream(stream.id, _Code.PROTOCOL_ERROR)

    def _on_headers(self, flags: int, stream_id: int, payload: bytes) -> None:
        if not stream_id & 1:
            raise _ConnectionError
        if flags & _PADDED:
            payload = _strip_padding(payload)
        if flags & _HAS_PRIORITY:
            self._on_priority(0, stream_id, payload[:5])
            payload = payload[5:]
        if flags & _END_HEADERS:
            self._on_header_block(flags, stream_id, payload)
        else:
            self._partial_block = stream_id, flags, bytearray(payload)

    def _on_continuation(self, flags: int, stream_id: int, payload: bytes) -> None:
        assert self._partial_block is not None
        expected_id, first_flags, block = self._partial_block
        if stream_id != expected_id:
            raise _ConnectionError
        block += payload
        if len(block) > HEAD_BYTES_MAX or not (payload or flags & _END_HEADERS):
            raise _ConnectionError(_Code.ENHANCE_YOUR_CALM)
        if flags & _END_HEADERS:
            self._partial_block = None
            self._on_header_block(first_flags, stream_id, bytes(block))

    def _on_header_block(self, flags: int, stream_id: int, block: bytes) -> None:
        if stream_id <= self._last_stream_id:
            fields, _, valid = self._decode(block)
            self._on_trailers(flags, stream_id, fields, valid=valid)
            return
        request = self._requests.get(block) or self._decode_request(block)
        self._last_stream_id = stream_id
        connection = self._connection
        if request is None:
            self.reset_stream(stream_id, _Code.PROTOCOL_ERROR)
            return
        if (
            len(self._streams) >= STREAMS_PER_CONNECTION_MAX
            or len(connection.server.tasks) + len(self._opened) >= OPEN_MAX
            or stream_id > self._accepted_id_max
        ):
            self.reset_stream(stream_id, _Code.REFUSED_STREAM)
            return
        method, target, headers, declared_bytes = request
        stream = _Stream(connection, build_scope(connection, "2", method, target, headers.copy()))
        stream.protocol = self
        stream.id = stream_id
        stream.declared_bytes = declared_bytes
        self._streams[stream_id] = stream
        connection.mark_busy()
        if request is _TOO_LARGE:
            stream.start(_reject_large_headers)
        else:
            self._opened.append(stream)
        if flags & _END_STREAM:
            self._end_request(stream)

    def _decode(self, block: bytes) -> tuple[Headers, int, bool]:
        try:
            decoded = self._decoder.decode(block)
        except header_compression.CompressionError:
            raise _ConnectionError(_Code.COMPRESSION_ERROR) from None
        if self._decoder.table_changed:
            self._requests.clear()
        return decoded

    def _decode_request(self, block: bytes) -> _Request | None:
        """Return the request in a header block, or None if it is malformed."""
        fields, size, valid = self._decode(block)
        if size > METADATA_BYTES_MAX:
            return _TOO_LARGE
        request = _parse_request(fields) if valid else None
        if request is not None and size <= CACHED_BYTES_MAX and not self._decoder.table_changed:
            if len(self._requests) >= CACHED_REQUESTS_MAX:
                self._requests.clear()
            self._requests[block] = request
        return request

    def _on_trailers(self, flags: int, stream_id: int, fields: Headers, *, valid: bool) -> None:
        stream = self._streams.get(stream_id)
        is_request = any(name.startswith(b":") for name, _ in fields)
        if stream is None and is_request:
            raise _ConnectionError
        if stream is None or stream.request_complete or stream.aborted:
            self.reset_stream(stream_id, _Code.STREAM_CLOSED)
        elif is_request or not valid or not flags & _END_STREAM:
            self.reset_stream(stream_id, _Code.PROTOCOL_ERROR)
        else:
            self._end_request(stream)

    def _on_priority(self, _: int, stream_id: int, payload: bytes) -> None:
        _check_length(payload, 5)
        if stream_id in (0, int.from_bytes(payload[:4]) & _INT31_MAX):
            raise _ConnectionError

    def _on_rst_stream(self, _: int, stream_id: int, payload: bytes) -> None:
        _check_length(payload, 4)
        if (stream := self._find_stream(stream_id)) is not None:
            stream.abort()

    def _on_settings(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id:
            raise _ConnectionError
        if len(payload) % _SETTING.size or (flags & _ACK and payload):
            raise _ConnectionError(_Code.FRAME_SIZE_ERROR)
        if flags & _ACK:
            return
        for setting, value in _SETTING.iter_unpack(payload):
            if setting == _INITIAL_WINDOW:
                if value > _INT31_MAX:
                    raise _ConnectionError(_Code.FLOW_CONTROL_ERROR)
                self.initial_send_window = value
            elif setting == _TABLE_SIZE:
                self._block_prefix = header_compression.EMPTY_TABLE
            elif (setting == _ENABLE_PUSH and value > 1) or (
                setting == _MAX_FRAME_SIZE and not FRAME_BYTES_MAX <= value < 2**24
            ):
                raise _ConnectionError
        self.write_frame(_SETTINGS, _ACK, 0, b"")
        self.resume_writing()

    def _on_push_promise(self, _flags: int, _stream_id: int, _payload: bytes) -> None:
        raise _ConnectionError

    def _on_ping(self, flags: int, stream_id: int, payload: bytes) -> None:
        _check_length(payload, 8)
        if stream_id:
            raise _ConnectionError
        if not flags & _ACK:
            self.write_frame(_PING, _ACK, 0, payload)
        elif self.shutting_down and payload == _SHUTDOWN_PING and self._accepted_id_max == _INT31_MAX:
            self._accepted_id_max = self._last_stream_id
            self._write_goaway(self._last_stream_id, _Code.NO_ERROR)
            if not self._streams:
                self._become_idle()

    def _on_goaway(self, _flags: int, stream_id: int, _payload: bytes) -> None:
        if stream_id:  # otherwise there is nothing to do: the client closes the connection after its last stream
            raise _ConnectionError

    def _on_window_update(self, _: int, stream_id: int, payload: bytes) -> None:
        _check_length(payload, 4)
        increment = int.from_bytes(payload) & _INT31_MAX
        if not increment:
            raise _ConnectionError
        if not stream_id:
            self.send_window += increment
            if self.send_window > _INT31_MAX:
                raise _ConnectionError(_Code.FLOW_CONTROL_ERROR)
            if self.blocked:
                self.resume_writing()
        elif (stream := self._find_stream(stream_id)) is not None:
            stream.send_credit += increment
            if self.initial_send_window + stream.send_credit > _INT31_MAX:
                self.reset_stream(stream_id, _Code.FLOW_CONTROL_ERROR)
            stream.wake()


_HANDLERS = (  # by frame type
    Http2._on_data,  # noqa: SLF001
    Http2._on_headers,  # noqa: SLF001
    Http2._on_priority,  # noqa: SLF001
    Http2._on_rst_stream,  # noqa: SLF001
    Http2._on_settings,  # noqa: SLF001
    Http2._on_push_promise,  # noqa: SLF001
    Http2._on_ping,  # noqa: SLF001
    Http2._on_goaway,  # noqa: SLF001
    Http2._on_window_update,  # noqa: SLF001
    Http2._on_continuation,  # noqa: SLF001
)


@lru_cache(maxsize=64)
def _encode_block(status: int, fields: tuple[tuple[bytes, bytes], ...]) -> bytes:
    """Encode a header block of a batched read, which most others repeat. status: 0 for trailers."""
    return (header_compression.encode_status(status) if status else b"") + header_compression.encode(fields)


def _check_length(payload: bytes, length: int) -> None:
    if len(payload) != length:
        raise _ConnectionError(_Code.FRAME_SIZE_ERROR)


def _strip_padding(payload: bytes) -> bytes:
    if not payload or payload[0] >= len(payload):
        raise _ConnectionError
    return payload[1 : len(payload) - payload[0]]


def _parse_request(fields: Headers) -> _Request | None:
    """Return the request that the fields describe, or None if it is malformed."""
    by_name = dict(fields)
    count = 4 if b":authority" in by_name else 3
    pseudo_headers = dict(fields[:count])
    headers = fields[count:]
    if len(pseudo_headers) != count or not _PSEUDO_HEADERS.issuperset(pseudo_headers):
        return None
    for name, value in headers:
        if name[0] == 0x3A:  # a repeated, unknown or misplaced pseudo-header
            return None
        if name in _SINGLE_VALUED and value != by_name[name]:
            return None
    method = by_name.get(b":method", b"")
    target = by_name.get(b":path", b"")
    if not _METHOD_AND_PATH.fullmatch(method + b" " + target):
        return None
    if b":authority" in by_name:
        if b"host" not in by_name:
            headers.append((b"host", by_name[b":authority"]))
        elif by_name[b"host"].lower() != by_name[b":authority"].lower():
            return None
    length = by_name.get(b"content-length")
    if length is not None and (not length.isdigit() or len(length) > 18):
        return None
    return _Request(method, target, headers, None if length is None else int(length))


async def _reject_large_headers(_scope: Scope, _receive: Receive, send: Send) -> None:
    await send_error(send, 431, f"the request's path and headers are larger than {METADATA_BYTES_MAX} bytes")


class _Stream(Exchange):
    """One HTTP/2 stream. send_credit: its send window, relative to the client's initial window size."""

    protocol: Http2
    id: int
    declared_bytes: int | None
    receive_window = STREAM_WINDOW
    received_bytes = send_credit = _consumed = 0
    discards_body = _has_trailers = False
    _head = b""

    async def send(self, event: Event) -> None:
        if self.aborted:
            raise ClientDisconnected
        kind = event["type"]
        protocol = self.protocol
        if kind == "http.response.start":
            self._start_response(event)
        elif self.response_complete:
            return
        elif kind == "http.response.trailers":
            protocol.write_headers(self.id, header_compression.encode(event["headers"]), _END_STREAM)
            self.response_complete = True
        else:
            body = event.get("body", b"") if self.scope["method"] != "HEAD" else b""
            flags = 0 if self._has_trailers or event.get("more_body") else _END_STREAM
            if self._head:
                protocol.write_headers(self.id, self._head, 0 if body else flags)
                self._head = b""
            elif flags and not body:
                protocol.write_frame(_DATA, flags, self.id, b"")
            if body and len(body) > self._get_capacity():
                await self._send_in_parts(body, flags)
            elif body:
                self._write_data(body, flags)
            self.response_complete = bool(flags)

    def _send_now(self, reply: Reply) -> bool:
        size = len(reply.body)
        if not 0 < size <= self._get_capacity():
            return False
        headers = reply.headers if reply.trailers else [*reply.headers, (b"date", self._connection.server.get_date())]
        head = _encode_block(reply.status, tuple(headers))
        trailers = _encode_block(0, tuple(reply.trailers)) if reply.trailers else b""
        return self.protocol.write_response(self.id, head, reply.body, trailers)

    def _start_response(self, event: Event) -> None:
        self.status = event["status"]
        head = header_compression.encode_status(self.status) + header_compression.encode(event.get("headers", ()))
        self.response_started = True
        if event.get("discard_body"):
            self.protocol.consume(self.buffered_bytes)
            self._body = b""
            self.discards_body = True
        if event.get("trailers"):
            self._has_trailers = True
            self.protocol.write_headers(self.id, head, 0)
        else:  # sent with the body: without one, the header block must end the stream, as a gRPC error does
            self._head = head + header_compression.encode(((b"date", self._connection.server.get_date()),))

    def _get_capacity(self) -> int:
        """Return the size of the largest DATA frame that can be sent now."""
        if self._connection.write_blocked:
            return 0
        protocol = self.protocol
        return min(protocol.send_window, protocol.initial_send_window + self.send_credit, FRAME_BYTES_MAX)

    def _write_data(self, data: bytes, flags: int) -> None:
        self.protocol.send_window -= len(data)
        self.send_credit -= len(data)
        self.protocol.write_frame(_DATA, flags, self.id, data)

    async def _send_in_parts(self, body: bytes, flags: int) -> None:
        start = 0
        while start < len(body):
            deadline = self._stall_deadline()
            while (capacity := self._get_capacity()) <= 0 and not self.aborted:
                self.protocol.blocked[self] = None
                await self._wait(deadline)
            if self.aborted:
                raise ClientDisconnected
            end = start + capacity
            self._write_data(body[start:end], flags if end >= len(body) else 0)
            start = end

    def consume(self, size: int) -> None:
        """Return bytes to the receive windows of the stream and the connection."""
        self.protocol.consume(size)
        self._consumed += size
        if self._consumed >= STREAM_WINDOW // 2 and not self.request_complete and not self.aborted:
            self.protocol.write_frame(_WINDOW_UPDATE, 0, self.id, self._consumed.to_bytes(4))
            self.receive_window += self._consumed
            self._consumed = 0

    def _send_error(self, status: int, message: str) -> None:  # noqa: ARG002 - a body could wait for flow control
        self.response_started = self.response_complete = True
        self.protocol.write_headers(self.id, header_compression.encode_status(status), _END_STREAM)

    def _request_body(self) -> None:
        if (
            not self.received_bytes
            and not self.response_started
            and (b"expect", b"100-continue") in self.scope["headers"]
        ):
            self.protocol.write_headers(self.id, header_compression.encode_status(100), 0)

    def _reset(self) -> None:
        self.protocol.reset_stream(self.id, _Code.CANCEL if self._running else _Code.INTERNAL_ERROR)

    def _finish(self) -> None:
        self.protocol.finish(self)
