"""Keyed locks, so that writes to one object queue instead of conflicting.

The locks are FIFO and bounded. They are advisory: transaction preconditions provide the isolation.
"""

import asyncio
from collections import deque
from contextlib import AbstractAsyncContextManager, suppress
from typing import NoReturn

from holdfast.core.fairness.limit import Limit
from holdfast.core.fairness.share import RETRY_AFTER_MS, end_of_wait
from holdfast.proto.errors import Overloaded

LONG_QUEUE = 8
"""Behind this many waiters, a missed deadline is reported as overload. Behind fewer, the holder is the likely cause."""

_OBJECT_IS_BUSY = "too many requests are waiting for this object: spread the writes over more objects or back off"


class KeyedLocks:
    """A set of named locks. waiters_max: the limit of waiters per name. total_max: of all holders and waiters."""

    def __init__(self, *, waiters_max: int, total_max: int, limit_name: str = "write_locks") -> None:
        self._waiters_max = waiters_max
        self._total_max = total_max
        self._total = 0
        self._held: dict[str, deque[asyncio.Future[None]]] = {}
        """The queue of waiters for each held name."""
        self.limit = Limit(limit_name, total_max, self.__len__, lambda: self._total - len(self._held))

    def hold(self, name: str, until: float | None = None) -> AbstractAsyncContextManager[None]:
        """Return a context manager that holds the lock. Waits and raises like `acquire`."""
        return _Hold(self, name, until)

    async def acquire(self, name: str, until: float | None = None) -> None:
        """Acquire the lock, or raise Overloaded if the queue is full or too slow. The caller must call `release`.

        until: the deadline, on the event loop's clock.
        """
        waiting = self._held.get(name)
        if waiting is not None and len(waiting) >= self._waiters_max:
            self._reject(_OBJECT_IS_BUSY)
        if self._total >= self._total_max:
            self._reject("too many writes are in progress on this node: back off and retry")
        self._total += 1
        if waiting is None:
            self._held[name] = deque()
            return
        with suppress(TimeoutError):
            async with asyncio.timeout_at(None if until is None or len(waiting) < LONG_QUEUE else end_of_wait(until)):
                await self._wait(name, waiting)
                return
        self._reject(_OBJECT_IS_BUSY)

    async def _wait(self, name: str, waiting: deque[asyncio.Future[None]]) -> None:
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        waiting.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            if waiter.cancelled():
                self._total -= 1
                with suppress(ValueError):
                    waiting.remove(waiter)
            else:  # the lock was granted in the same event loop iteration
                self.release(name)
            raise

    def _reject(self, message: str) -> NoReturn:
        self.limit.note_reached()
        raise Overloaded(message, retry_after_ms=RETRY_AFTER_MS)

    def release(self, name: str) -> None:
        """Pass the lock to the first waiter."""
        self._total -= 1
        waiting = self._held[name]
        while waiting:
            waiter = waiting.popleft()
            if not waiter.done():
                waiter.set_result(None)
                return
        del self._held[name]

    def __contains__(self, name: str) -> bool:
        """Return whether the name is held."""
        return name in self._held

    def __len__(self) -> int:
        """Return the number of names that are held."""
        return len(self._held)


class _Hold(AbstractAsyncContextManager[None]):
    """A context manager that holds a named lock. An async generator would be several times slower."""

    __slots__ = ("_locks", "_name", "_until")

    def __init__(self, locks: KeyedLocks, name: str, until: float | None) -> None:
        self._locks = locks
        self._name = name
        self._until = until

    async def __aenter__(self) -> None:
        await self._locks.acquire(self._name, self._until)

    async def __aexit__(self, *_error: object) -> None:
        self._locks.release(self._name)
