"""The state of one watch: its authorization and its queue of messages. No I/O."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence

from holdfast.core.request import Request
from holdfast.core.watch.messages import Heartbeat, Message, Resynchronize
from holdfast.core.watch.subject import Access
from holdfast.proto.errors import HoldfastError

WAITING_MAX = 1024
"""The queue length for a slow client. On overflow, the queue is replaced by `Resynchronize`."""


class Watch:
    """An async iterator of watch messages. It raises the error that ends the watch.

    requests: the original requests, for re-authorization.
    began_s: the time of the request, on the node's monotonic clock.
    heartbeat_s: the heartbeat interval that the client requested.
    """

    def __init__(
        self, requests: Sequence[Request], *, began_s: float, heartbeat_s: float, waiting_max: int = WAITING_MAX
    ) -> None:
        self.requests = requests
        self.began_s = began_s
        self.heartbeat_s = heartbeat_s
        self.next_heartbeat_s = began_s
        self.accesses: Sequence[Access] = ()
        self.review_at = float("inf")
        """The Unix time of the next unconditional re-authorization."""
        self._waiting_max = waiting_max
        self._waiting: deque[Message] = deque()
        self._held = True
        self._error: HoldfastError | None = None
        self._wake = asyncio.Event()

    @property
    def ended(self) -> bool:
        """Whether the watch has ended."""
        return self._error is not None

    def put(self, message: Message) -> None:
        """Queue a message without blocking."""
        if self._error is not None:
            return
        if isinstance(message, Heartbeat) and self._waiting and isinstance(self._waiting[-1], Heartbeat):
            self._waiting.pop()
        if len(self._waiting) >= self._waiting_max:
            self._waiting.clear()
            message = Resynchronize(message.revision)
        self._waiting.append(message)
        self._wake.set()

    def hold(self) -> None:
        """Pause delivery until the watch is re-authorized."""
        self._held = True

    def release(self) -> None:
        """Resume delivery."""
        self._held = False
        self._wake.set()

    def end(self, error: HoldfastError) -> None:
        """End the watch with an error, discarding queued messages."""
        if self._error is None:
            self._error = error
            self._waiting.clear()
            self._wake.set()

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> Message:
        while self._error is None and (self._held or not self._waiting):
            self._wake.clear()
            await self._wake.wait()
        if self._error is not None:
            raise self._error
        return self._waiting.popleft()
