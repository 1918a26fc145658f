"""Wakes the agent's loop from other threads and from signal handlers."""

from __future__ import annotations

import contextlib
from queue import Empty, SimpleQueue


class ChangeSignal:
    """An event that is safe to set from a signal handler.

    `threading.Event` would deadlock if the signal arrived while the loop held its lock. `SimpleQueue.put` is reentrant.
    """

    def __init__(self) -> None:
        self._queue: SimpleQueue[None] = SimpleQueue()

    def set(self) -> None:
        if self._queue.empty():
            self._queue.put(None)

    def clear(self) -> None:
        with contextlib.suppress(Empty):
            for _ in range(self._queue.qsize()):
                self._queue.get_nowait()

    def wait(self, timeout_s: float) -> None:
        """Wait until the event is set or the timeout passes."""
        with contextlib.suppress(Empty):
            self._queue.get(timeout=timeout_s)
