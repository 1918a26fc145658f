"""Relays whole HTTP calls from a worker to the gateways of the main process: operator calls, snapshots and watches.

The worker only terminates the connection. It reads the request body when the main process asks for more, and
acknowledges each part of a streamed response, so neither process buffers for a slow client.
"""

import asyncio
import itertools
from collections.abc import Mapping
from typing import Any

from holdfast.gateways.asgi import App, Event, Receive, Scope, Send
from holdfast.proto.errors import Unavailable
from holdfast.server.workers.link import Link

_ENDLESS = "/grpc.health.v1.Health/Watch"
"""The only stream that the main process does not end when the node is sealed."""


class Relay:
    """An ASGI application that has the main process serve each call."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._numbers = itertools.count()
        self._calls: dict[int, tuple[Receive, Send]] = {}
        self._finishing: set[asyncio.Future[None]] = set()
        link.handlers |= {"receive": self._receive, "send": self._send}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one call."""
        number, finished = next(self._numbers), asyncio.get_running_loop().create_future()
        self._calls[number] = receive, send
        if scope["path"] != _ENDLESS:
            self._finishing.add(finished)
        try:
            for event in await self._link.call("relay", number, _plain(scope)):
                await send(_restore(event))
        finally:
            del self._calls[number]
            self._finishing.discard(finished)
            finished.set_result(None)

    async def drain(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` for the calls in progress."""
        if self._finishing:
            await asyncio.wait(self._finishing, timeout=timeout_s)

    async def _receive(self, number: int) -> Any:
        if (call := self._calls.get(number)) is None:
            return {"type": "http.disconnect"}
        try:
            return _plain(await call[0]())
        except OSError:
            raise Unavailable("the client has disconnected") from None

    async def _send(self, number: int, events: list[dict[str, Any]]) -> bool:
        """Send events to the client. Return False if the client has disconnected."""
        if (call := self._calls.get(number)) is None:
            return False
        try:
            for event in events:
                await call[1](_restore(event))
        except OSError:
            return False
        return True


def serve_relayed(link: Link, app: App) -> None:
    """Register the handler for the calls that a worker relays. app: the gateways of the main process."""

    async def relay(number: int, scope: dict[str, Any]) -> list[Event]:
        """Serve a call, and return the last events of its response. Most responses need no other message."""
        unsent: list[Event] = []

        async def receive() -> Event:
            event: Event = await link.call("receive", number)
            return event

        async def send(event: Event) -> None:
            unsent.append(event)
            if event.get("more_body"):
                events = unsent.copy()
                unsent.clear()
                if not await link.call("send", number, events):
                    raise ConnectionResetError

        try:
            await app(_restore(scope), receive, send)
        except ConnectionResetError:
            raise Unavailable("the client has disconnected") from None
        return unsent

    link.handlers["relay"] = relay


def _plain(value: Any) -> Any:
    """Return a scope or an event as the types that msgpack encodes. The server's own types only resemble them."""
    if value is None or isinstance(value, str | bytes | int | float):
        return value
    if isinstance(value, Mapping):
        return {name: _plain(member) for name, member in value.items()}
    return [_plain(member) for member in value]


def _restore(message: dict[str, Any]) -> dict[str, Any]:
    """Turn the pairs in a decoded scope or event from lists back into tuples."""
    if "headers" in message:
        message["headers"] = [*map(tuple, message["headers"])]
    for name in ("client", "server"):
        if message.get(name) is not None:
            message[name] = tuple(message[name])
    return message
