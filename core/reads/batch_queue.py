"""Collects what arrives in one event loop iteration into a batch."""

import contextvars
from collections.abc import Awaitable, Callable

from holdfast.common.tasks import BackgroundTasks

READS_MAX = 64
"""The size of a batch, which is served without yielding to other tasks."""


class BatchQueue[T]:
    """Serves each batch in its own task, which has no request's context variables. One starts in each iteration."""

    def __init__(self, serve: Callable[[list[T]], Awaitable[None]]) -> None:
        self._serve = serve
        self._waiting: list[T] = []
        self._tasks = BackgroundTasks()
        self._context = contextvars.copy_context()

    def put(self, item: T) -> None:
        """Add an item to the next batch that has room."""
        if not self._waiting:
            self._tasks.spawn(self._serve_next(), context=self._context.copy())
        self._waiting.append(item)

    async def _serve_next(self) -> None:
        batch = self._waiting[:READS_MAX]
        del self._waiting[:READS_MAX]
        if self._waiting:
            self._tasks.spawn(self._serve_next(), context=self._context.copy())
        await self._serve(batch)
