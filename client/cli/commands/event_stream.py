"""Receives the events of `sys/events/subscribe`. The stream has no replay, so it is never reopened silently."""

from __future__ import annotations

import base64
import http.client
import secrets
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from urllib.parse import quote, urlencode

from holdfast.client.cli.commands.http_stream import open_stream
from holdfast.client.config import ClientConfig
from holdfast.client.transport.websocket import Closed, read_messages
from holdfast.proto.errors import PermissionDenied, Unavailable

_SILENCE_S = 80.0
"""A node sends a ping every 25 seconds."""

_POLICY_VIOLATION = 1008


def receive_events(
    config: ClientConfig, event_type: str, *, namespaces: Sequence[str] = (), condition: str = ""
) -> Iterator[str]:
    """Yield each event as JSON, from the first node that is available. Always ends with a HoldfastError."""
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
        stream = open_stream(config, path, stack, upgrade)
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
