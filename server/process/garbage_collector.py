"""Schedules Python's cycle collector so that its pauses do not grow with the caches.

Python starts a collection when allocations exceed deallocations. A full cache frees one object for each that it
allocates, so the young generation grows to the size of the cache, and its eventual collection can outlast an election
timeout. A timer keeps that generation small instead. The oldest generation holds the caches, whose objects are freed by
reference counting, so it is collected only when the heap has grown by more than the caches can explain. That
collection cannot be split and outlasts an election timeout, so a leader transfers its leadership first.
"""

import asyncio
import gc
import sys
import time
from collections.abc import Awaitable, Callable

import structlog

from holdfast.cluster.beat import BEAT_S, until_beat_s

YOUNG_INTERVAL_S = 0.2
"""The time between collections of the young generations. An idle process collects with its other periodic work."""

_IDLE_CPU_S = 0.02
"""The event loop is idle if it has used less CPU time than this between two collections."""

HEAP_CHECK_INTERVALS = 50
"""The number of young-generation collections between two checks of the heap's size."""

_YOUNG_OBJECTS_MAX = 20_000
"""The growth of the young generation that starts a collection between two timer ticks."""

_BLOCK_BYTES = 48
"""A low estimate of the average size of a cached object."""

_NEVER = 2**31 - 1

_IS_INCREMENTAL = sys.version_info < (3, 14, 5)
"""Before Python 3.14.5, only `gc.collect(0)` leaves the old objects alone. Any other collection can scan them all."""

log = structlog.stdlib.get_logger(__name__)


class GarbageCollector:
    """Decides when to collect. cache_bytes: the memory budget of the caches.

    before_pause: awaited before the whole heap is collected.
    """

    def __init__(self, cache_bytes: int, before_pause: Callable[[], Awaitable[None]] | None = None) -> None:
        self._before_pause = before_pause
        self._full_collection: asyncio.Task[None] | None = None
        self._cache_blocks = cache_bytes // _BLOCK_BYTES
        self._blocks_max = self._next_limit()
        self._steps = 0
        self._cpu_s = 0.0

    def start(self) -> None:
        """Replace Python's schedule for the rest of the process. Call this in the event loop, after startup."""
        gc.set_threshold(0 if _IS_INCREMENTAL else _YOUNG_OBJECTS_MAX, 0, _NEVER)
        self._tick()

    def step(self) -> None:
        """Collect the young generations, and begin a full collection if the heap has outgrown its limit."""
        gc.collect(0 if _IS_INCREMENTAL else 1)
        self._steps += 1
        if self._steps % HEAP_CHECK_INTERVALS or self._full_collection is not None:
            return
        if sys.getallocatedblocks() > self._blocks_max:
            self._full_collection = asyncio.create_task(self._collect_all())

    async def _collect_all(self) -> None:
        try:
            if self._before_pause is not None:
                await self._before_pause()
            began_s, unreachable = time.thread_time(), gc.collect()
            log.info("full_garbage_collection", cpu_ms=round((time.thread_time() - began_s) * 1000), freed=unreachable)
            self._blocks_max = self._next_limit()
        finally:
            self._full_collection = None

    def _tick(self) -> None:
        before_s = self._cpu_s
        self._cpu_s = time.thread_time()
        is_idle = self._cpu_s - before_s < _IDLE_CPU_S
        asyncio.get_running_loop().call_later(until_beat_s(BEAT_S) if is_idle else YOUNG_INTERVAL_S, self._tick)
        self.step()

    def _next_limit(self) -> int:
        return 2 * sys.getallocatedblocks() + self._cache_blocks
