"""gRPC's messages on the wire: a byte for compression, four for the length, then the message."""

from __future__ import annotations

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
    """The code is gRPC's own for this; the reason is one that clients do not try again for."""

    grpc_code = "RESOURCE_EXHAUSTED"
    http_status = 413


class Frames:
    """The messages of one call, as bytes. encoding: what `grpc-encoding` says, for those that are compressed."""

    def __init__(self, receive: Receive, encoding: str) -> None:
        self._receive = receive
        self._encoding = encoding
        self._held = bytearray()
        self._ended = False
        self._heard = False

    async def one(self) -> bytes:
        """The message of a call that sends one. Raises InvalidArgument when there is none."""
        message = await self._next()
        if message is None:
            raise InvalidArgument("the call brought no message")
        return message

    async def __aiter__(self) -> AsyncIterator[bytes]:
        """All messages, until the client has sent its last one."""
        while (message := await self._next()) is not None:
            yield message

    async def begun(self) -> None:
        """Wait for the client's first message, though not for long. Some clients whose call is refused before they have
        sent it tell of their failed sending, and not of the refusal."""
        with contextlib.suppress(TimeoutError, HoldfastError):
            async with asyncio.timeout(FIRST_MESSAGE_S):
                if not self._heard:
                    await self._hold(PREFIX_BYTES)

    async def _next(self) -> bytes | None:
        if not await self._hold(PREFIX_BYTES):
            if self._held:
                raise InvalidArgument("the call ended within a message")
            return None
        compressed, size = self._held[0], int.from_bytes(self._held[1:PREFIX_BYTES], "big")
        check_size(size)
        if not await self._hold(PREFIX_BYTES + size):
            raise InvalidArgument("the call ended within a message")
        message = bytes(memoryview(self._held)[PREFIX_BYTES : PREFIX_BYTES + size])
        del self._held[: PREFIX_BYTES + size]
        return inflated(message, self._encoding) if compressed else message

    async def _hold(self, size: int) -> bool:
        """Whether so many bytes have come."""
        while len(self._held) < size and not self._ended:
            event = await self._receive()
            self._heard = True
            self._held += event.get("body", b"")
            self._ended = not event.get("more_body", False)
        return len(self._held) >= size


def frame(*parts: bytes) -> bytes:
    """A message as it is sent. parts: of it, encoded."""
    return b"".join((b"\0", sum(map(len, parts)).to_bytes(4, "big"), *parts))


class Encoded:
    """A message that is encoded already, in parts: parsing a large one to encode it again would take the event loop
    seconds."""

    __slots__ = ("parts",)

    def __init__(self, parts: Sequence[bytes]) -> None:
        self.parts = parts


def check_size(size: int, bytes_max: int = RECEIVED_BYTES_MAX) -> None:
    """Raises MessageTooLarge."""
    if size > bytes_max:
        raise MessageTooLarge(f"the message is larger than {bytes_max} bytes: send less at once")


def inflated(message: bytes, encoding: str) -> bytes:
    """A message that was compressed with gzip or deflate, never more than the largest one taken in."""
    if encoding not in ("gzip", "deflate"):
        raise Unimplemented("messages are taken in plain, or compressed with gzip or deflate")
    inflate = zlib.decompressobj(_GZIP_OR_ZLIB)
    try:
        plain = inflate.decompress(message, RECEIVED_BYTES_MAX + 1)
    except zlib.error:
        raise InvalidArgument("the message is compressed, and damaged") from None
    check_size(len(plain))
    if not inflate.eof:
        raise InvalidArgument("the message is compressed, and damaged")
    return plain
