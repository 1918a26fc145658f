"""Decides which URLs and addresses the root namespace allows."""

import ipaddress
import re
import socket
from urllib.parse import urlsplit

from holdfast.core.notifications.records import Destinations
from holdfast.proto.errors import InvalidArgument

_HTTPS_PORT = 443

_HOST = re.compile(r"(?P<host>(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*|\[[0-9a-f:.]+\])(:(?P<port>[0-9]{1,5}))?")
_URL = re.compile(r"https://(?P<authority>[^/?#*]+)([/?][!-~]*)?", re.IGNORECASE | re.ASCII)

_GLOBAL_UNICAST = ipaddress.IPv6Network("2000::/3")
"""IPv6 addresses outside it may stand for an internal IPv4 address, as those of NAT64 do."""

_NOT_PUBLIC = (ipaddress.IPv4Network("192.0.0.0/24"), ipaddress.IPv4Network("168.63.129.16/32"))
"""Clouds serve instance metadata here, and Python takes these addresses for public ones."""


def parse_hosts(entries: tuple[str, ...]) -> tuple[str, ...]:
    """Return the entries of `allowed_hosts` in lowercase. Raises InvalidArgument."""
    hosts = tuple(entry.lower() for entry in entries)
    if any(_split(host) is None for host in hosts):
        raise InvalidArgument(
            "each of allowed_hosts must be a name, *.DOMAIN or an IP address, with an optional :PORT, and not a URL",
            field="allowed_hosts",
        )
    return hosts


def parse_proxied_hosts(destinations: Destinations, entries: tuple[str, ...]) -> tuple[str, ...]:
    """Return the entries of `proxied_hosts` in lowercase. Raises InvalidArgument."""
    hosts = tuple(entry.lower() for entry in entries)
    if any(host.startswith("*") or _split(host) is None for host in hosts):
        raise InvalidArgument(
            "each of proxied_hosts must be one host, with an optional :PORT. A pattern is not accepted, because the"
            " proxy resolves the name, so Holdfast cannot check its address",
            field="proxied_hosts",
        )
    if select_allowed(destinations, hosts) != hosts:
        raise InvalidArgument("each of proxied_hosts must also be allowed by allowed_hosts", field="proxied_hosts")
    return hosts


def select_allowed(destinations: Destinations, hosts: tuple[str, ...]) -> tuple[str, ...]:
    """Return those exact hosts that are allowed."""
    return tuple(host for host in hosts if allows_url(destinations, f"https://{host}"))


def host_of(url: str) -> str:
    """Return a URL's host, with its port unless that is 443. A malformed URL has none."""
    if (endpoint := _find_endpoint(url)) is None:
        return ""
    host, port = endpoint
    return host if port == _HTTPS_PORT else f"{host}:{port}"


def is_proxied(destinations: Destinations, url: str) -> bool:
    """Return whether a URL's host and port are marked for the outbound proxy."""
    endpoint = _find_endpoint(url)
    return endpoint is not None and endpoint in map(_split, destinations.proxied_hosts)


def allows_unresolved(destinations: Destinations, host: str) -> bool:
    """Return whether a host is a name, or an allowed IP address in any form that a proxy may accept."""
    if ":" in host:
        return allows_address(destinations, host)
    try:
        packed = socket.inet_aton(host)
    except OSError:
        return True
    return allows_address(destinations, socket.inet_ntoa(packed))


def check_url(url: str) -> None:
    """Raise InvalidArgument unless a URL is well-formed. The error does not quote it."""
    if _find_endpoint(url) is None:
        raise InvalidArgument(
            "url must be https://HOST[:PORT][/PATH] in ASCII, without a space, a user name or a password", field="url"
        )


def allows_url(destinations: Destinations, url: str) -> bool:
    """Return whether a URL's host and port are allowed."""
    if (endpoint := _find_endpoint(url)) is None:
        return False
    host, port = endpoint
    return any(
        port == allowed_port and (host.endswith(pattern[1:]) if pattern.startswith("*.") else host == pattern)
        for pattern, allowed_port in filter(None, map(_split, destinations.hosts))
    )


def allows_address(destinations: Destinations, text: str) -> bool:
    """Return whether a numeric address is public, or in an allowed network."""
    address = ipaddress.ip_address(text.partition("%")[0])
    if isinstance(address, ipaddress.IPv6Address):
        address = address.ipv4_mapped or address.sixtofour or address
    if any(address in ipaddress.ip_network(network, strict=False) for network in destinations.networks):
        return True
    if isinstance(address, ipaddress.IPv6Address):
        return address.is_global and address in _GLOBAL_UNICAST
    return address.is_global and not address.is_multicast and not any(address in one for one in _NOT_PUBLIC)


def _find_endpoint(url: str) -> tuple[str, int] | None:
    if (match := _URL.fullmatch(url)) is None or not url.isascii():
        return None
    try:
        urlsplit(url)
    except ValueError:
        return None
    return _split(match["authority"].lower())


def _split(authority: str) -> tuple[str, int] | None:
    if (match := _HOST.fullmatch(authority)) is None:
        return None
    port = int(match["port"] or _HTTPS_PORT)
    return (match["host"], port) if 0 < port < 2**16 else None
