"""The part of HTTP/2 (RFC 9113) that unary gRPC calls need, for either end of a socket to a plugin.

The plugin is not trusted: what it can make the node buffer is limited, and any protocol error closes the socket.
"""

import asyncio
import struct
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import cast

import hpack

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
INT31_MAX = 2**31 - 1
RECEIVED_BYTES_MAX = 64 << 20
"""The limit on the bodies of all open streams of a socket."""
STREAMS_MAX = 256
"""The limit on the streams that the plugin has open on a socket. Its gRPC library queues further calls."""

_DATA, _HEADERS, _RST_STREAM, _SETTINGS, _PING, _WINDOW_UPDATE, _CONTINUATION = 0, 1, 3, 4, 6, 8, 9
_END_STREAM, _ACK, _END_HEADERS, _PADDED, _HAS_PRIORITY = 0x01, 0x01, 0x04, 0x08, 0x20
_MAX_STREAMS, _INITIAL_WINDOW, _CANCEL = 3, 4, 8
_DEFAULT_WINDOW, _FRAME_BYTES_MAX, _BLOCK_BYTES_MAX = 65_535, 16_384, 65_536
_CACHED_BLOCKS_MAX = 64
_INDEXED_FIELDS = bytes(range(0x81, 0xFF))
_FRAME_HEADER = struct.Struct(">IBI")  # length and type, flags, stream
_SETTING = struct.Struct(">HI")

Headers = Mapping[bytes, bytes]


class ProtocolError(Exception):
    """The plugin violated the protocol or exceeded a limit."""


@dataclass(slots=True, eq=False, repr=False)
class Stream:
    """One call."""

    id: int
    headers: Headers = field(default_factory=dict)
    """The header block that was received last: a request's headers, or a response's trailers."""
    body: bytearray = field(default_factory=bytearray)
    is_received: bool = False
    unsent: memoryview | bytes = b""
    trailers: bytes = b""
    """The header block that follows `unsent` in a response."""
    credit: int = 0
    """The send window, relative to the plugin's initial window size."""


def encode_headers(fields: Iterable[tuple[str, str]]) -> bytes:
    """Return a header block that uses no dynamic table, so that it can be sent repeatedly and on any socket."""
    return bytes(hpack.Encoder().encode([hpack.NeverIndexedHeaderTuple(*one) for one in fields], huffman=False))


class Endpoint(asyncio.Protocol, ABC):
    """Exchanges whole requests and responses."""

    _transport: asyncio.Transport

    def __init__(self, *, is_client: bool) -> None:
        self._is_client = is_client
        self._loop = asyncio.get_running_loop()
        self._awaits_preface = not is_client
        self._input = b""
        self._output: list[bytes] = []
        self._is_write_blocked = False
        self._streams: dict[int, Stream] = {}
        self._sending: dict[int, Stream] = {}
        self._last_stream_id = -1
        self._send_window = self._initial_send_window = _DEFAULT_WINDOW
        self._unacknowledged_bytes = self._received_bytes = 0
        self._decoder = hpack.Decoder(_BLOCK_BYTES_MAX)
        self._decoded: dict[bytes, Headers] = {}
        self._partial_block: tuple[int, int, bytes] | None = None
        """The flags, stream and bytes of a header block that CONTINUATION frames will complete."""

    @abstractmethod
    def _on_received(self, stream: Stream) -> None:
        """Process a complete request or response. A response that was reset has no headers."""

    @property
    def closed(self) -> bool:
        """Whether the socket is closed."""
        return self._transport.is_closing()

    def close(self) -> None:
        """Close the socket, and discard what has not been sent."""
        if not self.closed:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Announce the largest windows, because RECEIVED_BYTES_MAX limits the memory instead."""
        self._transport = cast("asyncio.Transport", transport)
        if self._is_client:
            self._transport.write(PREFACE)
        settings = _SETTING.pack(_MAX_STREAMS, STREAMS_MAX) + _SETTING.pack(_INITIAL_WINDOW, INT31_MAX)
        self._write(_SETTINGS, 0, 0, settings)
        self._write(_WINDOW_UPDATE, 0, 0, (INT31_MAX - _DEFAULT_WINDOW).to_bytes(4))

    def eof_received(self) -> None:
        """Close without waiting for the plugin to read."""
        self.close()

    def pause_writing(self) -> None:
        """Stop reading from a plugin that does not read, because the responses would accumulate."""
        self._is_write_blocked = True
        self._transport.pause_reading()

    def resume_writing(self) -> None:
        """Continue to read and to send."""
        self._is_write_blocked = False
        self._resume_reading()
        self._send_bodies()

    def _resume_reading(self) -> None:
        if not (self._is_write_blocked or self.closed):
            self._transport.resume_reading()

    def data_received(self, data: bytes) -> None:
        """Process the complete frames."""
        if len(data) > _DEFAULT_WINDOW:  # uvloop would read many times before it runs anything else
            self._transport.pause_reading()
            self._loop.call_soon(self._resume_reading)
        try:
            self._input = self._parse(self._input + data)
        except ProtocolError, hpack.HPACKError, struct.error:
            self.close()
        else:
            self._send_bodies()  # not for each window update, because it visits every waiting stream

    def _parse(self, data: bytes) -> bytes:
        """Process frames, and return the remaining bytes."""
        position = 0
        if self._awaits_preface:
            if len(data) < len(PREFACE):
                return data
            if not data.startswith(PREFACE):
                raise ProtocolError
            position, self._awaits_preface = len(PREFACE), False
        while (start := position + 9) <= len(data):
            length_and_type, flags, stream_id = _FRAME_HEADER.unpack_from(data, position)
            length, kind = length_and_type >> 8, length_and_type & 0xFF
            if length > _FRAME_BYTES_MAX or (self._partial_block is not None) != (kind == _CONTINUATION):
                raise ProtocolError
            if start + length > len(data):
                break
            position = start + length
            if kind == _DATA:
                self._on_data(flags, stream_id, data[start:position])
            elif kind in (_HEADERS, _CONTINUATION):
                self._on_headers(flags, stream_id, data[start:position])
            else:
                self._on_control(kind, flags, stream_id, data[start:position])
        return data[position:]

    def _on_data(self, flags: int, stream_id: int, payload: bytes) -> None:
        self._unacknowledged_bytes += len(payload)
        if self._unacknowledged_bytes > RECEIVED_BYTES_MAX:
            self._write(_WINDOW_UPDATE, 0, 0, self._unacknowledged_bytes.to_bytes(4))
            self._unacknowledged_bytes = 0
        if (stream := self._streams.get(stream_id)) is None:
            return
        payload = _strip_padding(payload) if flags & _PADDED else payload
        self._received_bytes += len(payload)
        if stream.is_received or self._received_bytes > RECEIVED_BYTES_MAX:
            raise ProtocolError
        stream.body += payload
        if flags & _END_STREAM:
            self._end(stream)

    def _on_headers(self, flags: int, stream_id: int, block: bytes) -> None:
        is_complete = flags & _END_HEADERS
        if self._partial_block is not None:
            flags, expected_id, start = self._partial_block
            block = start + block
            if stream_id != expected_id or len(block) > _BLOCK_BYTES_MAX:
                raise ProtocolError
        elif flags & (_PADDED | _HAS_PRIORITY):
            block = (_strip_padding(block) if flags & _PADDED else block)[5 if flags & _HAS_PRIORITY else 0 :]
        self._partial_block = None if is_complete else (flags, stream_id, block)
        if not is_complete:
            return
        headers = self._decoded.get(block) or self._decode(block)
        if not self._is_client:
            if stream_id <= self._last_stream_id or len(self._streams) >= STREAMS_MAX:
                raise ProtocolError
            self._open(stream_id)
        if (stream := self._streams.get(stream_id)) is not None:
            stream.headers = headers
            if flags & _END_STREAM:
                self._end(stream)

    def _decode(self, block: bytes) -> Headers:
        """Decode a block. One that has only indexed fields keeps its meaning until a block of another kind arrives."""
        headers = cast("Headers", dict(self._decoder.decode(block, raw=True)))
        if block.strip(_INDEXED_FIELDS) or len(self._decoded) >= _CACHED_BLOCKS_MAX:
            self._decoded.clear()
        else:
            self._decoded[block] = headers
        return headers

    def _on_control(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        stream = self._streams.get(stream_id)
        if kind == _WINDOW_UPDATE:
            if not stream_id:
                self._send_window += int.from_bytes(payload[:4])
            elif stream is not None:
                stream.credit += int.from_bytes(payload[:4])
        elif kind == _PING and not flags & _ACK:
            self._write(_PING, _ACK, 0, payload)
        elif kind == _SETTINGS and not flags & _ACK:
            settings = dict(_SETTING.iter_unpack(payload))
            self._initial_send_window = settings.get(_INITIAL_WINDOW, self._initial_send_window)
            self._write(_SETTINGS, _ACK, 0, b"")
        elif kind == _RST_STREAM and stream is not None:
            self._discard(stream)
            if self._is_client:
                self._on_received(Stream(stream_id))

    def _open(self, stream_id: int) -> Stream:
        stream = self._streams[stream_id] = Stream(stream_id)
        self._last_stream_id = stream_id
        return stream

    def _end(self, stream: Stream) -> None:
        stream.is_received = True
        if self._is_client:
            self._discard(stream)
        self._on_received(stream)

    def _discard(self, stream: Stream) -> None:
        del self._streams[stream.id]
        self._sending.pop(stream.id, None)
        self._received_bytes -= len(stream.body)

    def _cancel(self, stream: Stream) -> None:
        """Reset a stream, unless it has ended."""
        if stream.id in self._streams:
            self._discard(stream)
            self._write(_RST_STREAM, 0, stream.id, _CANCEL.to_bytes(4))

    def _send(self, stream: Stream, headers: bytes, body: bytes, trailers: bytes = b"") -> None:
        """Send a request, which has a body, or a response, which has trailers. A header block must fit in a frame."""
        if stream.id in self._streams:
            self._write(_HEADERS, _END_HEADERS, stream.id, headers)
            stream.unsent, stream.trailers = memoryview(body), trailers
            self._sending[stream.id] = stream
            self._send_body(stream)

    def _send_bodies(self) -> None:
        for stream in tuple(self._sending.values()):
            self._send_body(stream)

    def _send_body(self, stream: Stream) -> None:
        while unsent := stream.unsent:
            size = min(len(unsent), self._send_window, self._initial_send_window + stream.credit, _FRAME_BYTES_MAX)
            if size <= 0 or self._is_write_blocked:
                return
            self._send_window -= size
            stream.credit -= size
            stream.unsent = unsent[size:]
            self._write(_DATA, 0 if stream.unsent or stream.trailers else _END_STREAM, stream.id, unsent[:size])
        del self._sending[stream.id]
        if stream.trailers:
            self._write(_HEADERS, _END_HEADERS | _END_STREAM, stream.id, stream.trailers)
            self._discard(stream)

    def _write(self, kind: int, flags: int, stream_id: int, payload: memoryview | bytes) -> None:
        """Queue a frame. The frames of one event loop iteration are sent together."""
        if not self._output:
            self._loop.call_soon(self._flush)
        self._output.append(_FRAME_HEADER.pack(len(payload) << 8 | kind, flags, stream_id) + payload)

    def _flush(self) -> None:
        output, self._output = self._output, []
        if not self.closed:
            self._transport.write(b"".join(output))


def _strip_padding(payload: bytes) -> bytes:
    if not payload or payload[0] >= len(payload):
        raise ProtocolError
    return payload[1 : len(payload) - payload[0]]
