"""Tasks that nobody awaits, or that outlive their caller."""

import asyncio
from collections.abc import Awaitable, Coroutine
from contextvars import Context
from typing import Any


def shield[T](work: Awaitable[T]) -> asyncio.Future[T]:
    """Return a future for the outcome of some work, which continues if that future is cancelled.

    `asyncio.shield` would report a later failure as unhandled, even if another caller handles it.
    """
    task = asyncio.ensure_future(work)
    if task.done():
        return task
    outcome: asyncio.Future[T] = task.get_loop().create_future()

    def copy_outcome(_: object) -> None:
        if task.cancelled():
            outcome.cancel()
            return
        error = task.exception()
        if outcome.cancelled():
            return
        if error is None:
            outcome.set_result(task.result())
        else:
            outcome.set_exception(error)

    task.add_done_callback(copy_outcome)
    outcome.add_done_callback(lambda _: task.remove_done_callback(copy_outcome))
    return outcome


class BackgroundTasks(set[asyncio.Task[Any]]):
    """The running tasks of one owner. The event loop holds only weak references to them."""

    def spawn[T](
        self, work: Coroutine[Any, Any, T], *, name: str | None = None, context: Context | None = None
    ) -> asyncio.Task[T]:
        """Run a coroutine as a task."""
        task = asyncio.get_running_loop().create_task(work, name=name, context=context)
        self.add(task)  # not through `keep`, because reads have a budget of Python calls
        task.add_done_callback(self.discard)
        return task

    def keep(self, task: asyncio.Task[Any]) -> None:
        """Hold a task that is already running until it is done."""
        self.add(task)
        task.add_done_callback(self.discard)

    async def wait(self, timeout_s: float | None = None) -> None:
        """Wait until the tasks that run now are done, or `timeout_s` has passed."""
        if self:
            await asyncio.wait(self, timeout=timeout_s)

    async def cancel_all(self) -> None:
        """Cancel the tasks and wait until each is done."""
        for task in self:
            task.cancel()
        await self.wait()


class SupervisedTasks(BackgroundTasks):
    """Reports a spawned task's failure at once. asyncio reports it only when the task is garbage collected."""

    def spawn[T](
        self, work: Coroutine[Any, Any, T], *, name: str | None = None, context: Context | None = None
    ) -> asyncio.Task[T]:
        """Run a coroutine as a task. An exception that it raises goes to the loop's exception handler."""
        task = asyncio.get_running_loop().create_task(work, name=name, context=context)
        self.add(task)
        task.add_done_callback(self._finish)
        return task

    def _finish(self, task: asyncio.Task[Any]) -> None:
        self.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            task.get_loop().call_exception_handler(
                {"message": f"task {task.get_name()} failed", "exception": error, "task": task}
            )
