"""Thread pools with bounded queues for expensive handler work, such as password hashing."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

from holdfast.core.plugin.context import run_without_thread
from holdfast.proto.errors import Overloaded

T = TypeVar("T")

RUNNING_MAX = 2
"""The number of concurrent jobs. Each may need a core and tens of megabytes of memory."""

WAITING_MAX = 64
"""The queue length for unauthenticated requests. Further requests are rejected immediately."""

EXTERNAL_CALLS_MAX = 16
"""The number of concurrent calls to external servers. They have their own threads and need no core."""

AUTHENTICATED_WAITING_MAX = 4096
"""The queue length for authenticated requests. They have their own pool, so a login flood does not delay them."""


UNAUTHENTICATED_NICE = 10
"""The nice value of threads that serve unauthenticated requests. Under contention each gets a tenth of the CPU time of
another thread, so a login flood barely slows reads and writes, especially on the leader.
"""


class WorkerPool:
    """A thread pool with a bounded queue.

    It has its own threads, because malloc retains the memory of a password hash for each thread that has computed one.

    running_max, waiting_max: the limits on running and queued jobs.
    name, nice: the name and the nice increment of the threads.
    """

    def __init__(
        self, *, running_max: int = RUNNING_MAX, waiting_max: int = WAITING_MAX, name: str = "compute", nice: int = 0
    ) -> None:
        begin = functools.partial(_lower_priority, nice)
        self._threads = ThreadPoolExecutor(running_max, name, begin)
        self._running_max = running_max
        self._waiting_max = waiting_max
        self._running = 0
        self._waiting: list[asyncio.Future[None]] = []

    async def run(self, function: Callable[..., T], *args: Any) -> T:
        """Run a function in the pool. Raises Overloaded immediately if the queue is full.

        If the caller is cancelled, the job continues and holds its slot until it finishes.
        """
        await self._acquire()
        loop = asyncio.get_running_loop()
        try:
            work = loop.run_in_executor(self._threads, functools.partial(function, *args))
        except BaseException:
            self._release()
            raise
        work.add_done_callback(lambda _work: self._release())
        return await asyncio.shield(work)

    async def _acquire(self) -> None:
        if self._running < self._running_max:
            self._running += 1
            return
        if len(self._waiting) >= self._waiting_max:
            raise Overloaded("this node's worker queue is full: retry shortly")
        waiter = asyncio.get_running_loop().create_future()
        self._waiting.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            if waiter.done() and not waiter.cancelled():
                self._release()  # a slot was granted just before the cancellation
            elif waiter in self._waiting:  # `_release` drops a cancelled turn that it reaches first
                self._waiting.remove(waiter)
            raise

    def _release(self) -> None:
        while self._waiting:
            waiter = self._waiting.pop(0)
            if not waiter.done():
                waiter.set_result(None)
                return
        self._running -= 1

    def __repr__(self) -> str:
        return f"<WorkerPool running={self._running} waiting={len(self._waiting)}>"


def _lower_priority(nice: int) -> None:
    """Lower this thread's priority by `nice`, if permitted. Linux has a priority per thread."""
    if nice:
        thread = threading.get_native_id()
        with contextlib.suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, thread, min(os.getpriority(os.PRIO_PROCESS, thread) + nice, 19))


class Memo:
    """Memoizes one request's expensive calls, so that re-evaluating the request does not repeat them."""

    __slots__ = ("_results", "_workers")

    def __init__(self, workers: WorkerPool) -> None:
        self._workers = workers
        self._results: dict[tuple[Any, ...], Any] = {}

    async def __call__(self, function: Callable[..., T], /, *args: Any) -> T:
        """Run `function(*args)` in the pool, or return its memoized result. Implements `Compute`."""
        key = (function, *args)
        if key not in self._results:
            direct = function is run_without_thread
            self._results[key] = function(*args) if direct else await self._workers.run(function, *args)
        result: T = self._results[key]
        return result

    def __repr__(self) -> str:
        return f"<Memo of {len(self._results)}>"
