"""An event loop on virtual time: the clock jumps ahead whenever no task is ready.

Code in it must wait only for the loop: no threads except through `run_in_executor`, and no sockets except pairs with
both ends in the loop.
"""

import asyncio
import selectors
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import wait
from contextlib import AbstractContextManager
from functools import wraps
from typing import Any
from unittest import mock

from holdfast.cluster.raft import node
from holdfast.cluster.raft.outbox import Job, OnJobDone


class _Skipping(selectors.SelectSelector):
    """A selector that advances the clock instead of waiting."""

    skipped_s = 0.0

    def select(self, timeout: float | None = None) -> Any:
        if ready := super().select(0):
            return ready
        assert timeout is not None, "everybody waits for somebody else, for ever"
        self.skipped_s += max(timeout, 0.0)
        return ready


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock jumps to the next timer when no task is ready."""

    def __init__(self) -> None:
        self._skipping = _Skipping()
        super().__init__(self._skipping)

    def time(self) -> float:
        return 1000.0 + self._skipping.skipped_s

    def run_in_executor[T](self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:
        """Block the loop during a job, or deadlines would pass. The default executor's jobs run in the loop itself."""
        if executor is not None:
            job = executor.submit(func, *args)
            wait([job])
            return asyncio.wrap_future(job, loop=self)

        async def run() -> T:
            return func(*args)

        return self.create_task(run())


class LoopWorker:
    """Replaces a node's worker thread: the event loop runs each job a moment later."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._ended = False

    def run(self, job: Job, on_done: OnJobDone) -> None:
        self._loop.call_later(0.0005, self._do, job, on_done)

    def _do(self, job: Job, on_done: OnJobDone) -> None:
        if self._ended:
            return
        error: BaseException | None = None
        try:
            job()
        except Exception as raised:  # noqa: BLE001 - whoever gave the job gets it
            error = raised
        on_done(error)

    async def end(self, timeout_s: float) -> bool:
        del timeout_s
        self._ended = True
        return True


def _elapsed_time_of(loop: asyncio.AbstractEventLoop) -> AbstractContextManager[object]:
    """Make `elapsed_s` follow the loop's clock. Deadlines read it, so a real stall could otherwise expire them."""
    real = time.clock_gettime
    offset_s = real(time.CLOCK_BOOTTIME) - loop.time()

    def read(clock: int) -> float:
        return loop.time() + offset_s if clock == time.CLOCK_BOOTTIME else real(clock)

    return mock.patch.object(time, "clock_gettime", read)


def run_in_virtual_time[T](main: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine in a new virtual-time loop, and return its result."""
    before, node.Worker = node.Worker, LoopWorker  # type: ignore[misc, assignment]
    try:
        with asyncio.Runner(loop_factory=VirtualLoop) as runner, _elapsed_time_of(runner.get_loop()):
            return runner.run(main)
    finally:
        node.Worker = before  # type: ignore[misc]


def virtual(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Decorate a test to run on virtual time."""

    @wraps(test)
    def run(**arguments: Any) -> None:
        run_in_virtual_time(test(**arguments))

    return run
