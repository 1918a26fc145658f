"""Determines a client's address: from the socket, a PROXY protocol header or X-Forwarded-For."""

import ipaddress
import re
import struct
from collections.abc import Iterable
from typing import NamedTuple

from holdfast.gateways.http.settings import ListenerSettings, Network, parse_networks
from holdfast.proto.errors import InvalidArgument

Client = tuple[str, int]
"""An IP address and a port."""

_V1_PREFIX = b"PROXY "
_V1_BYTES_MAX = 107
_V1_LINE = re.compile(rb"PROXY (?:UNKNOWN[ -~]*|TCP[46] ([0-9A-Fa-f:.]+) [0-9A-Fa-f:.]+ ([0-9]{1,5}) [0-9]{1,5})")
_V2_PREFIX = b"\r\n\r\n\0\r\nQUIT\n"
_V2_FIXED_BYTES = 16
_V2_LOCAL, _V2_PROXY = 0x20, 0x21
_V2_ADDRESSES = {0x11: struct.Struct(">4s4xH2x"), 0x21: struct.Struct(">16s16xH2x")}  # TCP over IPv4 and IPv6

_WITH_PORT = re.compile(r"\[([^\]]+)\](?::[0-9]{1,5})?|([0-9.]+):[0-9]{1,5}")


def normalize_host(host: str | bytes) -> str:
    """Return the canonical form of an IP address; IPv4 for an IPv4-mapped address. Raises ValueError."""
    address = ipaddress.ip_address(host)
    return str(getattr(address, "ipv4_mapped", None) or address)


def is_within(host: str, networks: Iterable[Network]) -> bool:
    """Return whether an IP address is in one of the networks."""
    address = ipaddress.ip_address(host)
    return any(address in network for network in networks)


class ProxyHeader(NamedTuple):
    """A PROXY protocol header. size: 0 if the connection has none. client: None if the header names no TCP client."""

    size: int
    client: Client | None = None


def parse_proxy_header(data: bytes) -> ProxyHeader | None:
    """Parse a version 1 or 2 header at the start of a connection. Return None if more bytes are needed.

    Raises ValueError if the header is malformed.
    """
    if data.startswith(_V1_PREFIX):
        return _parse_version_1(data)
    if data.startswith(_V2_PREFIX):
        return _parse_version_2(data)
    return None if _V1_PREFIX.startswith(data) or _V2_PREFIX.startswith(data) else ProxyHeader(0)


def _parse_version_1(data: bytes) -> ProxyHeader | None:
    end = data.find(b"\r\n", 0, _V1_BYTES_MAX)
    if end < 0 and len(data) < _V1_BYTES_MAX:
        return None
    line = _V1_LINE.fullmatch(data, 0, max(end, 0))
    if line is None or int(line[2] or 0) > 0xFFFF:
        raise ValueError("malformed PROXY version 1 header")
    return ProxyHeader(end + 2, (normalize_host(line[1].decode()), int(line[2])) if line[1] else None)


def _parse_version_2(data: bytes) -> ProxyHeader | None:
    if len(data) < _V2_FIXED_BYTES:
        return None
    command, family, length = struct.unpack_from(">BBH", data, len(_V2_PREFIX))
    addresses = _V2_ADDRESSES.get(family) if command == _V2_PROXY else None
    if command not in (_V2_LOCAL, _V2_PROXY) or (addresses is not None and length < addresses.size):
        raise ValueError("malformed PROXY version 2 header")
    size = _V2_FIXED_BYTES + length
    if len(data) < size:
        return None
    if addresses is None:  # such as the load balancer's own health check
        return ProxyHeader(size)
    host, port = addresses.unpack_from(data, _V2_FIXED_BYTES)
    return ProxyHeader(size, (normalize_host(host), port))


class ForwardedFor:
    """Applies a listener's X-Forwarded-For settings."""

    def __init__(self, settings: ListenerSettings) -> None:
        self._settings = settings
        self._authorized = parse_networks(settings.x_forwarded_for_authorized_addrs)

    def resolve(self, peer: Client, headers: Iterable[tuple[bytes, bytes]]) -> Client:
        """Return the client of a request that came from `peer`. Raises InvalidArgument if the settings reject it."""
        settings = self._settings
        hops = [hop for name, value in headers if name == b"x-forwarded-for" for hop in value.split(b",")]
        if not hops:
            if settings.x_forwarded_for_reject_not_present:
                raise InvalidArgument("missing x-forwarded-for header and configured to reject when not present")
            return peer
        if not is_within(peer[0], self._authorized):
            if settings.x_forwarded_for_reject_not_authorized:
                raise InvalidArgument(
                    "client address not authorized for x-forwarded-for and configured to reject connection"
                )
            return peer
        skips = settings.x_forwarded_for_hop_skips
        if skips >= len(hops):
            if settings.x_forwarded_for_reject_not_present:
                raise InvalidArgument(
                    f"malformed x-forwarded-for configuration or request, hops to skip ({skips}) would skip before"
                    f" earliest chain link (chain length {len(hops)})"
                )
            return peer
        return _parse_hop(hops[-1 - skips].strip().decode("latin-1")), peer[1]


def _parse_hop(hop: str) -> str:
    """Return the IP address in one element of X-Forwarded-For. Some load balancers append the client's port."""
    if with_port := _WITH_PORT.fullmatch(hop):
        hop = with_port[1] or with_port[2]
    try:
        return normalize_host(hop.partition("%")[0])  # an IPv6 zone is arbitrary text
    except ValueError:
        raise InvalidArgument("malformed x-forwarded-for header: the client's entry is not an IP address") from None
