"""Thread pools with fair, bounded queues for expensive handler work, such as password hashing."""

import asyncio
import contextlib
import functools
import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Protocol, cast

import msgspec

from holdfast.common.tasks import shield
from holdfast.core.fairness.queue import NODE, Tenant
from holdfast.core.fairness.share import FairShare
from holdfast.core.plugin.internal.context import run_without_thread
from holdfast.core.plugin.internal.generation import Generations

RUNNING_MAX = 2
"""The number of concurrent jobs. Each may need a core and tens of megabytes of memory."""

WAITING_MAX = 4096
"""The queue length. It exceeds the number of request slots, so a request that has a slot waits until its deadline."""

WORKER_NICE = 10
"""The nice value of a worker process's compute threads. Together they outnumber the cores, and would starve the event
loops, which serve every tenant.
"""

UNAUTHENTICATED_NICE = 10
"""The nice value of threads that serve unauthenticated requests. Under contention each gets a tenth of the CPU time of
another thread, so a login flood barely slows reads and writes, especially on the leader.
"""


class WorkerPool:
    """A thread pool that tenants share fairly.

    It has its own threads, because malloc retains the memory of a password hash for each thread that has computed one.

    running_max, waiting_max: the limits on running and queued jobs.
    name: of the threads and of the limit. nice: the nice increment of the threads.
    """

    def __init__(
        self, *, running_max: int = RUNNING_MAX, waiting_max: int = WAITING_MAX, name: str = "compute", nice: int = 0
    ) -> None:
        begin = functools.partial(_lower_priority, nice)
        self._threads = ThreadPoolExecutor(running_max, name, begin)
        self.share = FairShare(name, capacity=running_max, waiting_max=waiting_max)

    async def run[T](
        self,
        function: Callable[..., T],
        *args: Any,
        tenant: Tenant = NODE,
        until: float | None = None,
        continues: bool = False,
    ) -> T:
        """Run a function in the pool. Waits and raises like `FairShare.acquire`.

        If the caller is cancelled, the job continues and holds its slot until it finishes.
        """
        await self.share.acquire(tenant, until, continues=continues)
        loop = asyncio.get_running_loop()
        try:
            work = loop.run_in_executor(self._threads, functools.partial(function, *args))
        except BaseException:
            self.share.release(tenant)
            raise
        work.add_done_callback(lambda _work: self.share.release(tenant))
        return await shield(work)

    def __repr__(self) -> str:
        return f"<WorkerPool running={self.share.in_use()} waiting={self.share.waiting()}>"


def _lower_priority(nice: int) -> None:
    """Lower this thread's priority by `nice`, if permitted. Linux has a priority per thread."""
    if nice:
        thread = threading.get_native_id()
        with contextlib.suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, thread, min(os.getpriority(os.PRIO_PROCESS, thread) + nice, 19))


class Runner(Protocol):
    """Runs functions in threads."""

    async def run[T](
        self,
        function: Callable[..., T],
        *args: Any,
        tenant: Tenant = NODE,
        until: float | None = None,
        continues: bool = False,
    ) -> T:
        """See `WorkerPool.run`."""
        ...


class Jobs:
    """Runs the expensive calls of one request or periodic step."""

    __slots__ = ("_has_run", "_tenant", "_until", "_workers")

    def __init__(self, workers: Runner, tenant: Tenant = NODE, until: float | None = None) -> None:
        self._tenant = tenant
        self._until = until
        self._has_run = False
        self._workers = workers

    async def __call__[T](self, function: Callable[..., T], /, *args: Any) -> T:
        """Run `function(*args)` in the pool."""
        if function is run_without_thread:
            return cast("T", function(*args))
        result = await self._workers.run(
            function, *args, tenant=self._tenant, until=self._until, continues=self._has_run
        )
        self._has_run = True
        return result


class Memo(Generations):
    """Keeps the results of one request's expensive calls, so that re-evaluating the request does not repeat them."""

    computed: dict[tuple[Any, ...], Any] = msgspec.field(default_factory=dict)

    async def compute[T](self, path: str, function: Callable[..., T], /, *args: Any) -> T:
        """Implement `Compute` for the handler of a path. Subrequests for other objects have their own results."""
        key = (path, function, *args)
        if key not in self.computed:
            self.computed[key] = await self.run(function, *args)
        result: T = self.computed[key]
        return result
