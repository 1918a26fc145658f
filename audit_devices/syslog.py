"""The audit device `syslog`: to the syslog daemon of this machine, or to a remote one over UDP, TCP or TLS.

Remote messages are RFC 5424, one datagram each over UDP (RFC 5426), by octet counting over TCP (RFC 6587, 3.4.1) and
TLS (RFC 5425). The local socket gets what glibc's syslog() sends it (RFC 3164 without a host). The message is the line,
whole. No syslog transport acknowledges: an entry counts as recorded when this machine's kernel has taken it, and what
is lost behind that shows as a gap in the chain.
"""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Callable, Mapping
from datetime import UTC, datetime

from holdfast.audit_devices.common.delivery import Sender
from holdfast.audit_devices.common.options import host_and_port, trusting, write_timeout_s
from holdfast.audit_devices.common.transports import Datagrams, Streams
from holdfast.core.plugin import Field, Text
from holdfast.core.plugin.audit_device import AuditSink, Chain
from holdfast.core.plugin.fields import parse
from holdfast.proto.errors import InvalidArgument

LOCAL_SOCKET = "unix:///dev/log"

LINE_BYTES_MAX = 65_000
"""The longest line, over any transport. Receivers have limits of their own. rsyslog loses its place in a TCP stream
after a frame of over 200,000 bytes (MaxFrameSize), and with it every line that follows."""

_FACILITIES = (
    *("KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP"),
    *("NTP", "SECURITY", "CONSOLE", "CLOCK"),
    *(f"LOCAL{number}" for number in range(8)),
)
"""By their numbers (RFC 5424, table 1)."""

_INFORMATIONAL = 6

_TAG = re.compile(r"[!-9;-Z\\^-~]{1,32}", re.ASCII)

_OPTIONS: Mapping[str, Field] = {
    "address": Text(
        'Where to: "unix:///dev/log" (the default), "udp://host:514", "tcp://host:601", "tls://host:6514".'
    ),
    "facility": Text('The facility; "AUTH" when not given.'),
    "tag": Text('The name of the sending program; "holdfast" when not given.'),
    "ca_file": Text(
        "For tls: the certificates to trust, a file on every node; the system's when not given.", bytes_max=4096
    ),
    "write_timeout": Text('How long sending may take, e.g. "1500ms" (the default).'),
}


class SyslogDevice:
    """See the module."""

    type = "syslog"
    options: Mapping[str, Field] = _OPTIONS

    def check(self, options: Mapping[str, str]) -> None:
        """See AuditDeviceType."""
        _Settings(options)

    async def open(self, options: Mapping[str, str], chain: Chain, *, node_id: str) -> AuditSink:
        """See AuditDeviceType."""
        return await _Settings(options).sender(chain, node_id).open()


class _Settings:
    """The options, read."""

    def __init__(self, options: Mapping[str, str]) -> None:
        given = parse(options, _OPTIONS)
        address: str = given["address"] or LOCAL_SOCKET
        self.kind, mark, rest = address.partition("://")
        self.path, self.host, self.port = "", "", 0
        if self.kind == "unix" and rest.startswith("/"):
            self.path = rest
        elif mark and self.kind in ("udp", "tcp", "tls"):
            self.host, self.port = host_and_port(rest, "address")
        else:
            raise InvalidArgument('address must begin with "unix:///", "udp://", "tcp://" or "tls://"', field="address")
        facility: str = (given["facility"] or "AUTH").upper()
        if facility not in _FACILITIES:
            raise InvalidArgument(f"facility must be one of {', '.join(_FACILITIES)}", field="facility")
        self.priority = _FACILITIES.index(facility) * 8 + _INFORMATIONAL
        self.tag: str = given["tag"] or "holdfast"
        if not _TAG.fullmatch(self.tag):
            raise InvalidArgument(
                'tag must be 1 to 32 printable ASCII characters without " ", ":" and "["', field="tag"
            )
        self.ca_file: str = given["ca_file"]
        if self.ca_file and (self.kind != "tls" or not self.ca_file.startswith("/")):
            raise InvalidArgument('ca_file must be an absolute path, and goes with "tls://" only', field="ca_file")
        self.timeout_s = write_timeout_s(given["write_timeout"])

    def sender(self, chain: Chain, node_id: str) -> Sender:
        """The device. Raises FailedPrecondition when the certificates do not load."""
        if self.path:
            transport = Datagrams(self.path, _local(self.priority, self.tag))
            return Sender(transport, chain, timeout_s=self.timeout_s, line_bytes_max=LINE_BYTES_MAX)
        message = _rfc5424(self.priority, self.tag, node_id)
        if self.kind == "udp":
            datagrams = Datagrams((self.host, self.port), message)
            return Sender(datagrams, chain, timeout_s=self.timeout_s, line_bytes_max=LINE_BYTES_MAX)
        opening: dict[str, object] = {"host": self.host, "port": self.port}
        if self.kind == "tls":
            opening |= {"ssl": trusting(self.ca_file), "server_hostname": self.host}
        streams = Streams(opening, lambda line: _counted(message(line)))
        return Sender(streams, chain, timeout_s=self.timeout_s, line_bytes_max=LINE_BYTES_MAX)


def _local(priority: int, tag: str) -> Callable[[bytes], bytes]:
    """What glibc's syslog() writes: local time without a year, the program and its process."""

    def message(line: bytes) -> bytes:
        now = datetime.now()  # noqa: DTZ005  (local time, as readers of this form expect)
        head = f"<{priority}>{now:%b} {now.day:2d} {now:%H:%M:%S} {tag}[{os.getpid()}]: "
        return head.encode() + line

    return message


def _rfc5424(priority: int, tag: str, node_id: str) -> Callable[[bytes], bytes]:
    """RFC 5424, 6: version 1, microseconds in UTC, the host, the program, its process, no structured data."""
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
