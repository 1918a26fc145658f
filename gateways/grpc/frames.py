"""gRPC's message framing: a compression flag byte, a four-byte length, then the message."""

import asyncio
import contextlib
import zlib
from collections.abc import AsyncIterator, Sequence

from holdfast.gateways.asgi import Receive
from holdfast.gateways.common.limits import RECEIVED_BYTES_MAX
from holdfast.proto.errors import HoldfastError, InvalidArgument, Unimplemented

PREFIX_BYTES = 5

FIRST_MESSAGE_S = 0.5

_GZIP_OR_ZLIB = 32 + zlib.MAX_WBITS


class MessageTooLarge(InvalidArgument):
    """A gRPC message is too large. It has gRPC's usual code for that, and a reason that clients do not retry."""

    grpc_code = "RESOURCE_EXHAUSTED"
    http_status = 413


class Frames:
    """Reads the messages of one call as bytes. encoding: the `grpc-encoding` header, for compressed messages."""

    def __init__(self, receive: Receive, encoding: str) -> None:
        self._receive = receive
        self._encoding = encoding
        self._held = bytearray()
        self._ended = False
        self._heard = False

    async def one(self) -> bytes:
        """Return the single message of a call. Raises InvalidArgument if there is none."""
        message = await self._next()
        if message is None:
            raise InvalidArgument("the call has no message")
        return message

    async def __aiter__(self) -> AsyncIterator[bytes]:
        """Yield messages until the client ends its stream."""
        while (message := await self._next()) is not None:
            yield message

    async def begun(self) -> None:
        """Wait briefly for the client's first message. If a call is rejected before that is sent, some clients report a
        failed send instead of the error.
        """
        with contextlib.suppress(TimeoutError, HoldfastError):
            async with asyncio.timeout(FIRST_MESSAGE_S):
                if not self._heard:
                    await self._hold(PREFIX_BYTES)

    async def _next(self) -> bytes | None:
        if not await self._hold(PREFIX_BYTES):
            if self._held:
                raise InvalidArgument("the call ended in the middle of a message")
            return None
        compressed = self._held[0]
        size = int.from_bytes(self._held[1:PREFIX_BYTES], "big")
        check_size(size)
        if not await self._hold(PREFIX_BYTES + size):
            raise InvalidArgument("the call ended in the middle of a message")
        message = bytes(memoryview(self._held)[PREFIX_BYTES : PREFIX_BYTES + size])
        del self._held[: PREFIX_BYTES + size]
        return inflated(message, self._encoding) if compressed else message

    async def _hold(self, size: int) -> bool:
        """Receive until `size` bytes are buffered. Return False if the stream ends first."""
        while len(self._held) < size and not self._ended:
            event = await self._receive()
            self._heard = True
            self._held += event.get("body", b"")
            self._ended = not event.get("more_body", False)
        return len(self._held) >= size


def is_one_plain_message(body: bytes) -> bool:
    """Return whether a body is exactly one uncompressed message."""
    return len(body) >= PREFIX_BYTES and body[0] == 0 and len(body) == PREFIX_BYTES + int.from_bytes(body[1:5], "big")


def frame(*parts: bytes) -> bytes:
    """Frame a message, which is given as encoded parts."""
    return b"".join((b"\0", sum(map(len, parts)).to_bytes(4, "big"), *parts))


class Encoded:
    """A message that is already encoded, in parts. Parsing and re-encoding a large one would block the event loop for
    seconds.
    """

    __slots__ = ("parts",)

    def __init__(self, parts: Sequence[bytes]) -> None:
        self.parts = parts


def check_size(size: int, bytes_max: int = RECEIVED_BYTES_MAX) -> None:
    """Raise MessageTooLarge if `size` exceeds the limit."""
    if size > bytes_max:
        raise MessageTooLarge(f"the message is larger than {bytes_max} bytes: send a smaller message")


def inflated(message: bytes, encoding: str) -> bytes:
    """Decompress a gzip or deflate message, up to RECEIVED_BYTES_MAX."""
    if encoding not in ("gzip", "deflate"):
        raise Unimplemented("a message must be uncompressed, or compressed with gzip or deflate")
    inflate = zlib.decompressobj(_GZIP_OR_ZLIB)
    try:
        plain = inflate.decompress(message, RECEIVED_BYTES_MAX + 1)
    except zlib.error:
        raise InvalidArgument("the compressed message is corrupt") from None
    check_size(len(plain))
    if not inflate.eof:
        raise InvalidArgument("the compressed message is corrupt")
    return plain
