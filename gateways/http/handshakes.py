"""Schedules the steps of TLS handshakes, so that they cost little CPU time and cannot block the event loop.

Passing a step to a thread costs more CPU time than a typical step, so only steps that may be slow go there.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

TURN_S = 0.004
"""After this much time in handshake steps, the remaining steps wait for the next event loop iteration."""

LOOP_SHARE = 0.25
TURN_S_MAX = 0.04
"""On a busy event loop, a turn grows to this share of the time that it waited, so that new clients are not starved."""

THREADS = 2


class Handshakes:
    """The handshake steps of one server. threads: for the steps that may be slow."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.threads = ThreadPoolExecutor(THREADS, thread_name_prefix="tls-handshake")
        self._loop = loop
        self._steps: deque[Callable[[], None]] = deque()

    def run_soon(self, step: Callable[[], None]) -> None:
        """Run a short step on the event loop, after those that are already waiting."""
        if not self._steps:
            self._loop.call_soon(self._run_steps, time.thread_time())
        self._steps.append(step)

    def run_next(self, step: Callable[[], None]) -> None:
        """Run a step before those that are waiting."""
        self.run_soon(step)
        self._steps.rotate()

    def stop(self) -> None:
        """Discard the waiting steps."""
        self._steps.clear()
        self.threads.shutdown(wait=False, cancel_futures=True)

    def _run_steps(self, scheduled_cpu_s: float) -> None:
        share_s = (time.thread_time() - scheduled_cpu_s) * LOOP_SHARE
        deadline = time.perf_counter() + min(max(TURN_S, share_s), TURN_S_MAX)
        try:
            while self._steps:
                self._steps.popleft()()
                if time.perf_counter() >= deadline:
                    break
        finally:
            if self._steps:
                self._loop.call_soon(self._run_steps, time.thread_time())
