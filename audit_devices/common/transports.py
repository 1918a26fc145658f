"""The stream and datagram transports of the `socket` and `syslog` audit devices."""

import asyncio
import contextlib
import errno
import socket
import ssl
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

from holdfast.audit_devices.common.options import reload_tls_context
from holdfast.common.network.connect import connect_first, tls_handshake, verifies_name
from holdfast.common.network.race import socket_address
from holdfast.common.network.resolver import SERVER_NAMES, Resolved
from holdfast.common.path_threads import run_for_path

DATAGRAM_BYTES_MAX = 65_000
"""The line limit for UDP, which leaves space for the framing in one datagram."""

TLS_REJECTION_WAIT_S = 0.25
"""How long a new TLS connection must stay open before it is used. In TLS 1.3, a receiver rejects a client only after
the client's handshake has succeeded, so the lines sent meanwhile would count as recorded.
"""


class Streams:
    """A Transport over a byte stream. A successful send means only that the local kernel has accepted the lines.

    target: a TCP host and port, or the path of a Unix socket.
    frame: converts a line to the bytes to send.
    ca_file: the CAs of `tls`, which are read again for each connection.
    """

    def __init__(
        self, target: tuple[str, int] | str, frame: Framing, tls: ssl.SSLContext | None = None, ca_file: str = ""
    ) -> None:
        self._target = target
        self._tls = tls
        self._ca_file = ca_file
        self._address = ""
        self._frame = frame
        self._writer: asyncio.StreamWriter | None = None
        self._watch: asyncio.Task[None] | None = None
        self.acknowledges = False

    async def connect(self, timeout_s: float) -> bool:
        if self._is_open() and not _has_moved(self._target, self._address):
            return False
        await self.close()
        self._tls = await reload_tls_context(self._tls, self._ca_file)
        reader, self._writer = await self._open(timeout_s)
        self._watch = asyncio.create_task(_read_to_the_end(reader))
        if self._tls:
            await asyncio.wait({self._watch}, timeout=TLS_REJECTION_WAIT_S)
        if not self._is_open():
            advice = ": check that it does not require a client certificate" if self._tls else ""
            raise ConnectionResetError(errno.ECONNRESET, f"the receiver closed the connection{advice}")
        # `drain` returns only once the buffer is empty. A TLS transport pauses at the limit, and a plain one above it.
        self._writer.transport.set_write_buffer_limits(high=1 if self._tls else 0, low=0)
        return True

    def _is_open(self) -> bool:
        """After a reset, the watch ends a few loop iterations later. Until then, uvloop rejects a write as misuse."""
        if self._writer is None or self._watch is None:
            return False
        return not self._writer.is_closing() and not self._watch.done()

    async def _open(self, timeout_s: float) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        if isinstance(self._target, str):
            async with asyncio.timeout(timeout_s):
                return await asyncio.open_unix_connection(sock=await _connect_unix(self._target, socket.SOCK_STREAM))
        host, port = self._target
        stream = await connect_first(await _resolve(host, self._tls), port, timeout_s)
        with contextlib.suppress(OSError):  # the first write reports a reset
            self._address = stream.getpeername()[0]
        with tls_handshake():
            async with asyncio.timeout(timeout_s):
                return await asyncio.open_connection(
                    sock=stream, ssl=self._tls, server_hostname=host if self._tls else None
                )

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


async def _connect_unix(path: str, kind: socket.SocketKind) -> socket.socket:
    """Connect in the path's thread. Even a non-blocking socket waits for the file system to find the path."""
    connect = partial(_connect, socket.AF_UNIX, kind, path)
    return await run_for_path(("audit connection", path), connect, undo=socket.socket.close)


def _connect(family: int, kind: socket.SocketKind, address: tuple[object, ...] | str) -> socket.socket:
    """Return a non-blocking socket that needs no handshake: for datagrams, or a Unix socket."""
    opened = socket.socket(family, kind | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    try:
        if kind == socket.SOCK_DGRAM:
            opened.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * DATAGRAM_BYTES_MAX)
        opened.connect(address)
    except BaseException:
        opened.close()
        raise
    return opened


async def _resolve(host: str, tls: ssl.SSLContext | None = None) -> Resolved:
    return await SERVER_NAMES.resolve_async(host, verified=verifies_name(tls))


def _has_moved(target: tuple[str, int] | str, address: str) -> bool:
    return not isinstance(target, str) and SERVER_NAMES.has_moved(target[0], address)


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
        self._address = ""
        self.acknowledges = False

    async def connect(self, timeout_s: float) -> bool:
        if self._socket is not None and not _has_moved(self._target, self._address):
            return False
        await self.close()
        if isinstance(self._target, str):
            async with asyncio.timeout(timeout_s):
                self._socket = await _connect_unix(self._target, socket.SOCK_DGRAM)
        else:
            host, port = self._target
            family, address = socket_address((await _resolve(host)).addresses[0], port)
            self._address = str(address[0])
            self._socket = _connect(family, socket.SOCK_DGRAM, address)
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
