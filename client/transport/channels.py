"""gRPC channel setup: TLS, keepalive, fast reconnection and message size limits."""

from pathlib import Path
from typing import Any

import grpc

from holdfast.client.config import ClientConfig
from holdfast.client.transport.grpc_errors import LocalError
from holdfast.client.transport.proxies import find_route
from holdfast.common.default_roots import default_roots
from holdfast.common.text_files import decode_text

ANSWER_BYTES_MAX = 128 * 1024 * 1024
"""The maximum response size: a batch of 100 secrets of 1 MiB, with headroom."""

CONNECT_TIMEOUT_MS = 2_000
"""The minimum timeout of one attempt to connect to a node, including the TLS handshake."""

CONNECT_TIMEOUT_S_MAX = 10.0

_CERTIFICATE = b"CERTIFICATE"
"""The end of the label of every kind of PEM certificate."""


def credentials(config: ClientConfig) -> grpc.ChannelCredentials:
    """Load TLS credentials from the files in `config`. Raises LocalError if one cannot be read."""
    roots = _read(config.ca_file, "the CA file", _CERTIFICATE) or config.ca_data.encode()
    if not roots and any(map(config.uses_tls, config.targets)):
        roots = "\n".join(default_roots()).encode()
    return grpc.ssl_channel_credentials(
        root_certificates=roots or None,
        private_key=_read(config.client_key_file, "the client key", b"PRIVATE KEY"),
        certificate_chain=_read(config.client_cert_file, "the client certificate", _CERTIFICATE),
    )


def connect_timeout_ms(config: ClientConfig) -> int:
    """Return the timeout for connecting. With no other node to try, starting over would only add to a node's load."""
    wanted_s = config.attempt_timeout_s if len(config.addresses) > 1 else config.timeout_s / 3
    return max(CONNECT_TIMEOUT_MS, round(min(wanted_s, CONNECT_TIMEOUT_S_MAX) * 1000))


def channel_arguments(config: ClientConfig, target: str) -> tuple[str, list[tuple[str, Any]]]:
    """Return the address that gRPC connects to for one of the targets, and the channel's options."""
    address = config.locate(target)
    proxy = find_route(config.url(address), config.proxy_url).server
    if proxy is None:
        return address, options(config)
    # With the option grpc.http_proxy, gRPC would still apply no_proxy, and would parse and log the password.
    tunnel = [("grpc.http_connect_server", address), ("grpc.default_authority", config.tls_server_name or address)]
    tunnel += [("grpc.http_connect_headers", f"{name}:{value}") for name, value in proxy.headers.items()]
    return proxy.address, [*options(config), *tunnel]


def options(config: ClientConfig) -> list[tuple[str, Any]]:
    """Return the options of every channel."""
    chosen: list[tuple[str, Any]] = [
        ("grpc.max_receive_message_length", ANSWER_BYTES_MAX),
        # Detect a dead connection within half a minute, even while a call is waiting on it.
        ("grpc.keepalive_time_ms", 20_000),
        ("grpc.keepalive_timeout_ms", 5_000),
        # Reconnect promptly to a restarted node; gRPC's default backoff grows to two minutes.
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.max_reconnect_backoff_ms", 500),
        ("grpc.min_reconnect_backoff_ms", connect_timeout_ms(config)),  # despite its name, this option is a timeout
        # Without a service config, gRPC resends only a call that the server is known not to have processed, such as
        # one that crosses a GOAWAY. Its error would look like any lost connection. retry.py decides on all others.
        ("grpc.enable_retries", 1),
        ("grpc.service_config_disable_resolution", 1),
        # Clients do not implicitly share connections.
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.enable_http_proxy", 0),
    ]
    if config.tls_server_name:
        chosen.append(("grpc.ssl_target_name_override", config.tls_server_name))
    return chosen


def _read(path: Path | str | None, what: str, holds: bytes) -> bytes | None:
    if path is None:
        return None
    try:
        content = Path(path).read_bytes()
    except OSError as problem:
        raise LocalError(f"cannot read {what} {path}: {problem.strerror}.", field="tls") from None
    if b"-----BEGIN " not in content:
        raise LocalError(f"{what} {path} is not a PEM file. Save it as PEM text in UTF-8.", field="tls")
    if holds + b"-----" not in content:
        raise LocalError(f"{what} {path} contains no {holds.decode().lower()}. Is it the right file?", field="tls")
    return decode_text(content, path, LocalError).encode()
