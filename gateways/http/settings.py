"""The settings of one client listener. The names and defaults are those of Vault's `listener` block."""

import ipaddress
import re
from collections.abc import Iterable, Iterator
from typing import Annotated, Literal

import msgspec

from holdfast.common.durations import seconds
from holdfast.core.plugin.helpers.sizes import size

UNIX_PREFIX = "unix:"
"""The prefix of a `bind` address that names a Unix socket, as in `unix:/run/holdfast.sock`."""

TlsVersion = Literal["tls12", "tls13"]
Network = ipaddress.IPv4Network | ipaddress.IPv6Network

CIPHER_SUITES = {
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256": "ECDHE-ECDSA-AES128-GCM-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256": "ECDHE-RSA-AES128-GCM-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384": "ECDHE-ECDSA-AES256-GCM-SHA384",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384": "ECDHE-RSA-AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305": "ECDHE-ECDSA-CHACHA20-POLY1305",  # Vault's older names
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305": "ECDHE-RSA-CHACHA20-POLY1305",
}
"""The supported TLS 1.2 cipher suites: OpenSSL's name by IANA name. All are forward-secret and authenticated."""

_STATUS_PATTERN = re.compile(r"default|[1-5](xx|[0-9]{2})")
_HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_HEADER_VALUE = re.compile(r"[\t\x20-\x7e]*")
_RESERVED_HEADERS = re.compile(r"x-vault-.*|grpc-.*|content-(length|type)|transfer-encoding|connection|upgrade|date")


class ListenerSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A listener's address and behaviour. docs/reference/node-yaml.md describes each setting.

    bind: `host:port`, or `unix:PATH` for a Unix socket, which never uses TLS.
    tls_optional: accept both TLS and plain HTTP on the port. Only development mode sets it; node.yaml cannot.
    """

    bind: str
    tls_disable: bool = False
    tls_optional: bool = False
    tls_min_version: TlsVersion = "tls12"
    tls_max_version: TlsVersion = "tls13"
    tls_cipher_suites: tuple[str, ...] = ()
    tls_disable_client_certs: bool = False
    tls_require_and_verify_client_cert: bool = False
    tls_client_ca_file: str = ""
    x_forwarded_for_authorized_addrs: tuple[str, ...] = ()
    x_forwarded_for_hop_skips: Annotated[int, msgspec.Meta(ge=0)] = 0
    x_forwarded_for_reject_not_authorized: bool = False
    x_forwarded_for_reject_not_present: bool = False
    proxy_protocol_behavior: Literal["use_always", "allow_authorized", "deny_unauthorized"] | None = None
    proxy_protocol_authorized_addrs: tuple[str, ...] = ()
    max_request_size: str | int | None = None
    max_request_duration: str | int | float | None = None
    http_idle_timeout: str | int | float | None = "5m"
    custom_response_headers: dict[str, dict[str, tuple[str, ...]]] = {}  # msgspec copies it
    unauthenticated_metrics_access: bool = False
    socket_mode: str = ""
    socket_user: str = ""
    socket_group: str = ""

    @property
    def socket_path(self) -> str | None:
        """The path of the Unix socket, or None for a TCP listener."""
        return self.bind.removeprefix(UNIX_PREFIX) if self.bind.startswith(UNIX_PREFIX) else None

    @property
    def uses_tls(self) -> bool:
        """Whether the listener accepts TLS connections."""
        return not self.tls_disable and self.socket_path is None

    @property
    def cipher_suites(self) -> list[str]:
        """The TLS 1.2 cipher suites to offer: those in `tls_cipher_suites` that are supported, or else all."""
        return [name for name in self.tls_cipher_suites if name in CIPHER_SUITES] or list(CIPHER_SUITES)

    @property
    def request_bytes_max(self) -> int | None:
        """`max_request_size` in bytes, or None if only the built-in limits apply."""
        return None if self.max_request_size is None else size(str(self.max_request_size)) or None

    @property
    def request_duration_max_s(self) -> float | None:
        """`max_request_duration` in seconds, or None if only the built-in limit applies."""
        return None if self.max_request_duration is None else seconds(self.max_request_duration) or None

    @property
    def idle_timeout_s(self) -> float | None:
        """`http_idle_timeout` in seconds, or None if idle connections stay open."""
        return None if self.http_idle_timeout is None else seconds(self.http_idle_timeout) or None


def parse_networks(addresses: Iterable[str]) -> tuple[Network, ...]:
    """Parse IP addresses and CIDR networks. Raises ValueError."""
    return tuple(ipaddress.ip_network(address, strict=False) for address in addresses)


def find_problems(settings: ListenerSettings) -> Iterator[tuple[str, str]]:
    """Yield (field, problem) for each invalid setting. The address of a TCP listener is not checked."""
    yield from _find_tls_problems(settings)
    yield from _find_proxy_problems(settings)
    yield from _find_socket_problems(settings)
    yield from _find_header_problems(settings)
    for field, parsed in (
        ("max_request_size", "request_bytes_max"),
        ("max_request_duration", "request_duration_max_s"),
        ("http_idle_timeout", "idle_timeout_s"),
    ):
        try:
            getattr(settings, parsed)
        except ValueError as error:
            yield field, str(error)


def find_warnings(settings: ListenerSettings) -> Iterator[tuple[str, str]]:
    """Yield (field, warning) for each restriction that an empty list turns off."""
    if settings.x_forwarded_for_authorized_addrs:
        return
    for field in ("x_forwarded_for_reject_not_authorized", "x_forwarded_for_reject_not_present"):
        if getattr(settings, field):
            yield field, "has no effect without a proxy: list the proxies in x_forwarded_for_authorized_addrs"


def _find_tls_problems(settings: ListenerSettings) -> Iterator[tuple[str, str]]:
    if settings.tls_optional:
        yield "tls_optional", "is for development mode only; add a second listener with tls_disable instead"
    if settings.tls_min_version > settings.tls_max_version:
        yield "tls_max_version", "must not be lower than tls_min_version"
    suites = settings.tls_cipher_suites
    if suites and settings.tls_min_version == "tls12" and CIPHER_SUITES.keys().isdisjoint(suites):
        yield "tls_cipher_suites", f"must include a supported TLS 1.2 suite: {', '.join(CIPHER_SUITES)}"
    if settings.tls_require_and_verify_client_cert:
        field = "tls_require_and_verify_client_cert"
        if not settings.uses_tls or settings.tls_disable_client_certs:
            yield field, "needs a TLS listener without tls_disable_client_certs"
        if not settings.tls_client_ca_file:
            yield field, "needs tls_client_ca_file, the CAs that issue the client certificates"


def _find_proxy_problems(settings: ListenerSettings) -> Iterator[tuple[str, str]]:
    for field in ("x_forwarded_for_authorized_addrs", "proxy_protocol_authorized_addrs"):
        try:
            parse_networks(getattr(settings, field))
        except ValueError as error:
            yield field, f"{error}; write IP addresses or CIDR networks"
    behavior = settings.proxy_protocol_behavior
    authorized = settings.proxy_protocol_authorized_addrs
    if behavior in ("allow_authorized", "deny_unauthorized") and not authorized:
        yield "proxy_protocol_authorized_addrs", f"must list the load balancers when the behavior is {behavior}"


def _find_socket_problems(settings: ListenerSettings) -> Iterator[tuple[str, str]]:
    if settings.socket_path is None:
        for field in ("socket_mode", "socket_user", "socket_group"):
            if getattr(settings, field):
                yield field, "applies only to a Unix socket, whose bind address is unix:PATH"
        return
    if not settings.socket_path:
        yield "bind", "has no path; write unix:PATH"
    if settings.socket_mode and not re.fullmatch(r"0?[0-7]{3}", settings.socket_mode):
        yield "socket_mode", 'must be an octal mode in quotes, such as "660"'
    for field in ("x_forwarded_for_authorized_addrs", "proxy_protocol_behavior"):
        if getattr(settings, field):
            yield field, "applies only to a TCP listener"


def _find_header_problems(settings: ListenerSettings) -> Iterator[tuple[str, str]]:
    for status, headers in settings.custom_response_headers.items():
        field = f"custom_response_headers.{status}"
        if not _STATUS_PATTERN.fullmatch(status):
            yield field, 'must be "default", a status code such as "404", or a class such as "4xx"'
        for name, values in headers.items():
            if not _HEADER_NAME.fullmatch(name) or not all(_HEADER_VALUE.fullmatch(value) for value in values):
                yield f"{field}.{name}", "is not a valid HTTP header"
            elif _RESERVED_HEADERS.fullmatch(name.lower()):
                yield f"{field}.{name}", "is set by the server and cannot be replaced"
