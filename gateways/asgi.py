"""The interface between the protocols and the HTTP server: ASGI 3 with the trailers and TLS extensions.

One addition: `discard_body` in `http.response.start` makes the HTTP/2 server discard the rest of the request body.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

import msgspec

Scope = MutableMapping[str, Any]
Event = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Event]]
Send = Callable[[Event], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]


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
