"""Locks by name: requests that change one object wait for each other instead of conflicting.

Fair (first come, first served) and bounded. Advice only: what keeps writes apart is their preconditions.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import AbstractAsyncContextManager, suppress

from holdfast.proto.errors import Overloaded


class KeyedLocks:
    """waiters_max: how many may wait for one name. total_max: how many may hold and wait, over all names."""

    def __init__(self, *, waiters_max: int, total_max: int) -> None:
        self._waiters_max = waiters_max
        self._total_max = total_max
        self._total = 0
        self._held: dict[str, deque[asyncio.Future[None]]] = {}
        """Who waits for each name that is held, in order."""

    def hold(self, name: str) -> AbstractAsyncContextManager[None]:
        """Wait for the lock and hold it. Raises Overloaded at once when too many wait already."""
        return _Hold(self, name)

    async def acquire(self, name: str) -> None:
        """See `hold`. Whoever gets the lock calls `release`."""
        waiting = self._held.get(name)
        if waiting is not None and len(waiting) >= self._waiters_max:
            raise Overloaded("too many requests wait for this object: spread the writes or back off")
        if self._total >= self._total_max:
            raise Overloaded("too many writes are under way on this node: back off")
        self._total += 1
        if waiting is None:
            self._held[name] = deque()
            return
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        waiting.append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if turn.cancelled():
                self._total -= 1
                with suppress(ValueError):
                    waiting.remove(turn)
            else:  # the lock was handed over in the same turn of the event loop
                self.release(name)
            raise

    def release(self, name: str) -> None:
        """Hand the lock to who waits longest."""
        self._total -= 1
        waiting = self._held[name]
        while waiting:
            turn = waiting.popleft()
            if not turn.done():
                turn.set_result(None)
                return
        del self._held[name]

    def __len__(self) -> int:
        """How many names are held or waited for."""
        return len(self._held)


class _Hold(AbstractAsyncContextManager[None]):
    """A class, because an async generator would cost each write several times as much."""

    __slots__ = ("_locks", "_name")

    def __init__(self, locks: KeyedLocks, name: str) -> None:
        self._locks = locks
        self._name = name

    async def __aenter__(self) -> None:
        await self._locks.acquire(self._name)

    async def __aexit__(self, *_error: object) -> None:
        self._locks.release(self._name)
