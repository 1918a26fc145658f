"""The thread that runs the blocking jobs of a Raft node, such as log syncs, one at a time."""

import asyncio
import threading
from queue import SimpleQueue

from holdfast.cluster.raft.outbox import Job, OnJobDone


class Worker:
    """The thread that runs a node's blocking jobs in order, mainly log syncs, and reports each result on the event
    loop.

    It handles about 100 syncs per second on every node, so it avoids the overhead of an executor and futures.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._jobs: SimpleQueue[tuple[Job, OnJobDone] | None] = SimpleQueue()
        self._ended = asyncio.Event()
        # A daemon thread, so that a hung disk cannot prevent the process from exiting.
        self._thread = threading.Thread(target=self._work, name="raft-sync", daemon=True)
        self._thread.start()

    def run(self, job: Job, on_done: OnJobDone) -> None:
        """Queue a job behind all earlier jobs."""
        self._jobs.put((job, on_done))

    async def end(self, timeout_s: float) -> bool:
        """Stop after the queued jobs finish. Return False on timeout; the thread then keeps running."""
        self._jobs.put(None)
        try:
            async with asyncio.timeout(timeout_s):
                await self._ended.wait()
        except TimeoutError:
            return False
        return True

    def _work(self) -> None:
        while (item := self._jobs.get()) is not None:
            job, on_done = item
            error: BaseException | None = None
            try:
                job()
            except BaseException as raised:  # noqa: BLE001 - passed to the callback of the job
                error = raised
            self._report(lambda on_done=on_done, error=error: on_done(error))  # type: ignore[misc]
        self._report(self._ended.set)

    def _report(self, callback: Job) -> None:
        try:
            self._loop.call_soon_threadsafe(callback)
        except RuntimeError:
            return  # the loop is closed, so there are no waiters
