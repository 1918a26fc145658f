"""The stream and datagram transports of the `socket` and `syslog` audit devices."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable, Sequence
from typing import Protocol

DATAGRAM_BYTES_MAX = 65_000
"""The line limit for UDP, which leaves space for the framing in one datagram."""


class Streams:
    """A Transport over a byte stream. A successful send means only that the local kernel has accepted the lines.

    opening: the arguments of asyncio.open_connection, or of open_unix_connection if it has `path`.
    frame: converts a line to the bytes to send.
    """

    def __init__(self, opening: dict[str, object], frame: Framing) -> None:
        self._opening = opening
        self._frame = frame
        self._writer: asyncio.StreamWriter | None = None
        self._watch: asyncio.Task[None] | None = None
        self.acknowledges = False

    async def connect(self) -> bool:
        if self._writer is not None and self._watch is not None and not self._watch.done():
            return False
        await self.close()
        opened = asyncio.open_unix_connection if "path" in self._opening else asyncio.open_connection
        reader, self._writer = await opened(**self._opening)  # type: ignore[arg-type]
        self._writer.transport.set_write_buffer_limits(high=0)  # `drain` returns only once the kernel has everything
        self._watch = asyncio.create_task(_read_to_the_end(reader))
        return True

    async def send(self, lines: Sequence[bytes]) -> None:
        assert self._writer is not None
        self._writer.write(b"".join(self._frame(line) for line in lines))
        await self._writer.drain()

    async def close(self) -> None:
        writer, watch, self._writer, self._watch = self._writer, self._watch, None, None
        if watch is not None:
            watch.cancel()
            await asyncio.wait({watch})
        if writer is not None:
            if writer.transport.get_write_buffer_size():
                writer.transport.abort()
            writer.close()
            with contextlib.suppress(OSError, TimeoutError):
                async with asyncio.timeout(1.0):
                    await writer.wait_closed()


class Framing(Protocol):
    """Converts a line to the bytes to send."""

    def __call__(self, line: bytes, /) -> bytes: ...


async def _read_to_the_end(reader: asyncio.StreamReader) -> None:
    """Discard received data, and return when the receiver closes the connection."""
    with contextlib.suppress(OSError):
        while await reader.read(65_536):
            pass


class Datagrams:
    """A Transport that sends one datagram per line. target: a UDP host and port, or the path of a Unix socket."""

    def __init__(self, target: tuple[str, int] | str, frame: Callable[[bytes], bytes]) -> None:
        self._target = target
        self._frame = frame
        self._socket: socket.socket | None = None
        self.acknowledges = False

    async def connect(self) -> bool:
        if self._socket is not None:
            return False
        family: int = socket.AF_UNIX
        address: tuple[object, ...] | str
        if isinstance(self._target, str):
            address = self._target
        else:
            found = await asyncio.get_running_loop().getaddrinfo(*self._target, type=socket.SOCK_DGRAM)
            family, _, _, _, address = found[0]
        opened = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
        try:
            opened.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * DATAGRAM_BYTES_MAX)
            opened.connect(address)
        except BaseException:
            opened.close()
            raise
        self._socket = opened
        return True

    async def send(self, lines: Sequence[bytes]) -> None:
        assert self._socket is not None
        loop = asyncio.get_running_loop()
        for line in lines:
            try:
                await loop.sock_sendall(self._socket, self._frame(line))
            except ConnectionRefusedError:
                if isinstance(self._target, str):
                    raise
                # The error belongs to an earlier datagram, and this one has not been sent.
                await loop.sock_sendall(self._socket, self._frame(line))

    async def close(self) -> None:
        opened, self._socket = self._socket, None
        if opened is not None:
            with contextlib.suppress(OSError):
                opened.close()
