"""Translates the `listener` blocks, `api_addr` and `cluster_addr`."""

from typing import Any, NamedTuple
from urllib.parse import urlsplit

import msgspec

from holdfast.common.insecure import is_loopback
from holdfast.gateways.http.settings import UNIX_PREFIX, ListenerSettings
from holdfast.server.config import Address, format_address, parse_address
from holdfast.server.vault_config.reader import Block

_DEFAULT = Address("127.0.0.1", 8200)
_ALL_INTERFACES = "0.0.0.0"  # noqa: S104
_OWN_RULES = ("bind", "tls_optional", "tls_client_ca_file", "custom_response_headers", "unauthenticated_metrics_access")
"""The fields of ListenerSettings that are not simply copied from the setting of the same name."""


class Listener(NamedTuple):
    """A translated listener. address: None for a Unix socket. settings: its entry in node.yaml."""

    block: Block
    address: Address | None
    cluster_address: Address | None
    client_ca_file: str
    settings: dict[str, Any]


class Network(NamedTuple):
    """A node's listeners and addresses.

    main: the listener that clients are told about, which listens on `bind`.
    api_uses_tls: whether `api_addr` begins with https://.
    """

    main: Listener
    others: list[Listener]
    bind: Address
    api: Address
    cluster_bind: Address
    cluster: Address
    api_uses_tls: bool


def read_url(block: Block, key: str, *, override: str = "", default_port: int = 0) -> Address | None:
    """Return the host and port of a URL, or None. default_port: replaces the default port of the URL's scheme."""
    if not (url := block.address(key, override=override)):
        return None
    try:
        parts = urlsplit(url if "://" in url else f"https://{url}")
        port = parts.port or default_port or (80 if parts.scheme == "http" else 443)
        if parts.scheme in ("http", "https"):
            return parse_address(format_address(Address(parts.hostname or "", port)))
    except ValueError:
        pass
    block.reject(key, "must be a URL, such as https://HOST:PORT")
    return None


def read_network(top: Block) -> Network:
    """Translate the listeners, and derive the addresses that the file omits."""
    duration = top.text("default_max_request_duration")
    listeners = [_read_listener(block, duration) for block in top.blocks("listener", labelled=True)]
    api = read_url(top, "api_addr", override="VAULT_API_ADDR")
    api_uses_tls = top.address("api_addr", override="VAULT_API_ADDR").lower().startswith("https://")
    tcp = [(listener.address, listener) for listener in listeners if listener.address is not None]
    if not tcp:
        top.reject("listener", 'missing; add a listener "tcp" block')
        tcp = [(_DEFAULT, Listener(top, _DEFAULT, None, "", {"bind": format_address(_DEFAULT), "tls_disable": True}))]
    bind, main = min(tcp, key=lambda entry: (api is not None and entry[0].port != api.port, is_loopback(entry[0].host)))
    named = [listener.cluster_address for listener in (main, *listeners) if listener.cluster_address is not None]
    cluster_bind = named[0] if named else Address(bind.host, bind.port + 1)
    if len(set(named)) > 1:
        top.warn("listener", f"a node has one cluster port, so only {format_address(cluster_bind)} is used")
    cluster = read_url(top, "cluster_addr", override="VAULT_CLUSTER_ADDR", default_port=cluster_bind.port)
    usable = [address for address in (api, cluster, bind, cluster_bind) if address and not address.unspecified]
    host = usable[0].host if usable else _DEFAULT.host
    api = _advertised(top, "api_addr", api, bind, host)
    cluster = _advertised(top, "cluster_addr", cluster, cluster_bind, host)
    if cluster == api:
        cluster = Address(cluster.host, cluster_bind.port)
        top.warn("cluster_addr", f"is the address for clients, so {format_address(cluster)} is advertised instead")
    others = [other for other in listeners if other is not main]
    return Network(main, others, bind, api, cluster_bind, cluster, api_uses_tls)


def _advertised(top: Block, key: str, configured: Address | None, bind: Address, host: str) -> Address:
    """Return the configured address if others can connect to it. Otherwise derive it from the listener or `host`."""
    if configured is not None and not configured.unspecified:
        return configured
    derived = Address(host if bind.unspecified else bind.host, (configured or bind).port)
    report = top.warn if bind.unspecified and is_loopback(host) else top.explain
    report(key, f"is missing or is a wildcard address, so {format_address(derived)} is advertised")
    return derived


def _read_listener(block: Block, default_duration: str) -> Listener:
    settings = _copy_settings(block)
    if default_duration:
        settings.setdefault("max_request_duration", default_duration)
    address = None
    if block.label == "unix":
        settings["bind"] = UNIX_PREFIX + block.file("address")
    else:
        if block.label != "tcp":
            block.reject("", 'the supported listeners are "tcp" and "unix"')
        address = _read_bind(block, "address") or _DEFAULT
        settings["bind"] = format_address(address)
    files = {key: block.file(key) for key in ("tls_cert_file", "tls_key_file")}
    if address is not None and not settings.get("tls_disable"):
        for key, name in files.items():
            settings[key] = name or "missing"  # so that the problem is reported once
            if not name:
                block.reject(key, "missing; name the file, or set tls_disable")
    client_ca_file = block.file("tls_client_ca_file")
    if settings.get("tls_require_and_verify_client_cert"):
        settings["tls_client_ca_file"] = client_ca_file
    if settings.get("tls_min_version") in ("tls10", "tls11"):
        block.warn("tls_min_version", "clients need at least TLS 1.2")
        del settings["tls_min_version"]
    if headers := block.value("custom_response_headers"):
        settings["custom_response_headers"] = _unwrap(headers)
    for telemetry in block.blocks("telemetry", name="listener.telemetry"):
        if telemetry.flag("unauthenticated_metrics_access"):
            settings["unauthenticated_metrics_access"] = True
        telemetry.finish()
    listener = Listener(block, address, _read_bind(block, "cluster_address"), client_ca_file, settings)
    block.finish()
    return listener


def _copy_settings(block: Block) -> dict[str, Any]:
    """Return the settings that have the same name in node.yaml, converted to the type of their default."""
    settings: dict[str, Any] = {}
    for field in msgspec.structs.fields(ListenerSettings):
        if field.name in _OWN_RULES:
            continue
        value: Any
        if isinstance(field.default, bool):
            value = block.flag(field.name)
        elif isinstance(field.default, int):
            value = block.integer(field.name)
        elif isinstance(field.default, tuple):
            value = block.strings(field.name) or None
        else:
            value = block.text(field.name) or None
        if value is not None:
            settings[field.name] = value
    if str(settings.get("max_request_size")).startswith("-"):  # Vault's way to remove the limit
        del settings["max_request_size"]
    return settings


def _read_bind(block: Block, key: str) -> Address | None:
    if not (text := block.address(key)):
        return None
    try:
        return parse_address(_ALL_INTERFACES + text if text.startswith(":") else text)
    except ValueError as error:
        block.reject(key, str(error))
        return None


def _unwrap(value: Any) -> Any:
    """Merge the lists of objects by which JSON may represent nested blocks."""
    if isinstance(value, list) and value and all(isinstance(entry, dict) for entry in value):
        value = {key: inner for entry in value for key, inner in entry.items()}
    return {key: _unwrap(inner) for key, inner in value.items()} if isinstance(value, dict) else value
