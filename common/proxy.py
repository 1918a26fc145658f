"""A node's outbound proxy: which hosts use it, and how the setting reaches SDKs and child processes.

The node's configuration selects the proxy. Cloud SDKs and gRPC read proxy variables on their own, and seal providers
run in child processes, so `holdfastd` replaces those variables at startup (`export`) instead of passing it around.
"""

import ipaddress
import json
import os
import re
import socket
from base64 import b64encode
from collections.abc import Mapping, MutableMapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import unquote_to_bytes, urlsplit

IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address

METADATA_ADDRESSES = ("fd00:ec2::254", "fd00:ec2::23", "fd20:ce::254", "100.100.100.200", "168.63.129.16")
"""Cloud metadata services outside the link-local range."""

_LOCAL_NAMES = ("localhost", "metadata.google.internal", "metadata.goog")
_LOCAL_ADDRESSES = ("127.0.0.1", "::1", "169.254.169.254", "169.254.170.2", "169.254.170.23")
"""Local addresses that bypass the proxy, listed singly because some SDKs do not understand networks in no_proxy."""

_VARIABLE = "HOLDFAST_NODE_PROXY"
_STANDARD_VARIABLES = ("https_proxy", "http_proxy", "no_proxy", "all_proxy", "grpc_proxy", "no_grpc_proxy")
_DOMAIN = re.compile(r"\.?[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*")
_NAT64 = ipaddress.IPv6Network("64:ff9b::/96")


class ProxyServer(NamedTuple):
    """Where to connect, and the headers that authenticate to the proxy."""

    host: str
    port: int
    headers: Mapping[str, str]

    @property
    def address(self) -> str:
        """The proxy as `host:port`."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True)
class Proxy:
    """An HTTP proxy. The constructor raises ValueError for an invalid setting, without quoting it.

    url: may contain a percent-encoded user name and password, for Basic authentication.
    no_proxy: domains (with their subdomains), IP addresses and CIDR networks that are contacted directly.
    http_url: the proxy for plain HTTP, if that differs. Then an empty URL means no proxy for its scheme."""

    url: str = field(repr=False)
    no_proxy: tuple[str, ...] = ()
    http_url: str | None = field(default=None, repr=False)

    def __post_init__(self) -> None:
        for url in (self.url,) if self.http_url is None else filter(None, (self.url, self.http_url)):
            _parse_server(url)
        if not all(map(_is_exclusion, self.no_proxy)):
            raise ValueError("each no_proxy entry must be a domain, an IP address or a CIDR network, without a port")

    def server_for(self, scheme: str, host: str) -> ProxyServer | None:
        """Return the proxy for requests to a host, or None to connect directly."""
        url = self.http_url if scheme == "http" and self.http_url is not None else self.url
        return _parse_server(url) if url and self.applies_to(host) else None

    def applies_to(self, host: str) -> bool:
        """Return whether requests to a host use the proxy. The host name is not resolved."""
        return not is_exempt(host, self.no_proxy)


def is_exempt(host: str, no_proxy: Sequence[str]) -> bool:
    """Return whether a host is local, a metadata service, or matched by `no_proxy`."""
    host = host.lower().rstrip(".")
    if (address := _address(host)) is not None:
        networks = [network for entry in no_proxy if (network := _network(entry))]
        return is_local(address) or any(address in network for network in networks)
    domains = (entry.lower().lstrip(".") for entry in (*_LOCAL_NAMES, *no_proxy))
    return host == "metadata" or any(f".{host}".endswith(f".{domain}") for domain in domains)


def parse_exclusions(text: str, port: int | None = None) -> tuple[str, ...] | None:
    """Return the valid entries of `NO_PROXY` without their ports, or None if it excludes every host.

    port: omits the entries for other ports."""
    hosts = []
    for entry in map(str.strip, text.split(",")):
        if entry == "*":
            return None
        with_port = None if _network(entry) else re.fullmatch(r"(.*):(\d{1,5})", entry)
        if with_port is None or port in (None, int(with_port[2])):
            hosts.append((with_port[1] if with_port else entry).strip("*[]"))
    return tuple(filter(_is_exclusion, hosts))


def from_environment(environment: Mapping[str, str]) -> Proxy | None:
    """Return the proxy that `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` configure for a Go program such as Vault.

    A port in `NO_PROXY` is dropped, so the entry applies to the whole host. Raises ValueError for an unusable URL."""
    https, http, excluded = (
        (environment.get(name.upper()) or environment.get(name, "")).strip() for name in _STANDARD_VARIABLES[:3]
    )
    no_proxy = parse_exclusions(excluded)
    if no_proxy is None or not (https or http):
        return None
    return Proxy(_with_defaults(https), no_proxy, _with_defaults(http))


def export(proxy: Proxy | None, environment: MutableMapping[str, str] = os.environ) -> None:
    """Remove inherited proxy variables and set those for `proxy`. Call this before any request is made.

    http_proxy stays unset: SDKs fetch instance credentials over plain HTTP, from addresses that vary by platform."""
    for name in [name for name in environment if name.lower() in (*_STANDARD_VARIABLES, _VARIABLE.lower())]:
        del environment[name]
    if proxy is not None:
        environment[_VARIABLE] = json.dumps([proxy.url, proxy.http_url, *proxy.no_proxy])
        if proxy.url:
            environment["https_proxy"] = proxy.url
        environment["no_proxy"] = ",".join((*_LOCAL_NAMES, *_LOCAL_ADDRESSES, *METADATA_ADDRESSES, *proxy.no_proxy))


def node_proxy() -> Proxy | None:
    """Return the proxy that this node, or the node that started this process, has exported."""
    if not (exported := os.environ.get(_VARIABLE)):
        return None
    url, http_url, *no_proxy = json.loads(exported)
    return Proxy(url, tuple(no_proxy), http_url)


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


def _parse_server(url: str) -> ProxyServer:
    invalid = ValueError("url must have the form http://[USER:PASSWORD@]HOST:PORT")
    try:
        parts = urlsplit(url)
        host, port = parts.hostname, parts.port
    except ValueError:
        raise invalid from None
    if not host or not port or url.removesuffix("/") != f"http://{parts.netloc}":
        raise invalid
    if parts.username is None:
        return ProxyServer(host, port, {})
    credentials = b64encode(unquote_to_bytes(f"{parts.username}:{parts.password or ''}")).decode()
    return ProxyServer(host, port, {"Proxy-Authorization": f"Basic {credentials}"})


def _with_defaults(url: str) -> str:
    """Add the scheme and the port that a proxy variable may omit, and drop a path."""
    if not url:
        return ""
    scheme, _, rest = (url if "://" in url else f"http://{url}").partition("://")
    url = f"{scheme.lower()}://{re.sub(r'/[^@]*$', '', rest)}"
    return url if re.search(r":\d+$", url) else f"{url}:80"


def _is_exclusion(entry: str) -> bool:
    return bool(_network(entry) or _DOMAIN.fullmatch(entry))


def _address(host: str) -> IpAddress | None:
    try:
        if ":" in host:
            return unmapped(ipaddress.IPv6Address(host.partition("%")[0]))
        return ipaddress.IPv4Address(socket.inet_aton(host))  # resolvers also accept forms such as 0x7f.1
    except OSError, ValueError:
        return None


def _network(entry: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    try:
        return ipaddress.ip_network(entry, strict=False)
    except ValueError:
        return None
