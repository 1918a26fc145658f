"""Parses the options that the network audit devices share."""

import ssl
from functools import partial
from pathlib import Path

from holdfast.common.durations import parse_seconds
from holdfast.common.file_kinds import is_file
from holdfast.common.path_threads import run_for_path
from holdfast.common.tls import client_context
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

TIMEOUT_MS_MAX = 10_000
TIMEOUT_MS_DEFAULT = 1500
"""The maximum and the default of write_timeout, in milliseconds.

The default is below the 2 s for which a request waits for an audit device to record its entry.
"""


def write_timeout_s(value: str) -> float:
    """Parse write_timeout into seconds; "" means the default. Raises InvalidArgument."""
    timeout_s = float(parse_seconds(value or f"{TIMEOUT_MS_DEFAULT}ms") or 0)
    if not 0.001 <= timeout_s <= TIMEOUT_MS_MAX / 1000:
        raise InvalidArgument(
            f'write_timeout must be a duration from "1ms" to "{TIMEOUT_MS_MAX}ms", such as "2s"', field="write_timeout"
        )
    return timeout_s


def host_and_port(address: str, field: str) -> tuple[str, int]:
    """Parse "host:port" or "[IPv6]:port". Raises InvalidArgument, naming the option `field`, if it is malformed."""
    host, mark, port = address.rpartition(":")
    bracketed = host.startswith("[") and host.endswith("]")
    plain = host[1:-1] if bracketed else host
    digits = port.isascii() and port.isdecimal() and len(port) <= 5
    if not mark or not plain or (":" in plain) != bracketed or not digits or not 0 < int(port) < 65_536:
        raise InvalidArgument(f'{field} must be "host:port" or "[IPv6]:port"', field=field)
    if not plain.isascii() or any(character.isspace() or character in "/@" for character in plain):
        raise InvalidArgument(f"{field} has an invalid host name", field=field)
    return plain, int(port)


def tls_context(ca_file: str) -> ssl.SSLContext:
    """Return a TLS context that trusts the CAs in a file, or else the system's. Raises FailedPrecondition."""
    try:
        if ca_file and not is_file(Path(ca_file)):  # reading a pipe or a device could block the node
            raise FileNotFoundError
        context = client_context(cafile=ca_file or None)
    except OSError, ssl.SSLError:
        raise FailedPrecondition("ca_file cannot be read on this node, or contains no certificate") from None
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    return context


async def reload_tls_context(context: ssl.SSLContext | None, ca_file: str) -> ssl.SSLContext | None:
    """Return a context with the file's current CAs, or the given one if there is no readable file."""
    try:
        return await run_for_path(("audit CA", ca_file), partial(tls_context, ca_file)) if ca_file else context
    except FailedPrecondition:
        return context
