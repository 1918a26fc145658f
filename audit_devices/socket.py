"""The audit device `socket`: one JSON object a line, sent over TCP, UDP or a Unix socket. The options are Vault's.

An entry counts as recorded when this machine's kernel has taken it for an open connection (TCP, Unix stream) or has
sent it (UDP, Unix datagrams): the receiver acknowledges nothing. What is lost behind that shows as a gap in the chain.
"""

from __future__ import annotations

from collections.abc import Mapping

from holdfast.audit_devices.common.delivery import Sender
from holdfast.audit_devices.common.options import host_and_port, write_timeout_s
from holdfast.audit_devices.common.transports import DATAGRAM_BYTES_MAX, Datagrams, Streams
from holdfast.core.plugin import Field, Text
from holdfast.core.plugin.audit_device import AuditSink, Chain
from holdfast.core.plugin.fields import parse
from holdfast.proto.errors import InvalidArgument

LINE_BYTES_MAX = 16 * 1024 * 1024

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
