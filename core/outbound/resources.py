"""The threads, limits, breakers and connections that all outbound calls of a process share."""

import asyncio
import contextvars
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from holdfast.common.tasks import BackgroundTasks
from holdfast.core.fairness.limit import Limit
from holdfast.core.fairness.share import FairShare
from holdfast.core.outbound.destinations import Destinations
from holdfast.core.outbound.fallback_log import FallbackLog
from holdfast.core.outbound.lanes import Lanes
from holdfast.core.outbound.pools import IDLE_MAX, IDLE_S, Pools
from holdfast.core.outbound.slow_steps import SlowSteps

THREADS_MAX = 512
"""Threads are started on demand. They wait for the network, so they need no core."""

WAITING_MAX = 8192

CALLS_PER_DESTINATION_MAX = 24

_of_thread = threading.local()


class Resources:
    """Belongs to an event loop, as asyncio's default executor does; see `resources`."""

    def __init__(self) -> None:
        self.executor = ThreadPoolExecutor(THREADS_MAX, "outbound")
        self.threads = FairShare("outbound_threads", capacity=THREADS_MAX, waiting_max=WAITING_MAX)
        self.lanes = Lanes("destination_calls", CALLS_PER_DESTINATION_MAX)
        self.destinations = Destinations(time.monotonic)
        self.fallbacks = FallbackLog(time.monotonic)
        self.fetches = BackgroundTasks()
        """The shared fetches in progress."""
        self.slow_steps = SlowSteps()
        pools = self.pools = Pools()
        self.limits = (self.threads, self.lanes, Limit("outbound_idle_connections", IDLE_MAX, lambda: pools.idle))
        self._expiry: asyncio.Task[None] | None = None

    def schedule_expiry(self) -> None:
        """Make sure that the idle connections will be closed."""
        if self.pools.idle and self._expiry is None:
            # Unlike a timer, a task is cancelled when its event loop shuts down.
            self._expiry = asyncio.create_task(asyncio.sleep(IDLE_S / 3), context=contextvars.Context())
            self._expiry.add_done_callback(self._expire)

    def _expire(self, expiry: asyncio.Task[None]) -> None:
        self._expiry = None
        self.pools.close_unused(0 if expiry.cancelled() else IDLE_S)
        if not expiry.cancelled():
            self.schedule_expiry()


def resources() -> Resources:
    """Return the resources of the running event loop."""
    loop = asyncio.get_running_loop()
    if getattr(_of_thread, "loop", None) is not loop:
        _of_thread.loop = loop
        _of_thread.resources = Resources()
    current: Resources = _of_thread.resources
    return current
