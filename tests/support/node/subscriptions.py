"""Subscriptions to the events of an in-process node."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any

from support.node.kv import KvNode
from support.node.watches import new_watches

from holdfast.core.watch import Changed, Resynchronize, Watch
from holdfast.core.watch.events import Event
from holdfast.core.watch.subscription import EVENT_STREAM

WAIT_S = 30.0

MARKER = "marker/last"
"""A secret in a mount of its own. Its event shows that all earlier ones have been delivered."""

SUBSCRIBE = 'path "sys/events/subscribe/*" { capabilities = ["read"] }\n'


def grant(pattern: str, types: str = '["*"]', capabilities: str = '"list", "subscribe"', more: str = "") -> str:
    return f'path "{pattern}" {{\ncapabilities = [{capabilities}]\nsubscribe_event_types = {types}\n{more}\n}}\n'


class Interrupted(Exception):
    """The stream reported that events may be missing."""


class EventNode(KvNode):
    """A node with watches. See `event_node`."""

    def __init__(self, watches_max: int = 100, **options: Any) -> None:
        super().__init__(**options)
        self.watches = new_watches(
            self.consensus, self.core, barrier=self.open_barrier, runtime=self.runtime, watches_max=watches_max
        )

    def subscribe(
        self, event_type: str = "kv*", data: dict[str, Any] | None = None, **caller: Any
    ) -> AbstractAsyncContextManager[Watch]:
        path = f"sys/events/subscribe/{event_type}"
        request = self.request("read", path, {"json": True, **(data or {})}, needs=EVENT_STREAM, **caller)
        return self.watches.subscribe(request, heartbeat_s=1e9)

    async def subscriber(self, *rules: str, name: str = "subscriber", **more: Any) -> str:
        """Return a token that may subscribe, receive the marker's events, and do what the rules allow."""
        await self.write(f"sys/policies/acl/{name}", {"policy": SUBSCRIBE + grant(MARKER) + "".join(rules)})
        return await self.token_by("auth/token/create", {"policies": [name], **more})

    async def events(self, watch: Watch) -> list[Event]:
        """Return the events of all writes so far. Raises Interrupted, and the error that ends the watch."""
        await self.write(MARKER, {"a": "b"})
        events: list[Event] = []
        while (event := await next_event(watch)).path != MARKER:
            events.append(event)
        return events

    async def paths(self, watch: Watch) -> list[str]:
        return [event.namespace + event.path for event in await self.events(watch)]


async def next_event(watch: Watch) -> Event:
    async with asyncio.timeout(WAIT_S):
        while not isinstance(message := await anext(watch), Changed):
            if isinstance(message, Resynchronize):
                raise Interrupted
    return message.what


@asynccontextmanager
async def event_node(**options: Any) -> AsyncIterator[EventNode]:
    node = await EventNode(**options).bootstrap()
    await node.write("sys/mounts/marker", {"type": "kv", "options": {"version": "1"}})
    node.watches.start()
    try:
        yield node
    finally:
        await node.watches.stop()
