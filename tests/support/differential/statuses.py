"""Compares only the statuses of generated requests, whose outcome no case states in advance."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from support.differential.comparison import Response, message_of
from support.differential.session import Server

Body = Mapping[str, Any] | None


def send_to_both(
    servers: Sequence[Server], method: str, path: str, body: Body | Callable[[Server], Body]
) -> tuple[Response, Response]:
    """Return Holdfast's and Vault's response. body: may be a function of the server."""
    ours, vault = (server.send(method, path, body(server) if callable(body) else body) for server in servers[:2])
    return ours, vault


def describe(response: Response) -> str:
    """Return the status and the beginning of the error message."""
    return f"{response.status} {message_of(response)!r:.100}"
