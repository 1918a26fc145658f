"""Receives the events of `sys/events/subscribe`. The stream has no replay, so it is never reopened silently."""

from __future__ import annotations

import base64
import http.client
import json
import secrets
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from http import HTTPStatus
from urllib.parse import parse_qsl, quote, urlencode

from holdfast.client.config import ClientConfig
from holdfast.client.transport.dialer import Dialer
from holdfast.client.transport.http_tls import tls_context
from holdfast.client.transport.websocket import Closed, read_messages
from holdfast.common.http import USER_AGENT
from holdfast.proto.errors import HoldfastError, Overloaded, PermissionDenied, Unavailable, from_wire

_SILENCE_S = 80.0
"""A node sends a ping every 25 seconds."""

_ERROR_BYTES_MAX = 65536
_POLICY_VIOLATION = 1008


def receive_events(
    config: ClientConfig, event_type: str, *, namespaces: Sequence[str] = (), condition: str = ""
) -> Iterator[str]:
    """Yield each event as JSON, from the first node that is available. Always ends with a HoldfastError."""
    parameters = {"json": "true", "namespaces": ",".join(namespaces), "filter": condition}
    query = urlencode({name: value for name, value in parameters.items() if value})
    path = f"/v1/sys/events/subscribe/{quote(event_type, safe='/*')}?{query}"
    for target in config.targets:
        with ExitStack() as stack:
            try:
                connection, response = _upgrade(config, target, path, stack)
            except (Unavailable, Overloaded):
                if target == config.targets[-1]:
                    raise
                continue
            yield from _receive(connection, response)


def _upgrade(
    config: ClientConfig, target: str, path: str, stack: ExitStack
) -> tuple[socket.socket, http.client.HTTPResponse]:
    headers = {
        "Connection": "Upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": base64.b64encode(secrets.token_bytes(16)).decode(),
        "User-Agent": USER_AGENT,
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
        response = stack.enter_context(exchange.getresponse())
        if response.status != HTTPStatus.SWITCHING_PROTOCOLS:
            raise _parse_rejection(response)
    except (OSError, http.client.HTTPException) as error:
        reason = error if isinstance(error, OSError) else "the response is not HTTP"
        raise Unavailable(f"cannot subscribe at {target}: {reason}. Check the address and the CA certificate") from None
    return connection, response


def _parse_rejection(response: http.client.HTTPResponse) -> HoldfastError:
    try:
        reason = dict(parse_qsl(response.getheader("X-Holdfast-Error", "")))["reason"]
        return from_wire(reason, "; ".join(json.loads(response.read(_ERROR_BYTES_MAX))["errors"]))
    except (KeyError, TypeError, ValueError):
        return Unavailable(
            f"the subscription got HTTP status {response.status}: check that the address is that of a node, or of a"
            " load balancer that passes WebSockets on"
        )


def _receive(connection: socket.socket, response: http.client.HTTPResponse) -> Iterator[str]:
    try:
        connection.settimeout(_SILENCE_S)
        for message in read_messages(response.fp, connection.sendall):
            yield message.decode(errors="replace").rstrip("\n")
    except Closed as closed:
        kind = PermissionDenied if closed.code == _POLICY_VIOLATION else Unavailable
        raise kind(f"the node closed the event stream: {closed.reason or 'subscribe again'}") from None
    except OSError as error:
        raise Unavailable(f"the event stream broke: {error}. Subscribe again, and then read the secrets") from None
