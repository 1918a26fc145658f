"""The interface for calls between nodes, such as forwarded requests and key handovers. Payloads are opaque bytes."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from holdfast.proto.errors import Fatal

Handler = Callable[[str, bytes], Awaitable[bytes]]
"""Serves a call: (the caller's node id, from its certificate; payload) -> reply. A raised HoldfastError reaches the
caller as the same class."""


class PeerCalls(Protocol):
    """Request and response between members over mutually authenticated TLS."""

    def serve(self, name: str, handler: Handler) -> None:
        """Register the handler of calls named `name`."""
        ...

    async def call(self, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        """Call a member and return its response.

        Raises the handler's error, Unavailable if the call was certainly not delivered, or OutcomeUnknown if it may
        have been.
        """
        ...


def serve_member(calls: PeerCalls, name: str, handle: Handler, on_fatal: Callable[[Fatal], None]) -> None:
    """Serve calls named `name`. A Fatal error is sent to the caller and also stops this node."""

    async def serve(caller: str, payload: bytes) -> bytes:
        try:
            return await handle(caller, payload)
        except Fatal as error:
            on_fatal(error)
            raise

    calls.serve(name, serve)
