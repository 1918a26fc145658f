"""Receives the streams that only a node's HTTP API has: events, and the lines of its log."""

import base64
import http.client
import json
import secrets
import socket
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import parse_qsl, quote, urlencode

from holdfast.client.config import ClientConfig
from holdfast.client.transport.dialer import Dialer
from holdfast.client.transport.http_tls import tls_context
from holdfast.client.transport.websocket import Closed, read_messages
from holdfast.common.http import USER_AGENT
from holdfast.proto.errors import HoldfastError, Overloaded, PermissionDenied, Unavailable, from_wire

_ERROR_BYTES_MAX = 65536

_SILENCE_S = 80.0
"""A node sends a ping every 25 seconds."""

_POLICY_VIOLATION = 1008

_REOPEN_AFTER_S = 0.5


class _HttpStream(NamedTuple):
    """A response whose body has not been read."""

    target: str
    connection: socket.socket
    response: http.client.HTTPResponse


def receive_events(
    config: ClientConfig, event_type: str, *, namespaces: Sequence[str] = (), condition: str = ""
) -> Iterator[str]:
    """Yield each event as JSON, from the first node that is available. Always ends with a HoldfastError.

    The stream has no replay, so it is never reopened silently.
    """
    parameters = {"json": "true", "namespaces": ",".join(namespaces), "filter": condition}
    query = urlencode({name: value for name, value in parameters.items() if value})
    path = f"/v1/sys/events/subscribe/{quote(event_type, safe='/*')}?{query}"
    upgrade = {
        "Connection": "Upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": base64.b64encode(secrets.token_bytes(16)).decode(),
    }
    with ExitStack() as stack:
        stream = _open_stream(config, path, stack, upgrade)
        yield from _receive(stream.connection, stream.response)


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


def follow_log(config: ClientConfig, level: str, log_format: str, warn: Callable[[str], None]) -> Iterator[str]:
    """Yield the log lines of the first node that is available. Always ends with a HoldfastError.

    A stream ends without a reason. A new request to the same node either continues it or returns the reason.
    """
    path = f"/v1/sys/monitor?{urlencode({'log_level': level, 'log_format': log_format})}"
    with ExitStack() as stack:
        stream = _open_stream(config, path, stack)
        while True:
            yield from _read_lines(stream)
            stack.close()
            time.sleep(_REOPEN_AFTER_S)
            stream = _open_stream_at(config, stream.target, path, stack)
            warn("the log stream was interrupted, so lines may be missing.")


def _read_lines(stream: _HttpStream) -> Iterator[str]:
    with suppress(OSError, http.client.HTTPException):
        stream.connection.settimeout(None)  # a log can be silent for days
        stream.connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        while (line := stream.response.readline()).endswith(b"\n"):
            yield line[:-1].decode(errors="replace")


def _open_stream(
    config: ClientConfig, path: str, stack: ExitStack, upgrade: Mapping[str, str] | None = None
) -> _HttpStream:
    """Send a GET request to the first node that is available. Raises HoldfastError.

    upgrade: the headers that ask for a WebSocket.
    """
    for target in config.targets[:-1]:
        try:
            return _open_stream_at(config, target, path, stack, upgrade)
        except Unavailable, Overloaded:
            continue
    return _open_stream_at(config, config.targets[-1], path, stack, upgrade)


def _open_stream_at(
    config: ClientConfig, target: str, path: str, stack: ExitStack, upgrade: Mapping[str, str] | None = None
) -> _HttpStream:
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
    return _HttpStream(target, connection, response)


def _parse_rejection(response: http.client.HTTPResponse, requirement: str) -> HoldfastError:
    try:
        reason = dict(parse_qsl(response.getheader("X-Holdfast-Error", "")))["reason"]
        return from_wire(reason, "; ".join(json.loads(response.read(_ERROR_BYTES_MAX))["errors"]))
    except KeyError, TypeError, ValueError:
        return Unavailable(
            f"the subscription got HTTP status {response.status}: check that the address is that of a node, or of a"
            f" load balancer that {requirement}"
        )
