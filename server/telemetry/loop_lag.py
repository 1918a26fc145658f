"""Measures how late the event loop runs its timers, and logs what it was doing during a stall.

A timer on the loop measures the lag. A thread samples the loop's stack only when that timer is late, so finding the
cause of a stall adds no cost to requests. On an idle node the thread sleeps, and the timer fires together with the
node's other periodic work.
"""

import asyncio
import math
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from types import FrameType
from typing import NamedTuple

import structlog

from holdfast.cluster import beat
from holdfast.cluster.peer.stats import RateLimitedLog
from holdfast.common.tasks import BackgroundTasks
from holdfast.core.request import Request

PROBE_S = 0.05
"""The interval at which the event loop's lag is measured while requests arrive, in seconds."""

STALL_S = 0.25
"""The event loop lag above which a stall is reported, in seconds."""

SAMPLE_S = 0.1
"""How often a thread checks the event loop, and the lag at which it samples the loop's stack, in seconds."""

ACTIVE_PROBES = 10
"""After this many probes without a request, the node counts as idle."""

LOG_INTERVAL_S = 10.0
FRAMES_LOGGED = 6


class Sample(NamedTuple):
    """What the event loop was running. code: the innermost functions of Holdfast, by name only."""

    code: tuple[str, ...] = ()
    request: Request | None = None


class LoopLagMonitor:
    """Measures the event loop's lag and logs what the loop was running during a stall.

    on_lag: takes every measurement, in seconds.
    on_stall: counts a stall.
    route: returns a request's path in a form that may be logged.
    """

    def __init__(
        self,
        *,
        on_lag: Callable[[float], None],
        on_stall: Callable[[], None],
        route: Callable[[Request], Awaitable[str]],
        clock: Callable[[], float],
    ) -> None:
        self._on_lag = on_lag
        self._on_stall = on_stall
        self._route = route
        self._clock = clock
        self._logs = defaultdict[int, RateLimitedLog](
            lambda: RateLimitedLog(structlog.get_logger(__name__), clock=clock, interval_s=LOG_INTERVAL_S)
        )
        """One rate-limited stall log for each power of two of the lag, so that a short stall does not suppress a long
        one.
        """
        self._timer: asyncio.TimerHandle | None = None
        self._reports = BackgroundTasks()
        self._due_s = self._cpu_s = 0.0
        self._probes_left = 0
        self._active = threading.Event()
        self._stopped = threading.Event()
        self._sample: Sample | None = None

    def start(self) -> None:
        """Start measuring. Call once, on the event loop."""
        self._cpu_s = time.thread_time()
        self._schedule()
        threading.Thread(target=self._watch, args=(threading.get_ident(),), name="loop-lag", daemon=True).start()

    def stop(self) -> None:
        """Stop measuring. May be called again, and without `start`."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._stopped.set()
        self._active.set()

    def note_request(self) -> None:
        """Measure the event loop's lag more often from now on, because a request has arrived."""
        idle, self._probes_left = not self._probes_left, ACTIVE_PROBES
        if idle and self._timer is not None:
            if self._due_s > self._clock() + PROBE_S:
                self._timer.cancel()
                self._schedule()
            self._active.set()

    def _schedule(self) -> None:
        delay_s = PROBE_S if self._probes_left else beat.until_beat_s(beat.BEAT_S)
        self._due_s = self._clock() + delay_s
        self._timer = asyncio.get_running_loop().call_later(delay_s, self._probe)

    def _probe(self) -> None:
        lag_s, cpu_s = max(0.0, self._clock() - self._due_s), time.thread_time()
        self._probes_left = max(0, self._probes_left - 1)
        if not self._probes_left:
            self._active.clear()
        self._schedule()
        sample, self._sample = self._sample, None
        self._on_lag(lag_s)
        if lag_s > STALL_S:
            self._on_stall()
            self._reports.spawn(self._report(lag_s, cpu_s - self._cpu_s, sample or Sample()))
        self._cpu_s = cpu_s

    async def _report(self, lag_s: float, cpu_s: float, sample: Sample) -> None:
        about: dict[str, str] = {}
        if (request := sample.request) is not None:
            about = {
                "route": await self._route(request),
                "operation": request.operation.value,
                "request_id": request.id,
            }
        cause = "busy" if cpu_s > lag_s / 2 else "waiting"
        self._logs[int(math.log2(lag_s / STALL_S))].warning(
            "event_loop_stalled", cause=cause, lag_s=round(lag_s, 3), cpu_s=round(cpu_s, 3), code=sample.code, **about
        )

    def _watch(self, loop_thread: int) -> None:
        while self._active.wait() and not self._stopped.wait(SAMPLE_S):
            if self._clock() - self._due_s > SAMPLE_S and (self._sample is None or self._sample.request is None):
                self._sample = _sample_stack(sys._current_frames().get(loop_thread))  # noqa: SLF001


def _sample_stack(frame: FrameType | None) -> Sample:
    code: list[str] = []
    request: Request | None = None
    while frame is not None:
        module = frame.f_globals.get("__name__", "")
        if module.startswith("holdfast."):
            code.append(f"{module.removeprefix('holdfast.')}.{frame.f_code.co_name}")
            if request is None and "request" in frame.f_code.co_varnames:
                value = frame.f_locals.get("request")
                request = value if isinstance(value, Request) else None
        frame = frame.f_back
    return Sample(tuple(code[:FRAMES_LOGGED]), request)
