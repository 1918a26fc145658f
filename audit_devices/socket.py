"""The audit device `socket`: one JSON object a line, sent over TCP, UDP or a Unix socket. The options are Vault's.

An entry counts as recorded when this machine's kernel has taken it for an open connection (TCP, Unix stream) or has
sent it (UDP, Unix datagrams): the receiver acknowledges nothing. What is lost behind that shows as a gap in the chain.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable, Mapping, Sequence

from holdfast.audit_devices.delivery import Sender, Streams
from holdfast.common.durations import parse_seconds
from holdfast.core.plugin import Field, Text
from holdfast.core.plugin.audit_device import AuditSink, Chain
from holdfast.core.plugin.fields import parse
from holdfast.proto.errors import InvalidArgument

DATAGRAM_BYTES_MAX = 65_000
"""The longest line in one UDP datagram, with what is around it."""

LINE_BYTES_MAX = 16 * 1024 * 1024

TIMEOUT_MS_MAX = 10_000
TIMEOUT_MS_DEFAULT = 1500
"""How long a batch of entries may take, in milliseconds. The core waits for 2 s."""

_OPTIONS: Mapping[str, Field] = {
    "address": Text("host:port, [IPv6]:port or, for unix, an absolute path."),
    "socket_type": Text('"tcp" (the default), "udp" or "unix".', choices=("tcp", "udp", "unix")),
    "write_timeout": Text('How long sending may take, e.g. "1500ms" (the default).'),
}


class SocketDevice:
    """See the module."""

    type = "socket"
    options: Mapping[str, Field] = _OPTIONS

    def check(self, options: Mapping[str, str]) -> None:
        """See AuditDeviceType."""
        _sender(options, Chain(lambda _: ""))

    async def open(self, options: Mapping[str, str], chain: Chain, *, node_id: str) -> AuditSink:  # noqa: ARG002
        """See AuditDeviceType."""
        return await _sender(options, chain).open()


def _sender(options: Mapping[str, str], chain: Chain) -> Sender:
    given = parse(options, _OPTIONS)
    kind, address = given["socket_type"] or "tcp", given["address"]
    timeout_s = write_timeout_s(given["write_timeout"])
    if kind == "unix":
        if not address.startswith("/"):
            raise InvalidArgument("address must be an absolute path for a unix socket", field="address")
        return Sender(Streams({"path": address}, _line), chain, timeout_s=timeout_s, line_bytes_max=LINE_BYTES_MAX)
    host, port = host_and_port(address, "address")
    if kind == "tcp":
        stream = Streams({"host": host, "port": port}, _line)
        return Sender(stream, chain, timeout_s=timeout_s, line_bytes_max=LINE_BYTES_MAX)
    datagrams = Datagrams((host, port), _line)
    return Sender(datagrams, chain, timeout_s=timeout_s, line_bytes_max=DATAGRAM_BYTES_MAX)


def _line(line: bytes) -> bytes:
    return line + b"\n"


def write_timeout_s(given: str) -> float:
    """The option write_timeout, in seconds; "" for the default. Raises InvalidArgument."""
    timeout_s = float(parse_seconds(given or f"{TIMEOUT_MS_DEFAULT}ms") or 0)
    if not 0.001 <= timeout_s <= TIMEOUT_MS_MAX / 1000:
        raise InvalidArgument(
            f'write_timeout must be "1ms" to "{TIMEOUT_MS_MAX}ms", or seconds such as "2s"', field="write_timeout"
        )
    return timeout_s


def host_and_port(address: str, field: str) -> tuple[str, int]:
    """ "host:port" or "[IPv6]:port". Raises InvalidArgument naming `field`."""
    host, mark, port = address.rpartition(":")
    bracketed = host.startswith("[") and host.endswith("]")
    plain = host[1:-1] if bracketed else host
    digits = port.isascii() and port.isdecimal() and len(port) <= 5
    if not mark or not plain or (":" in plain) != bracketed or not digits or not 0 < int(port) < 65_536:
        raise InvalidArgument(f'{field} must be "host:port" or "[IPv6]:port"', field=field)
    if not plain.isascii() or any(character.isspace() or character in "/@" for character in plain):
        raise InvalidArgument(f"{field} names no host", field=field)
    return plain, int(port)


class Datagrams:
    """A Transport over datagrams, one a line. target: (host, port) of UDP, or the path of a Unix socket."""

    def __init__(self, target: tuple[str, int] | str, frame: Callable[[bytes], bytes]) -> None:
        self._target = target
        self._frame = frame
        self._socket: socket.socket | None = None
        self.acknowledges = False

    async def connect(self) -> bool:
        """See Transport."""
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
        """See Transport."""
        assert self._socket is not None
        loop = asyncio.get_running_loop()
        for line in lines:
            try:
                await loop.sock_sendall(self._socket, self._frame(line))
            except ConnectionRefusedError:
                if isinstance(self._target, str):
                    raise
                # The answer to an earlier datagram: nobody listened then. This one has not been sent.
                await loop.sock_sendall(self._socket, self._frame(line))

    async def close(self) -> None:
        """See Transport."""
        opened, self._socket = self._socket, None
        if opened is not None:
            with contextlib.suppress(OSError):
                opened.close()
