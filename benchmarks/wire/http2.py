"""An HTTP/2 client (RFC 9113) for the load generator, with support for gRPC status trailers.

Three things keep its CPU cost low. Request header blocks are compressed once and reused. The server's dynamic table is
disabled, so identical response header blocks are decoded only once. Windows are large enough that flow control is rare.
"""

import ssl
import struct
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from urllib.parse import unquote

from holdfast.benchmarks.wire.contract import Call, ConnectionLost, Headers, NotInstalled, WireResponse
from holdfast.benchmarks.wire.tls import TlsStream

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_DATA, _HEADERS, _RST_STREAM, _SETTINGS, _PING, _GOAWAY, _WINDOW_UPDATE, _CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
_ACK = _END_STREAM = 1
_END_HEADERS, _PADDED, _PRIORITY = 4, 8, 32
_HEADER_TABLE_SIZE, _ENABLE_PUSH, _MAX_STREAMS, _INITIAL_WINDOW, _MAX_FRAME = 1, 2, 3, 4, 5
_WINDOW = (1 << 31) - 1
_FIRST_WINDOW = 65_535
_REFILL = 1 << 30
_GRPC_AGAIN, _HTTP_AGAIN = {b"4", b"8", b"14"}, {b"429", b"503", b"504"}
_KNOWN_MAX = 1000
_TABLE_BYTES, _ENTRY_OVERHEAD = 4096, 32
_LITERAL_PATH = b"\x04"  # :path without indexing, because it may differ in every request

_frame = struct.Struct(">HBBBL")
"""The frame header: length (16 + 8 bits), type, flags and stream ID."""


def _framed(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return _frame.pack(len(payload) >> 8, len(payload) & 255, kind, flags, stream) + payload


def _integer(value: int, prefix_bits: int) -> bytes:
    """Encode an HPACK integer (RFC 7541, 5.1) with no other bits set in the first byte."""
    limit = (1 << prefix_bits) - 1
    if value < limit:
        return bytes([value])
    out, value = bytearray([limit]), value - limit
    while value >= 128:
        out.append(value & 127 | 128)
        value >>= 7
    return bytes(out) + bytes([value])


class _Status(NamedTuple):
    """The status of a response: why it failed (empty on success), and whether the failure is retryable."""

    failure: str
    again: bool = False


_DONE = _Status("")
_UNKNOWN = _Status("no status was sent")


@dataclass(slots=True)
class _Stream:
    """A response in progress. `status` is None until a status arrives; `lasting` is copied from the `Call`."""

    lasting: bool
    status: _Status | None = None
    parts: list[bytes] = field(default_factory=list)


class Http2Connection:
    def __init__(self, address: str, tls: ssl.SSLContext | None) -> None:
        self._authority = address.encode()
        self._stream = TlsStream(address, tls)
        self._encoder, self._decoder = _codec()
        self._decoder.max_allowed_table_size = 0
        self._blocks: dict[tuple[bytes, Headers], bytes] = {}
        self._fields: set[tuple[bytes, bytes]] = set()
        self._statuses: dict[bytes, _Status | None] = {}
        self._next = 1
        self._in_flight: dict[int, _Stream] = {}
        self._in = b""
        self._unread_credit = 0
        self._send_window = _FIRST_WINDOW
        self._stream_window = _FIRST_WINDOW
        self._frame_max = 16_384
        self._held: list[tuple[int, bytes]] = []
        self.concurrency_max = 1 << 30
        settings = struct.pack(
            ">HLHLHLHL", _HEADER_TABLE_SIZE, 0, _ENABLE_PUSH, 0, _INITIAL_WINDOW, _WINDOW, _MAX_FRAME, 1 << 20
        )
        credit = struct.pack(">L", _WINDOW - _FIRST_WINDOW)
        self._stream.write(_PREFACE + _framed(_SETTINGS, 0, 0, settings) + _framed(_WINDOW_UPDATE, 0, 0, credit))
        self._stream.flush()

    def open(self) -> None:
        self._stream.open()
        self._stream.flush()

    def fileno(self) -> int:
        return self._stream.fileno()

    def close(self) -> None:
        """Close the connection without waiting for responses."""
        self._stream.close()

    def send(self, call: Call) -> int:
        number = self._next
        self._next += 2
        self._in_flight[number] = _Stream(call.lasting)
        block = _LITERAL_PATH + _integer(len(call.path), 7) + call.path + self._block(call.method, call.headers)
        self._stream.write(_framed(_HEADERS, _END_HEADERS if call.body else _END_HEADERS | _END_STREAM, number, block))
        if call.body:
            if self._held or not self._fits(call.body):
                self._held.append((number, call.body))
            else:
                self._body(number, call.body)
        return number

    def flush(self) -> bool:
        return self._stream.flush()

    def receive(self) -> list[tuple[int, WireResponse]]:
        data = self._in + self._stream.read()
        at, end = 0, len(data)
        done: list[tuple[int, WireResponse]] = []
        while end - at >= 9:
            high, low, kind, flags, number = _frame.unpack_from(data, at)
            stop = at + 9 + (high << 8 | low)
            if stop > end:
                break
            if kind in (_DATA, _HEADERS):
                if (response := self._process_frame(kind, flags, number, data[at + 9 : stop])) is not None:
                    done.append((number, response))
            else:
                self._control(kind, flags, number, data[at + 9 : stop], done)
            at = stop
        self._in = data[at:]
        return done

    def _block(self, method: bytes, headers: Headers) -> bytes:
        """Return a request's HPACK-compressed headers, except :path.

        The first encoding of a set of headers adds them to the dynamic table. The second consists only of indexes into
        that table, so it is cached for later requests.
        """
        known = self._blocks.get((method, headers))
        if known:
            return known
        fields = ((b":method", method), (b":scheme", b"https"), (b":authority", self._authority), *headers)
        self._fields.update(fields)
        if sum(len(name) + len(value) + _ENTRY_OVERHEAD for name, value in self._fields) > _TABLE_BYTES:
            raise ValueError("too many distinct headers for one connection: they exceed the HPACK dynamic table")
        block: bytes = self._encoder.encode(fields, huffman=False)
        if known is None:  # the table grew, so the indexes in the cached blocks are stale
            self._blocks = dict.fromkeys(self._blocks, b"")
            self._blocks[method, headers] = b""
        else:
            self._blocks[method, headers] = block
        return block

    def _fits(self, body: bytes) -> bool:
        return len(body) <= min(self._send_window, self._stream_window)

    def _body(self, number: int, body: bytes) -> None:
        self._send_window -= len(body)
        for start in range(0, len(body), self._frame_max):
            part = body[start : start + self._frame_max]
            last = start + self._frame_max >= len(body)
            self._stream.write(_framed(_DATA, _END_STREAM if last else 0, number, part))

    def _process_frame(self, kind: int, flags: int, number: int, payload: bytes) -> WireResponse | None:
        """Process a DATA or HEADERS frame, and return the response if the frame completes it."""
        stream = self._in_flight.get(number)
        if kind == _DATA:
            self._unread_credit += len(payload)
            if self._unread_credit >= _REFILL:
                self._stream.write(_framed(_WINDOW_UPDATE, 0, 0, struct.pack(">L", self._unread_credit)))
                self._unread_credit = 0
        if stream is None:
            return None
        if flags & (_PADDED | _PRIORITY):
            payload = _strip_padding(kind, flags, payload)
        if kind == _DATA and stream.lasting:
            return WireResponse("", payload)
        if kind == _DATA:
            stream.parts.append(payload)
        elif flags & _END_HEADERS:
            status = self._status(payload)
            if status is not None and stream.status in (None, _DONE):
                stream.status = status
        else:
            raise ConnectionLost("CONTINUATION frames are not supported")
        if not flags & _END_STREAM:
            return None
        del self._in_flight[number]
        failure, again = stream.status or _UNKNOWN
        return WireResponse(failure, stream.parts[0] if len(stream.parts) == 1 else b"".join(stream.parts), again)

    def _status(self, block: bytes) -> _Status | None:
        """Return the success or failure status in a header block, or None if the block has no status."""
        if block in self._statuses:
            return self._statuses[block]
        import hpack

        try:
            headers = dict(self._decoder.decode(block, raw=True))
        except hpack.HPACKError as error:
            raise ConnectionLost(f"cannot decode the response headers: {error}") from error
        if len(self._statuses) >= _KNOWN_MAX:
            self._statuses.clear()
        return self._statuses.setdefault(block, _status_of(headers))

    def _control(
        self, kind: int, flags: int, number: int, payload: bytes, done: list[tuple[int, WireResponse]]
    ) -> None:
        if kind == _SETTINGS and not flags & _ACK:
            self._settings(payload)
            self._stream.write(_framed(_SETTINGS, _ACK, 0, b""))
        elif kind == _PING and not flags & _ACK:
            self._stream.write(_framed(_PING, _ACK, 0, payload))
        elif kind == _WINDOW_UPDATE and number == 0:
            self._send_window += int.from_bytes(payload)
        elif kind == _RST_STREAM and number in self._in_flight:
            del self._in_flight[number]
            done.append((number, WireResponse(f"the stream was reset with code {int.from_bytes(payload)}", b"")))
        elif kind == _GOAWAY:
            raise ConnectionLost(f"the server sent GOAWAY with code {int.from_bytes(payload[4:8])}")
        elif kind == _CONTINUATION:
            raise ConnectionLost("CONTINUATION frames are not supported")
        while self._held and self._fits(self._held[0][1]):
            self._body(*self._held.pop(0))

    def _settings(self, payload: bytes) -> None:
        for name, value in struct.iter_unpack(">HL", payload):
            if name == _MAX_STREAMS:
                self.concurrency_max = value
            elif name == _INITIAL_WINDOW:
                self._stream_window = value
            elif name == _MAX_FRAME:
                self._frame_max = value
            elif name == _HEADER_TABLE_SIZE:
                self._encoder.header_table_size = min(value, _TABLE_BYTES)
                self._blocks = {}


def _codec() -> tuple[Any, Any]:
    """Return an HPACK encoder and decoder."""
    try:
        import hpack
    except ImportError:
        raise NotInstalled(
            "the load generator needs the package hpack: pip install 'holdfast-secrets[bench]'"
        ) from None
    return hpack.Encoder(), hpack.Decoder()


def _strip_padding(kind: int, flags: int, payload: bytes) -> bytes:
    padding = 0
    if flags & _PADDED:
        padding, payload = payload[0], payload[1:]
    if kind == _HEADERS and flags & _PRIORITY:
        payload = payload[5:]
    return payload[: len(payload) - padding]


def _status_of(headers: dict[bytes, bytes]) -> _Status | None:
    grpc_status = headers.get(b"grpc-status")
    if grpc_status is not None:
        if grpc_status == b"0":
            return _DONE
        message = unquote(headers.get(b"grpc-message", b"").decode())
        return _Status(f"gRPC status {grpc_status.decode()}: {message}", grpc_status in _GRPC_AGAIN)
    status = headers.get(b":status", b"")
    if status and not status.startswith(b"2"):
        return _Status(f"HTTP status {status.decode()}", status in _HTTP_AGAIN)
    return None if headers.get(b"content-type", b"").startswith(b"application/grpc") or not status else _DONE
