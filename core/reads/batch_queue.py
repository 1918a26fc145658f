"""Collects what arrives in one event loop iteration into a batch."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

T = TypeVar("T")

READS_MAX = 64
"""The size of a batch, which is served without yielding to other tasks."""


class BatchQueue(Generic[T]):
    """Serves each batch in its own task, which has no request's context variables. One starts in each iteration."""

    def __init__(self, serve: Callable[[list[T]], Awaitable[None]]) -> None:
        self._serve = serve
        self._waiting: list[T] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._context = contextvars.copy_context()

    def put(self, item: T) -> None:
        """Add an item to the next batch that has room."""
        if not self._waiting:
            self._schedule()
        self._waiting.append(item)

    def _schedule(self) -> None:
        task = asyncio.get_running_loop().create_task(self._serve_next(), context=self._context.copy())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve_next(self) -> None:
        batch = self._waiting[:READS_MAX]
        del self._waiting[:READS_MAX]
        if self._waiting:
            self._schedule()
        await self._serve(batch)
