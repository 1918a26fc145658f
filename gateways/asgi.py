"""The interface between the protocols and the HTTP server: ASGI 3 with the trailers and TLS extensions.

There are two additions:
- `discard_body` in `http.response.start` makes the HTTP/2 server discard the rest of the request body.
- After a response with the status 101, the exchange carries the bytes of another protocol, until the body ends. The
  client's bytes arrive as `data` in UPGRADED_DATA events. Listener rules and a worker's relay thus need no second kind
  of call.
"""

from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

import msgspec

Scope = MutableMapping[str, Any]
Event = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Event]]
Send = Callable[[Event], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]

UPGRADED_DATA = "http.upgraded_data"


def wants_upgrade(scope: Scope) -> bool:
    """Return whether a request asks to switch to the WebSocket protocol, and can."""
    is_possible = scope["method"] == "GET" and scope["http_version"] == "1.1"
    return is_possible and any(name == b"upgrade" and b"websocket" in value.lower() for name, value in scope["headers"])


class Reply(msgspec.Struct):
    """A complete response. Only HTTP/2 delivers trailers."""

    status: int
    headers: list[tuple[bytes, bytes]]
    body: bytes
    trailers: list[tuple[bytes, bytes]] | None = None

    def to_events(self) -> list[Event]:
        """Return the events that an application would send."""
        start = {"status": self.status, "headers": self.headers, "trailers": bool(self.trailers)}
        events: list[Event] = [
            {"type": "http.response.start", **start},
            {"type": "http.response.body", "body": self.body},
        ]
        if self.trailers:
            events.append({"type": "http.response.trailers", "headers": self.trailers})
        return events

    def __repr__(self) -> str:
        return f"<Reply {self.status}>"
