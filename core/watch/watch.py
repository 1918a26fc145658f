"""The state of one watch: its authorization and its queue of messages. No I/O."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence

from holdfast.core.fairness.budget import current_account
from holdfast.core.fairness.queue import NODE, Tenant
from holdfast.core.request import Operation, Request
from holdfast.core.watch.inputs import Inputs
from holdfast.core.watch.messages import Heartbeat, Message, Resynchronize
from holdfast.core.watch.requests import WatchRequests
from holdfast.core.watch.subject import Access
from holdfast.proto.errors import HoldfastError, Overloaded

WAITING_MAX = 1024
"""The queue length for a slow client. On overflow, the queue is replaced by `Resynchronize`."""

BATCH_MAX = 256
"""The number of messages that are sent together. A round trip to a worker for each would be slower than the writes."""

# Estimates for the byte budget.
_WATCH_BYTES = 16 * 1024
_PATH_BYTES = 1024
_FOLDER_BYTES = 6 * 1024
_PATH_COPIES = 4
_SEGMENT_BYTES = 20
"""What encryption adds to each segment of a path."""
_NODE_BYTES = 400
"""A segment of a pattern in the index of subscribers."""
_SOCKET_BYTES = 24 * 1024
_MESSAGE_BYTES = 1536
_MESSAGES_PER_CHARGE = 16

_BACKLOG = "backlog"
_BATCH = "batch"


class Watch:
    """An async iterator of watch messages. It raises the error that ends the watch.

    requests: the original requests, for re-authorization.
    began_s: the time of the request, on the node's monotonic clock.
    heartbeat_s: the heartbeat interval that the client requested.
    is_subscription: the one request is for the event stream.
    screen: returns what the client may learn from a message: the message, another one, or None. It is called at
        delivery, so a queued message is subject to the current authorization.
    """

    def __init__(
        self,
        requests: Sequence[Request],
        *,
        began_s: float,
        heartbeat_s: float,
        waiting_max: int = WAITING_MAX,
        is_subscription: bool = False,
        screen: Callable[[Watch, Message], Awaitable[Message | None]] | None = None,
    ) -> None:
        self.requests = WatchRequests(requests)
        self.is_subscription = is_subscription
        self.began_s = began_s
        self.heartbeat_s = heartbeat_s
        self.next_heartbeat_s = began_s
        self.accesses: Sequence[Access] = ()
        self.inputs: Sequence[Inputs] = ()
        """The distinct inputs of `accesses`."""
        self.may_have_lost_access = False
        """Whether the authorization has changed since the client last resynchronized."""
        self._screen = screen
        self._waiting_max = waiting_max
        self._waiting: deque[Message] = deque()
        self._account = current_account()
        self._counted_messages = _MESSAGES_PER_CHARGE
        self._held = True
        self._error: HoldfastError | None = None
        self._wake = asyncio.Event()

    @property
    def ended(self) -> bool:
        """Whether the watch has ended."""
        return self._error is not None

    async def reserve_memory(self) -> Tenant:
        """Count the watch in the byte budget until its call ends, and return its tenant. Raises Overloaded."""
        if self._account is None:
            return NODE
        self._account.request = self.requests[0]
        tenant = await self._account.find_tenant()
        self._account.hold_now("watch", _WATCH_BYTES + sum(map(_estimate_bytes, self.requests)))
        return tenant

    def reserve_patterns(self, patterns: Iterable[str]) -> None:
        """Count a subscription's entries in the index of subscribers, and its socket. Raises Overloaded."""
        if self._account is not None:
            size = sum(_PATH_COPIES * len(pattern) + _NODE_BYTES * (pattern.count("/") + 1) for pattern in patterns)
            self._account.hold_now("subscription", _SOCKET_BYTES + size)

    def _extend_queue(self) -> bool:
        """Return whether another message may wait."""
        if len(self._waiting) >= self._waiting_max:
            return False
        if self._account is not None and len(self._waiting) >= self._counted_messages:
            if not self._reserve(_BACKLOG, _MESSAGES_PER_CHARGE * _MESSAGE_BYTES):
                return False
            self._counted_messages += _MESSAGES_PER_CHARGE
        return True

    def _reserve(self, purpose: str, size: int) -> bool:
        """Count bytes in the budget, or return False if it has no room."""
        if self._account is not None:
            try:
                self._account.hold_now(purpose, size)
            except Overloaded:
                return False
        return True

    def _clear_queue(self) -> None:
        self._waiting.clear()
        if self._account is not None and self._counted_messages > _MESSAGES_PER_CHARGE:
            self._account.release(_BACKLOG)
            self._counted_messages = _MESSAGES_PER_CHARGE

    def set_accesses(self, accesses: Sequence[Access]) -> None:
        """Replace the authorization of each request. Equal inputs are one object (`Access.share_with`)."""
        self.accesses = accesses
        self.inputs = list({id(access.inputs): access.inputs for access in accesses}.values())

    def indexes_of(self, path: str) -> list[int]:
        """Return the indexes of the requests that watch an object by its own path."""
        return [index for index, access in enumerate(self.accesses) if access.path == path and not access.folder]

    def put(self, message: Message) -> None:
        """Queue a message without blocking."""
        if self._error is not None:
            return
        if isinstance(message, Heartbeat) and self._waiting and isinstance(self._waiting[-1], Heartbeat):
            self._waiting.pop()
        if not self._extend_queue():
            self._clear_queue()
            message = Resynchronize(message.revision)
        self._waiting.append(message)
        self._wake.set()

    def hold(self) -> None:
        """Pause delivery until the watch is re-authorized."""
        self._held = True

    def release(self) -> None:
        """Resume the delivery of messages after the watch was re-authorized."""
        self._held = False
        if self._waiting:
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
        while (message := await self._take()) is None:
            pass
        return message

    async def next_batch(self) -> list[Message]:
        """Wait for a message, and return it with those behind it. They count in the budget until the next call."""
        if self._account is not None:
            self._account.release(_BATCH)
        batch = [await anext(self)]
        for _ in range(BATCH_MAX - 1):
            if self._held or not self._waiting or not self._reserve(_BATCH, _MESSAGE_BYTES):
                break
            if (message := await self._take()) is not None:
                batch.append(message)
        return batch

    async def _take(self) -> Message | None:
        """Wait for a message, and return what the client may learn from it."""
        queued = await self._peek()
        accesses = self.accesses
        message = queued if self._screen is None else await self._screen(self, queued)
        if self._held or accesses is not self.accesses or not self._waiting or self._waiting[0] is not queued:
            return None  # the watch was paused, ended or overrun meanwhile
        self._waiting.popleft()
        if not self._waiting:
            self._clear_queue()
        if isinstance(message, Resynchronize):
            self.may_have_lost_access = False
        return message

    async def _peek(self) -> Message:
        """Wait until a message can be delivered, and return it without removing it."""
        while self._error is None and (self._held or not self._waiting):
            self._wake.clear()
            await self._wake.wait()
        if self._error is not None:
            raise self._error
        return self._waiting[0]


def _estimate_bytes(request: Request) -> int:
    fixed = _FOLDER_BYTES if request.operation is Operation.LIST else _PATH_BYTES
    return fixed + _PATH_COPIES * len(request.path.encode()) + _SEGMENT_BYTES * request.path.count("/")
