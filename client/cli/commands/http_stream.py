"""Opens the streams that only a node's HTTP API has."""

from __future__ import annotations

import http.client
import json
import socket
from collections.abc import Mapping
from contextlib import ExitStack
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import parse_qsl

from holdfast.client.config import ClientConfig
from holdfast.client.transport.dialer import Dialer
from holdfast.client.transport.http_tls import tls_context
from holdfast.common.http import USER_AGENT
from holdfast.proto.errors import HoldfastError, Overloaded, Unavailable, from_wire

_ERROR_BYTES_MAX = 65536


class HttpStream(NamedTuple):
    """A response whose body has not been read."""

    target: str
    connection: socket.socket
    response: http.client.HTTPResponse


def open_stream(
    config: ClientConfig, path: str, stack: ExitStack, upgrade: Mapping[str, str] | None = None
) -> HttpStream:
    """Send a GET request to the first node that is available. Raises HoldfastError.

    upgrade: the headers that ask for a WebSocket.
    """
    for target in config.targets[:-1]:
        try:
            return open_stream_at(config, target, path, stack, upgrade)
        except (Unavailable, Overloaded):
            continue
    return open_stream_at(config, config.targets[-1], path, stack, upgrade)


def open_stream_at(
    config: ClientConfig, target: str, path: str, stack: ExitStack, upgrade: Mapping[str, str] | None = None
) -> HttpStream:
    """Send a GET request to one node. `stack` closes the connection. Raises HoldfastError."""
    headers = {
        **(upgrade or {}),
        "User-Agent": USER_AGENT,
        **dict(config.headers),
        "X-Vault-Token": config.token,
        "X-Vault-Namespace": config.namespace,
        "X-Vault-MFA": config.mfa,
    }
    dialer = Dialer(config, tls_context(config) if config.uses_tls(target) else None)
    timeout_s = config.timeout_s / len(config.targets)
    try:
        connection = stack.enter_context(dialer.open_socket(target, timeout_s))
        connection.settimeout(timeout_s)
        exchange = http.client.HTTPConnection(config.locate(target))
        exchange.sock = connection
        exchange.request("GET", path, headers={name: value for name, value in headers.items() if value})
        response = stack.enter_context(http.client.HTTPResponse(connection, method="GET"))
        response.begin()  # `getresponse` would close the socket if a proxy sends `Connection: close`
        if response.status != (HTTPStatus.SWITCHING_PROTOCOLS if upgrade else HTTPStatus.OK):
            raise _parse_rejection(response, "passes WebSockets on" if upgrade else "reaches one")
    except (OSError, http.client.HTTPException) as error:
        reason = error if isinstance(error, OSError) else "the response is not HTTP"
        raise Unavailable(f"cannot subscribe at {target}: {reason}. Check the address and the CA certificate") from None
    return HttpStream(target, connection, response)


def _parse_rejection(response: http.client.HTTPResponse, requirement: str) -> HoldfastError:
    try:
        reason = dict(parse_qsl(response.getheader("X-Holdfast-Error", "")))["reason"]
        return from_wire(reason, "; ".join(json.loads(response.read(_ERROR_BYTES_MAX))["errors"]))
    except (KeyError, TypeError, ValueError):
        return Unavailable(
            f"the subscription got HTTP status {response.status}: check that the address is that of a node, or of a"
            f" load balancer that {requirement}"
        )
