"""The proxy's settings: the `listener`, `api_proxy` and `cache` blocks. Does no I/O."""

import ipaddress
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any

from holdfast.client.agent.blocks import Block, InvalidValue, boolean, mode, text


class AutoAuthTokenMode(Enum):
    """Which requests get the agent's token (`use_auto_auth_token`)."""

    NEVER = "never"
    MISSING = "missing"
    """The agent's token is added only to requests that have no token."""
    ALWAYS = "always"
    """The agent's token is used for all requests, replacing any token of their own."""


@dataclass(frozen=True)
class ServerTls:
    """A listener's TLS settings.

    client_ca_file: the CA of required client certificates; "" if none is required.
    minimum, maximum: "tls12" or "tls13".
    """

    cert_file: str
    key_file: str
    client_ca_file: str = ""
    minimum: str = "tls12"
    maximum: str = "tls13"


@dataclass(frozen=True)
class ListenerSettings:
    """One listener.

    host, port: the address of a TCP listener.
    path, mode, user, group: the file and permissions of a Unix socket listener.
    tls: None for plaintext.
    metrics_only: serve only the metrics endpoint.
    needs_header: require the X-Vault-Request header.
    quits: enable the endpoint that stops the agent.
    reports_health: enable the health endpoint and its metrics.
    """

    host: str = ""
    port: int = 0
    path: str = ""
    mode: int = 0o600
    user: str = ""
    group: str = ""
    tls: ServerTls | None = None
    metrics_only: bool = False
    needs_header: bool = False
    quits: bool = False
    reports_health: bool = False

    def __str__(self) -> str:
        return self.path or f"{f'[{self.host}]' if ':' in self.host else self.host}:{self.port}"


@dataclass(frozen=True)
class PersistSettings:
    """`cache.persist`. path: the cache's directory. token_file: the service account token; empty for the pod's."""

    path: str
    token_file: str = ""
    keep_after_import: bool = False
    exits: bool = False


@dataclass(frozen=True)
class ProxySettings:
    """The proxy's settings.

    keeps: cache leased secrets and tokens.
    prepends: prefix each request's namespace with the agent's.
    """

    listeners: Sequence[ListenerSettings] = ()
    token_mode: AutoAuthTokenMode = AutoAuthTokenMode.NEVER
    keeps: bool = False
    prepends: bool = False
    persist: PersistSettings | None = None


_ADDRESS = re.compile(r"(\[[0-9a-fA-F:.]+\]|[^\s:/\[\]{}]*):(\d{1,5})")
_VERSIONS = ("tls12", "tls13")
_LISTENER = {
    "type": ("type", text),
    "address": ("address", text),
    "role": ("role", text),
    "require_request_header": ("needs_header", boolean),
    "socket_mode": ("mode", mode),
    "socket_user": ("user", text),
    "socket_group": ("group", text),
    "tls_disable": ("plain", boolean),
    "tls_cert_file": ("cert_file", text),
    "tls_key_file": ("key_file", text),
    "tls_client_ca_file": ("client_ca_file", text),
    "tls_min_version": ("minimum", text),
    "tls_max_version": ("maximum", text),
    "tls_require_and_verify_client_cert": ("verifies", boolean),
}
_TLS = ("cert_file", "key_file", "client_ca_file", "minimum", "maximum")


def parse_token_mode(value: Any) -> AutoAuthTokenMode:
    """Parse `use_auto_auth_token`."""
    if isinstance(value, str) and value.lower() == "force":
        return AutoAuthTokenMode.ALWAYS
    try:
        return AutoAuthTokenMode.MISSING if boolean(value) else AutoAuthTokenMode.NEVER
    except InvalidValue:
        raise InvalidValue('true, false or "force"') from None


def proxying(top: Block) -> ProxySettings:
    """Read the proxy's settings from the top-level block."""
    values: dict[str, Any] = {}
    for block in top.blocks("cache", most=1):
        values |= {"keeps": True} | block.settings({"use_auto_auth_token": ("token_mode", parse_token_mode)})
        for persist in block.blocks("persist", most=1):
            values["persist"] = _persist(persist)
        block.reject_unread(*_CONSISTENCY_SETTINGS)
    for block in top.blocks("api_proxy", most=1):
        values |= block.settings(
            {
                "use_auto_auth_token": ("token_mode", parse_token_mode),
                "prepend_configured_namespace": ("prepends", boolean),
            }
        )
        block.reject_unread(*_CONSISTENCY_SETTINGS)
    listeners = [listener for block in top.blocks("listener") if (listener := _listener(block)) is not None]
    return ProxySettings(listeners, **values)


_CONSISTENCY_SETTINGS = ("enforce_consistency", "when_inconsistent")
"""Consistency settings, which are ignored because reads are always consistent."""


def _persist(block: Block) -> PersistSettings | None:
    values = block.settings(
        {
            "type": ("type", text),
            "path": ("path", text),
            "service_account_token_file": ("token_file", text),
            "keep_after_import": ("keep_after_import", boolean),
            "exit_on_err": ("exits", boolean),
        }
    )
    block.reject_unread()
    if (values.pop("type", "") or block.label) != "kubernetes" or not values.get("path"):
        block.warn('ignored, because it needs the type "kubernetes" and a path')
        return None
    return PersistSettings(**values)


def _listener(block: Block) -> ListenerSettings | None:
    values = block.settings(_LISTENER)
    more = {"metrics_only": values.get("role") == "metrics_only", "needs_header": values.get("needs_header", False)}
    for api_block in (*block.blocks("agent_api", most=1), *block.blocks("proxy_api", most=1)):
        more |= api_block.settings({"enable_quit": ("quits", boolean), "enable_health": ("reports_health", boolean)})
        api_block.reject_unread()
    block.reject_unread("tls_disable_client_certs")  # client certificates are requested only if they are verified
    if values.get("role", "default") not in ("default", "metrics_only"):
        block.reject('role must be "default" or "metrics_only"')
    tls = _tls(block, values)
    kind = (block.label or values.get("type", "")).lower()
    if kind == "unix":
        if not values.get("address"):
            block.reject("address is missing: the path of the socket")
        owner = {name: values[name] for name in ("mode", "user", "group") if name in values}
        return ListenerSettings(path=values.get("address", ""), tls=tls, **owner, **more)
    if kind != "tcp":
        block.reject('type must be "tcp" or "unix"')
        return None
    match = _ADDRESS.fullmatch(values.get("address", "127.0.0.1:8200"))
    if match is None or not 0 < int(match[2]) < 65536:
        block.reject('address must be a host and a port, such as "127.0.0.1:8100"')
        return None
    host = match[1].strip("[]") or "0.0.0.0"  # noqa: S104  (what Vault takes it for)
    if tls is None and not values.get("plain"):
        block.reject("set tls_cert_file and tls_key_file, or tls_disable = true")
    elif tls is None and not is_loopback(host):
        block.warn(
            "other machines can reach this address, so tokens and secrets cross the network unencrypted: listen on"
            " 127.0.0.1, or set tls_cert_file and tls_key_file"
        )
    return ListenerSettings(host=host, port=int(match[2]), tls=tls, **more)


def _tls(block: Block, values: Mapping[str, Any]) -> ServerTls | None:
    tls_values = {name: values[name] for name in _TLS if values.get(name)}
    if values.get("plain") or not tls_values.keys() & {"cert_file", "key_file"}:
        return None
    if not tls_values.keys() >= {"cert_file", "key_file"}:
        block.reject("tls_cert_file and tls_key_file must be set together")
        return None
    if values.get("verifies") and "client_ca_file" not in tls_values:
        block.reject("tls_require_and_verify_client_cert needs tls_client_ca_file")
    if not values.get("verifies"):
        tls_values.pop("client_ca_file", None)
    for name in ("minimum", "maximum"):
        if tls_values.get(name, "tls13") not in _VERSIONS:
            block.reject('tls_min_version and tls_max_version must be "tls12" or "tls13"')
            return None
    return ServerTls(**tls_values)


def is_loopback(host: str) -> bool:
    """Return whether a host is a loopback address or "localhost"."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
