"""Lets a write outlive its caller, so that a client cannot keep its outcome out of the audit log by disconnecting.

An audited write or action runs in its own task. Cancelling its caller cancels it only until its first proposal, so no
gateway, peer or worker link can separate a commit from its response entry. A write that is cancelled earlier, or meets
NotLeader, gets a response entry with that error. A crash or a cancelled read leaves only the first entry, which search
reports with the outcome `unknown` (`audit_search/unanswered.py`).
"""

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from holdfast.common.tasks import BackgroundTasks
from holdfast.common.tracebacks import drop_traceback
from holdfast.core.pipeline.call import HandOver
from holdfast.proto.errors import Fatal, HoldfastError

log = structlog.stdlib.get_logger(__name__)


class Shield:
    """Runs work in its own task. on_fatal: receives a fatal error of work whose caller has gone."""

    def __init__(self, on_fatal: Callable[[Fatal], None]) -> None:
        self._on_fatal = on_fatal
        self._detached = BackgroundTasks()

    async def run[T](self, work: Callable[[], Awaitable[T]], may_take_effect: Callable[[], bool]) -> T:
        """Return the result of `work`. Cancelling the caller cancels it only while it cannot have taken effect."""
        loop = asyncio.get_running_loop()
        result: asyncio.Future[T] = loop.create_future()  # cheaper than the callbacks of asyncio.shield
        task = loop.create_task(self._complete(work, result))
        try:
            return await result
        except asyncio.CancelledError:
            if not may_take_effect():
                task.cancel()
            self._detached.keep(task)
            raise
        finally:
            del result  # an error's traceback refers to this frame, and a cycle would keep its secrets in memory

    async def _complete[T](self, work: Callable[[], Awaitable[T]], result: asyncio.Future[T]) -> None:
        try:
            value = await work()
            if not result.done():
                result.set_result(value)
        except asyncio.CancelledError as cancellation:
            drop_traceback(cancellation)
            raise
        except Exception as error:
            if not result.done():
                result.set_exception(error)
            elif isinstance(error, Fatal):
                self._on_fatal(error)
            elif not isinstance(error, HoldfastError | HandOver):
                log.exception("unexpected exception in a write whose client has gone")
        finally:
            if not result.done():  # the work itself was cancelled
                result.cancel()
            del result
