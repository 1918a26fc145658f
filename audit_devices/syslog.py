"""The `syslog` audit device: sends entries to the local syslog daemon, or to a remote one over UDP, TCP or TLS.

Remote messages follow RFC 5424: one per datagram over UDP (RFC 5426), and with octet counting over TCP (RFC 6587,
3.4.1) and TLS (RFC 5425). The local socket gets the format of glibc's syslog() (RFC 3164 without a host). Each message
holds one complete line. Syslog has no acknowledgements, so an entry counts as recorded once the local kernel has
accepted it. An entry that is lost later shows as a gap in the hash chain.
"""

import os
import re
import socket
from collections.abc import Callable, Mapping
from datetime import UTC, datetime

from holdfast.audit_devices.common.delivery import Sender
from holdfast.audit_devices.common.destinations import UNRESTRICTED, Destinations
from holdfast.audit_devices.common.options import host_and_port, tls_context, write_timeout_s
from holdfast.audit_devices.common.transports import Datagrams, Streams
from holdfast.common.path_threads import run_for_path
from holdfast.core.plugin import Field, Text
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.internal.audit_device import AuditSink, Chain
from holdfast.proto.errors import InvalidArgument

LOCAL_SOCKET = "unix:///dev/log"

LINE_BYTES_MAX = 65_000
"""The line limit for all transports. Receivers have their own limits: after a TCP frame of over 200,000 bytes
(MaxFrameSize), rsyslog loses the framing and every later line.
"""

_FACILITIES = (
    *("KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP"),
    *("NTP", "SECURITY", "CONSOLE", "CLOCK"),
    *(f"LOCAL{number}" for number in range(8)),
)
"""The syslog facilities, indexed by their codes (RFC 5424, table 1)."""

_INFORMATIONAL = 6

_TAG = re.compile(r"[!-9;-Z\\^-~]{1,32}", re.ASCII)

_OPTIONS: Mapping[str, Field] = {
    "address": Text(
        'Address of the syslog daemon: "unix:///dev/log" (the default), "udp://host:514",'
        ' "tcp://host:601" or "tls://host:6514".'
    ),
    "facility": Text('Syslog facility. Defaults to "AUTH".'),
    "tag": Text('Syslog tag (the program name). Defaults to "holdfast".'),
    "ca_file": Text(
        "Path, on every node, of the CA certificates that verify a tls:// receiver. Defaults to the system's CAs.",
        bytes_max=4096,
    ),
    "write_timeout": Text('Timeout for sending a batch of entries. Defaults to "1500ms".'),
}


class SyslogDevice:
    """The `syslog` audit device type."""

    type = "syslog"
    options: Mapping[str, Field] = _OPTIONS

    def __init__(self, destinations: Destinations = UNRESTRICTED) -> None:
        self._destinations = destinations

    def check(self, options: Mapping[str, str]) -> None:
        _Settings(options)

    def check_destination(self, options: Mapping[str, str], *, node_id: str) -> None:  # noqa: ARG002
        """Raise FailedPrecondition if this node would reject the destination. Blocks, and changes nothing."""
        settings = _Settings(options)
        if settings.path:
            self._destinations.check_path(settings.path, "address")
        else:
            self._destinations.check_address(settings.host, settings.port, "address")

    async def open(self, options: Mapping[str, str], chain: Chain, *, node_id: str) -> AuditSink:
        def prepare() -> Sender:
            self.check_destination(options, node_id=node_id)
            return _Settings(options).sender(chain, node_id)

        sender = await run_for_path(("audit syslog", options.get("address"), options.get("ca_file")), prepare)
        return await sender.open()


class _Settings:
    """The parsed options of a `syslog` audit device."""

    def __init__(self, options: Mapping[str, str]) -> None:
        value = parse(options, _OPTIONS)
        address: str = value["address"] or LOCAL_SOCKET
        self.kind, mark, rest = address.partition("://")
        self.path, self.host, self.port = "", "", 0
        if self.kind == "unix" and rest.startswith("/"):
            self.path = rest
        elif mark and self.kind in ("udp", "tcp", "tls"):
            self.host, self.port = host_and_port(rest, "address")
        else:
            raise InvalidArgument('address must begin with "unix:///", "udp://", "tcp://" or "tls://"', field="address")
        facility: str = (value["facility"] or "AUTH").upper()
        if facility not in _FACILITIES:
            raise InvalidArgument(f"facility must be one of {', '.join(_FACILITIES)}", field="facility")
        self.priority = _FACILITIES.index(facility) * 8 + _INFORMATIONAL
        self.tag: str = value["tag"] or "holdfast"
        if not _TAG.fullmatch(self.tag):
            raise InvalidArgument(
                'tag must be 1 to 32 printable ASCII characters without " ", ":" and "["', field="tag"
            )
        self.ca_file: str = value["ca_file"]
        if self.ca_file and (self.kind != "tls" or not self.ca_file.startswith("/")):
            raise InvalidArgument('ca_file must be an absolute path, and requires a "tls://" address', field="ca_file")
        self.timeout_s = write_timeout_s(value["write_timeout"])

    def sender(self, chain: Chain, node_id: str) -> Sender:
        """Create the device's sender. Raises FailedPrecondition if ca_file cannot be loaded."""
        if self.path:
            transport = Datagrams(self.path, _local(self.priority, self.tag))
            return Sender(transport, chain, timeout_s=self.timeout_s, line_bytes_max=LINE_BYTES_MAX)
        message = _rfc5424(self.priority, self.tag, node_id)
        if self.kind == "udp":
            datagrams = Datagrams((self.host, self.port), message)
            return Sender(datagrams, chain, timeout_s=self.timeout_s, line_bytes_max=LINE_BYTES_MAX)
        tls = tls_context(self.ca_file) if self.kind == "tls" else None
        streams = Streams((self.host, self.port), lambda line: _counted(message(line)), tls, self.ca_file)
        return Sender(streams, chain, timeout_s=self.timeout_s, line_bytes_max=LINE_BYTES_MAX)


def _local(priority: int, tag: str) -> Callable[[bytes], bytes]:
    """Return a formatter like glibc's syslog(): local time without a year, the tag and the process ID."""

    def message(line: bytes) -> bytes:
        now = datetime.now()  # noqa: DTZ005  (local time, as readers of this form expect)
        head = f"<{priority}>{now:%b} {now.day:2d} {now:%H:%M:%S} {tag}[{os.getpid()}]: "
        return head.encode() + line

    return message


def _rfc5424(priority: int, tag: str, node_id: str) -> Callable[[bytes], bytes]:
    """Return a formatter for RFC 5424, section 6: UTC with microseconds, the node ID as PROCID, and no
    structured data."""
    host = _printable(socket.gethostname(), 255)
    process = _printable(f"{node_id}", 128)

    def message(line: bytes) -> bytes:
        time = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        return f"<{priority}>1 {time} {host} {tag} {process} audit - ".encode() + line

    return message


def _counted(message: bytes) -> bytes:
    return b"%d %b" % (len(message), message)


def _printable(text: str, chars_max: int) -> str:
    return re.sub(r"[^!-~]", "_", text)[:chars_max] or "-"
