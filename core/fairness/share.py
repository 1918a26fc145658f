"""A semaphore that is fair among tenants."""

import asyncio
from typing import NoReturn

from holdfast.core.fairness.limit import Limit
from holdfast.core.fairness.queue import FairQueue, Tenant
from holdfast.proto.errors import Overloaded

RETRY_AFTER_MS = 1000

MARGIN_SHARE = 0.25
MARGIN_S_MIN = 0.05
MARGIN_S_MAX = 3.0
"""A wait ends this much before its deadline, so that even a busy node's 429 arrives before the client's timeout."""


def end_of_wait(until: float) -> float:
    """Return when to reject a caller that begins to wait now. until: its deadline, on the event loop's clock."""
    remaining_s = until - asyncio.get_running_loop().time()
    return until - min(max(MARGIN_S_MIN, remaining_s * MARGIN_SHARE), MARGIN_S_MAX)


class FairShare(Limit):
    """Shares `capacity` slots. When more than `waiting_max` callers wait, one of the heaviest tenant is rejected."""

    def __init__(self, name: str, *, capacity: int, waiting_max: int) -> None:
        queue = self._queue = FairQueue[asyncio.Future[bool]](capacity)
        super().__init__(name, capacity, lambda: queue.in_use, queue.__len__, queue.consumers)
        self._waiting_max = waiting_max
        self._tenants: dict[asyncio.Future[bool], Tenant] = {}

    def try_acquire(self, tenant: Tenant) -> bool:
        """Take a slot, unless the tenant would have to wait."""
        return self._queue.take(tenant)

    async def acquire(self, tenant: Tenant, until: float | None = None, *, continues: bool = False) -> None:
        """Wait for a slot, or raise Overloaded.

        until: the deadline, on the event loop's clock. continues: see `FairQueue.push`.
        """
        if not (self._queue.take(tenant) or await self._wait(tenant, until, continues=continues)):
            self.reject()

    def reject(self) -> NoReturn:
        """Count a rejection and raise its error."""
        self.note_reached()
        raise Overloaded(
            f"this node is overloaded, and this client, mount or namespace has used its share of the `{self.name}`"
            " limit: back off and retry",
            retry_after_ms=RETRY_AFTER_MS,
        )

    def release(self, tenant: Tenant) -> None:
        """Return a slot, and wake the callers that now have room."""
        self._queue.release(tenant)
        while self._tenants and (waiter := self._queue.pop()) is not None:
            if waiter.cancelled():
                self._queue.release(self._tenants[waiter])
            else:
                waiter.set_result(True)

    async def _wait(self, tenant: Tenant, until: float | None, *, continues: bool) -> bool:
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[bool] = loop.create_future()
        self._queue.push(tenant, waiter, continues=continues)
        if len(self._queue) > self._waiting_max and not (evicted := self._queue.evict()).done():
            evicted.set_result(False)
        if waiter.done():
            return False
        self._tenants[waiter] = tenant
        timer = None if until is None else loop.call_at(end_of_wait(until), self._abandon, waiter)
        try:
            return await waiter
        except asyncio.CancelledError:
            self._abandon(waiter)
            if not waiter.cancelled() and waiter.result():
                self.release(tenant)  # the slot was granted just before the cancellation
            raise
        finally:
            del self._tenants[waiter]
            if timer is not None:
                timer.cancel()

    def _abandon(self, waiter: asyncio.Future[bool]) -> None:
        if waiter in self._queue:
            self._queue.abandon(waiter)
        if not waiter.done():
            waiter.set_result(False)
