"""The `socket` audit device: sends one JSON object per line over TCP, UDP or a Unix socket. The options are Vault's.

The receiver acknowledges nothing, so an entry counts as recorded once the local kernel has accepted it. An entry that
is lost later shows as a gap in the hash chain.
"""

from collections.abc import Mapping
from functools import partial

from holdfast.audit_devices.common.delivery import Sender
from holdfast.audit_devices.common.destinations import UNRESTRICTED, Destinations
from holdfast.audit_devices.common.options import host_and_port, write_timeout_s
from holdfast.audit_devices.common.transports import DATAGRAM_BYTES_MAX, Datagrams, Streams
from holdfast.common.path_threads import run_for_path
from holdfast.core.plugin import Field, Text
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.internal.audit_device import AuditSink, Chain
from holdfast.proto.errors import InvalidArgument

LINE_BYTES_MAX = 16 * 1024 * 1024

_OPTIONS: Mapping[str, Field] = {
    "address": Text("Address of the receiver: host:port, [IPv6]:port, or an absolute path if socket_type is unix."),
    "socket_type": Text('Type of socket: "tcp" (the default), "udp" or "unix".', choices=("tcp", "udp", "unix")),
    "write_timeout": Text('Timeout for sending a batch of entries. Defaults to "1500ms".'),
}


class SocketDevice:
    """The `socket` audit device type."""

    type = "socket"
    options: Mapping[str, Field] = _OPTIONS

    def __init__(self, destinations: Destinations = UNRESTRICTED) -> None:
        self._destinations = destinations

    def check(self, options: Mapping[str, str]) -> None:
        _sender(options, Chain(lambda _: ""))

    def check_destination(self, options: Mapping[str, str], *, node_id: str) -> None:  # noqa: ARG002
        """Raise FailedPrecondition if this node would reject the destination. Blocks, and changes nothing."""
        value = parse(options, _OPTIONS)
        if value["socket_type"] == "unix":
            self._destinations.check_path(value["address"], "address")
        else:
            self._destinations.check_address(*host_and_port(value["address"], "address"), "address")

    async def open(self, options: Mapping[str, str], chain: Chain, *, node_id: str) -> AuditSink:
        sender = _sender(options, chain)
        check = partial(self.check_destination, options, node_id=node_id)
        await run_for_path(("audit socket", options.get("address")), check)
        return await sender.open()


def _sender(options: Mapping[str, str], chain: Chain) -> Sender:
    value = parse(options, _OPTIONS)
    kind, address = value["socket_type"] or "tcp", value["address"]
    timeout_s = write_timeout_s(value["write_timeout"])
    if kind == "unix":
        if not address.startswith("/"):
            raise InvalidArgument("address must be an absolute path for a unix socket", field="address")
        return Sender(Streams(address, _line), chain, timeout_s=timeout_s, line_bytes_max=LINE_BYTES_MAX)
    host, port = host_and_port(address, "address")
    if kind == "tcp":
        stream = Streams((host, port), _line)
        return Sender(stream, chain, timeout_s=timeout_s, line_bytes_max=LINE_BYTES_MAX)
    datagrams = Datagrams((host, port), _line)
    return Sender(datagrams, chain, timeout_s=timeout_s, line_bytes_max=DATAGRAM_BYTES_MAX)


def _line(line: bytes) -> bytes:
    return line + b"\n"
