"""Vault's `sys/events/subscribe`: sends the events of a subscription over a WebSocket, as CloudEvents in JSON."""

import asyncio
import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

import msgspec
from websockets.frames import CloseCode

from holdfast.core.mounts.resolved_route import Routes
from holdfast.core.request import Operation
from holdfast.core.watch import Changed, Heartbeat, Message, Resynchronize, Watch, Watches
from holdfast.core.watch.events import Event
from holdfast.core.watch.subscription import EVENT_STREAM
from holdfast.gateways.common.call import Call, request_of
from holdfast.gateways.common.interceptor import Entry
from holdfast.gateways.vault.requests import VaultRequest
from holdfast.gateways.vault.websocket import WebSocket
from holdfast.proto.errors import Cancelled, HoldfastError, PermissionDenied, Unauthenticated, Unavailable

SUBSCRIBE = Routes("sys: events/subscribe/{path...}")

SUBSCRIBE_ENTRY = Entry(name="Vault/subscribe", counted=False, stream_s=math.inf)
"""`Watches` has the limit."""

PING_S = 25.0
"""Below the idle timeouts of common load balancers."""

_MISSED = "events may have been missed: subscribe again, and then read the secrets again"


@dataclass(frozen=True, eq=False, repr=False)
class EventStreams:
    """Serves the subscriptions of a node."""

    watches: Watches
    node_id: str

    async def serve(self, parsed: VaultRequest, socket: WebSocket, call: Call) -> None:
        """Send events. Return when the client leaves. Raises the error that rejects or ends the subscription."""
        request = request_of(call, Operation.READ, parsed.path, parsed.data, needs=EVENT_STREAM, vault_api=True)
        async with self.watches.subscribe(request, heartbeat_s=PING_S) as watch:
            await socket.accept()
            responder = asyncio.create_task(socket.respond_until_closed())
            responder.add_done_callback(partial(_end_after_client, watch))
            try:
                while True:
                    self._queue(await watch.next_batch(), socket)
                    await socket.flush()
            except Cancelled, OSError:
                return
            finally:
                responder.cancel()

    def _queue(self, messages: Sequence[Message], socket: WebSocket) -> None:
        for message in messages:
            if isinstance(message, Changed):
                socket.queue_text(encode_event(message.what, self.node_id))
            elif isinstance(message, Heartbeat):
                socket.queue_ping()
            elif isinstance(message, Resynchronize):
                raise Unavailable(_MISSED)


def _end_after_client(watch: Watch, responder: asyncio.Task[None]) -> None:
    error = None if responder.cancelled() else responder.exception()
    watch.end(error if isinstance(error, HoldfastError) else Cancelled("the client has closed the stream"))


async def close_with(socket: WebSocket, error: HoldfastError) -> None:
    """Close an accepted socket, with the error as the reason."""
    if isinstance(error, Unauthenticated):  # this phrase makes `vault proxy` log in again
        await socket.close(CloseCode.POLICY_VIOLATION, f"invalid token: {error.message}")
    elif isinstance(error, PermissionDenied):
        await socket.close(CloseCode.POLICY_VIOLATION, error.message)
    else:
        await socket.close(CloseCode.TRY_AGAIN_LATER, error.message)


def encode_event(event: Event, node_id: str) -> bytes:
    """Return an event's message. It ends with a line feed, because `vault events subscribe` adds none."""
    metadata = {**event.details, "modified": "true", "operation": event.operation, "path": event.path}
    if event.data_path:
        metadata["data_path"] = event.data_path
    plugin = {
        "mount_class": "secret",
        "mount_accessor": event.mount_accessor,
        "mount_path": event.mount_path,
        "plugin": event.engine,
    }
    if event.mount_version:
        plugin["version"] = event.mount_version
    data = {"event": {"id": event.id, "metadata": metadata}, "event_type": event.type, "plugin_info": plugin}
    message = {
        "id": event.id,
        "source": f"vault://{node_id}",
        "specversion": "1.0",
        "type": "*",
        "data": {**data, "namespace": event.namespace} if event.namespace else data,
        "datacontentype": "application/cloudevents",  # Vault's spelling
        "time": event.time,
    }
    return msgspec.json.encode(message) + b"\n"
