"""The interface between the protocols and the HTTP server: ASGI 3 with the trailers and TLS extensions.

One addition: `discard_body` in `http.response.start` makes the HTTP/2 server discard the rest of the request body.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

Scope = MutableMapping[str, Any]
Event = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Event]]
Send = Callable[[Event], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]
