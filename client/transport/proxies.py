"""Selects the proxy for a server by Vault's rules. Every library is given the result, and reads no variable itself."""

import os
from collections.abc import Mapping
from typing import NamedTuple
from urllib.parse import urlsplit

from holdfast.client.local_errors import LocalError
from holdfast.common.proxy import Proxy, ProxyServer, from_environment, is_exempt, parse_exclusions

_VARIABLES = {
    "https": ("grpc_proxy", "HTTPS_PROXY", "https_proxy"),
    "http": ("grpc_proxy", "HTTP_PROXY", "http_proxy"),
}
_EXCLUSIONS = ("no_grpc_proxy", "NO_PROXY", "no_proxy")


class Route(NamedTuple):
    """How to reach one server."""

    source: str = ""
    """The variable that names a proxy for it."""
    proxy: Proxy | None = None
    server: ProxyServer | None = None

    def describe(self) -> str:
        """Return a sentence about the proxy for a connection error, or "". It has no credentials."""
        return "" if self.server is None else f"The proxy {self.server.address} is set by {self.source}."


def find_route(url: str, proxy_url: str = "", environment: Mapping[str, str] = os.environ) -> Route:
    """Return the route to a URL's server. proxy_url: overrides all variables, including the exclusions.

    Raises LocalError if the server's proxy is unusable, because a direct connection would leave the intended network.
    """
    try:
        parts = urlsplit(url)
    except ValueError:  # connecting reports it
        return Route()
    host = parts.hostname or ""
    source = "HOLDFAST_PROXY_ADDR or VAULT_PROXY_ADDR"
    excluded = ""
    if not proxy_url:
        source, proxy_url = _first_set(environment, _VARIABLES[parts.scheme])
        _, excluded = _first_set(environment, _EXCLUSIONS)
    if not proxy_url or _is_excluded(host, parts.port or (443 if parts.scheme == "https" else 80), excluded):
        return Route()
    try:
        proxy = from_environment({f"{parts.scheme}_proxy": proxy_url})
    except ValueError:
        remedy = f"add {host} to NO_PROXY" if source in _VARIABLES[parts.scheme] else "unset it"
        raise LocalError(
            f"{source} must be http://[USER:PASSWORD@]HOST:PORT: SOCKS and https:// proxies are not supported."
            f" To connect directly, {remedy}."
        ) from None
    return Route(source, proxy, proxy.server_for(parts.scheme, host) if proxy else None)


def _first_set(environment: Mapping[str, str], names: tuple[str, ...]) -> tuple[str, str]:
    return next(((name, value) for name in names if (value := environment.get(name, "").strip())), ("", ""))


def _is_excluded(host: str, port: int, excluded: str) -> bool:
    entries = parse_exclusions(excluded, port)
    # A leading dot selects only the subdomains.
    return entries is None or is_exempt(host, [entry for entry in entries if entry.lower() != f".{host}"])
