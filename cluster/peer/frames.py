"""Session framing: a 4-byte big-endian length, then that many bytes. This module does no I/O."""

import struct
from collections.abc import Iterator

RAFT_FRAME_BYTES_MAX = 64 * 1024 * 1024
"""The longest payload of a frame on a Raft session, in bytes."""

CALL_FRAME_BYTES_MAX = 4 * 1024 * 1024
"""The longest payload of a frame on a call session, in bytes: a call or a reply with its envelope."""

_HEADER = struct.Struct(">I")


class FrameTooLarge(ValueError):
    """A frame exceeds its session's limit. The sender violates the protocol, so the session must be closed."""


def encode_header(length: int, *, limit: int) -> bytes:
    """Return the 4-byte header for a payload of `length` bytes. Raise FrameTooLarge above `limit`."""
    if length > limit:
        raise FrameTooLarge(f"a frame of {length} bytes is over the limit of {limit}")
    return _HEADER.pack(length)


def encode(payload: bytes, *, limit: int) -> bytes:
    """Return a payload with its header. Raise FrameTooLarge above `limit`."""
    return encode_header(len(payload), limit=limit) + payload


class FrameDecoder:
    """Splits a byte stream into frames, however the network divided it. Buffers at most one incomplete frame."""

    __slots__ = ("_buffer", "_limit")

    def __init__(self, *, limit: int) -> None:
        """Create a decoder that accepts payloads of up to `limit` bytes."""
        self._buffer = bytearray()
        self._limit = limit

    @property
    def buffered(self) -> int:
        """The number of buffered bytes not yet returned as frames."""
        return len(self._buffer)

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Buffer the stream's next bytes, and return an iterator over the frames that are now complete.

        The iterator raises FrameTooLarge at an oversized header, after yielding the earlier frames. Do not call `feed`
        after that, or before the iterator is exhausted.
        """
        if not self._buffer and len(data) - _HEADER.size == int.from_bytes(data[: _HEADER.size]) <= self._limit:
            return iter((data[_HEADER.size :],))  # the common case: exactly one frame
        self._buffer += data
        return self._frames()

    def _frames(self) -> Iterator[bytes]:
        buffer = self._buffer
        position = 0
        try:
            while len(buffer) - position >= _HEADER.size:
                (length,) = _HEADER.unpack_from(buffer, position)
                if length > self._limit:
                    raise FrameTooLarge(f"a frame of {length} bytes is over the limit of {self._limit}")
                start = position + _HEADER.size
                if len(buffer) - start < length:
                    break
                position = start + length
                yield bytes(memoryview(buffer)[start:position])
        finally:
            del buffer[:position]
