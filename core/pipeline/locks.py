"""Keyed locks, so that writes to one object queue instead of conflicting.

The locks are FIFO and bounded. They are advisory: transaction preconditions provide the isolation.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import AbstractAsyncContextManager, suppress

from holdfast.proto.errors import Overloaded


class KeyedLocks:
    """A set of named locks. waiters_max: the limit of waiters per name. total_max: of all holders and waiters."""

    def __init__(self, *, waiters_max: int, total_max: int) -> None:
        self._waiters_max = waiters_max
        self._total_max = total_max
        self._total = 0
        self._held: dict[str, deque[asyncio.Future[None]]] = {}
        """The queue of waiters for each held name."""

    def hold(self, name: str) -> AbstractAsyncContextManager[None]:
        """Return a context manager that holds the lock. Raises Overloaded immediately if the queue is full."""
        return _Hold(self, name)

    async def acquire(self, name: str) -> None:
        """Acquire the lock, or raise Overloaded if the queue is full. The caller must call `release`."""
        waiting = self._held.get(name)
        if waiting is not None and len(waiting) >= self._waiters_max:
            raise Overloaded(
                "too many requests are waiting for this object: spread the writes over more objects or back off"
            )
        if self._total >= self._total_max:
            raise Overloaded("too many writes are in progress on this node: back off and retry")
        self._total += 1
        if waiting is None:
            self._held[name] = deque()
            return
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

    __slots__ = ("_locks", "_name")

    def __init__(self, locks: KeyedLocks, name: str) -> None:
        self._locks = locks
        self._name = name

    async def __aenter__(self) -> None:
        await self._locks.acquire(self._name)

    async def __aexit__(self, *_error: object) -> None:
        self._locks.release(self._name)
