"""A node's outbound proxy: which hosts use it, and how the setting reaches SDKs and child processes.

Only node.yaml configures the proxy. Cloud SDKs and gRPC read proxy variables on their own, and seal providers run in
child processes, so `holdfastd` replaces those variables at startup (`export`) instead of passing the setting around.
"""

from __future__ import annotations

import ipaddress
import json
import os
import re
import socket
from collections.abc import MutableMapping
from dataclasses import dataclass
from urllib.parse import urlsplit

IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address

METADATA_ADDRESSES = ("fd00:ec2::254", "fd00:ec2::23", "fd20:ce::254", "100.100.100.200", "168.63.129.16")
"""Cloud metadata services outside the link-local range."""

_LOCAL_NAMES = ("localhost", "metadata.google.internal", "metadata.goog")
_LOCAL_ADDRESSES = ("127.0.0.1", "::1", "169.254.169.254", "169.254.170.2", "169.254.170.23")
"""Local addresses that bypass the proxy, listed singly because some SDKs do not understand networks in no_proxy."""

_VARIABLE = "HOLDFAST_NODE_PROXY"
_STANDARD_VARIABLES = ("http_proxy", "https_proxy", "all_proxy", "no_proxy", "grpc_proxy", "no_grpc_proxy")
_DOMAIN = re.compile(r"\.?[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*")
_NAT64 = ipaddress.IPv6Network("64:ff9b::/96")


@dataclass(frozen=True)
class Proxy:
    """An HTTP proxy. The constructor raises ValueError for an invalid setting, without quoting it.

    no_proxy: domains (with their subdomains), IP addresses and CIDR networks that are contacted directly."""

    url: str
    no_proxy: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        try:
            parts = urlsplit(self.url)
            valid = parts.hostname and parts.port and self.url.removesuffix("/") == f"http://{parts.netloc}"
        except ValueError:
            valid = False
        if not valid or "@" in self.url:
            raise ValueError("url must have the form http://HOST:PORT, without credentials")
        if not all(_network(entry) or _DOMAIN.fullmatch(entry) for entry in self.no_proxy):
            raise ValueError("each no_proxy entry must be a domain, an IP address or a CIDR network, without a port")

    @property
    def address(self) -> tuple[str, int]:
        """The proxy's host and port."""
        parts = urlsplit(self.url)
        return parts.hostname or "", parts.port or 80

    def applies_to(self, host: str) -> bool:
        """Return whether requests to a host use the proxy. The host name is not resolved."""
        host = host.lower().rstrip(".")
        if (address := _address(host)) is not None:
            networks = [network for entry in self.no_proxy if (network := _network(entry))]
            return not is_local(address) and not any(address in network for network in networks)
        domains = (entry.lower().lstrip(".") for entry in (*_LOCAL_NAMES, *self.no_proxy))
        return host != "metadata" and not any(f".{host}".endswith(f".{domain}") for domain in domains)


def export(proxy: Proxy | None, environment: MutableMapping[str, str] = os.environ) -> None:
    """Remove inherited proxy variables and set those for `proxy`. Call this before any request is made.

    http_proxy stays unset: SDKs fetch instance credentials over plain HTTP, from addresses that vary by platform."""
    for name in [name for name in environment if name.lower() in (*_STANDARD_VARIABLES, _VARIABLE.lower())]:
        del environment[name]
    if proxy is not None:
        environment[_VARIABLE] = json.dumps([proxy.url, *proxy.no_proxy])
        environment["https_proxy"] = proxy.url
        environment["no_proxy"] = ",".join((*_LOCAL_NAMES, *_LOCAL_ADDRESSES, *METADATA_ADDRESSES, *proxy.no_proxy))


def node_proxy() -> Proxy | None:
    """Return the proxy that this node, or the node that started this process, has exported."""
    if not (exported := os.environ.get(_VARIABLE)):
        return None
    url, *no_proxy = json.loads(exported)
    return Proxy(url, tuple(no_proxy))


def is_local(address: IpAddress) -> bool:
    """Return whether an address is this machine, its link or a cloud metadata service."""
    return address.is_loopback or address.is_link_local or address.is_unspecified or str(address) in METADATA_ADDRESSES


def unmapped(address: IpAddress) -> IpAddress:
    """Return the IPv4 address that is embedded in an IPv6 address, or else the address itself."""
    if isinstance(address, ipaddress.IPv4Address):
        return address
    if address in _NAT64:
        return ipaddress.IPv4Address(int(address) & 0xFFFFFFFF)
    return address.ipv4_mapped or address.sixtofour or address


def _address(host: str) -> IpAddress | None:
    try:
        if ":" in host:
            return unmapped(ipaddress.IPv6Address(host.partition("%")[0]))
        return ipaddress.IPv4Address(socket.inet_aton(host))  # resolvers also accept forms such as 0x7f.1
    except (OSError, ValueError):
        return None


def _network(entry: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    try:
        return ipaddress.ip_network(entry, strict=False)
    except ValueError:
        return None
