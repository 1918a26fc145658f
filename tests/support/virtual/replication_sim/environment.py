"""The process-wide setup of one run: an event loop on virtual time, shortened retention periods, and the trace."""

import asyncio
import contextvars
import inspect
import logging
import sys
import tempfile
import traceback
from collections.abc import Callable, Iterator, MutableMapping
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import structlog
from support.virtual.virtual_time import LoopWorker, VirtualLoop

from holdfast.cluster.raft import node as raft_node
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication import fencing, receiver
from holdfast.cluster.seal import reencryption, retirement
from holdfast.common import clock
from holdfast.core.background import periodic
from holdfast.core.mounts.paths import Pattern
from holdfast.core.plugin.helpers import due_index
from holdfast.core.plugin.helpers.credentials import rotation
from holdfast.core.watch import watches
from holdfast.engines.database import DatabaseEngine
from holdfast.server.audit import settings as audit_settings

REQUEST_WINDOW_S, REQUESTS_GONE_S = 6, 8
"""How long request IDs and unused keys are retained. The product's 120 s and 180 s would cost too much CPU time."""

CLUSTER_NAME: contextvars.ContextVar[str] = contextvars.ContextVar("cluster_name", default="")
"""The cluster that the current task belongs to."""

_compile_pattern = cache(Pattern.compile)

_FORBIDDEN_EVENTS = frozenset(
    {
        "consensus_failed",
        "leader_work_failed",
        "records_undecryptable",
        "replication_not_promotable",
        "replication_state_differs",
        "watches_failed",
    }
)


class Violation(Exception):
    """An invariant does not hold. The message starts with the invariant's name."""


class SimulationLoop(VirtualLoop):
    """Runs the jobs of every thread pool in the loop. A job may be a coroutine function."""

    def __init__(self) -> None:
        super().__init__()
        self._skipping.select = self._skip  # type: ignore[method-assign]
        self._owners: dict[asyncio.Task[Any], str] = {}

    def create_task(self, coro: Any, *, context: contextvars.Context | None = None, **options: Any) -> Any:
        task = super().create_task(coro, context=context, **options)
        self._owners[task] = CLUSTER_NAME.get() if context is None else context.get(CLUSTER_NAME, "")
        task.add_done_callback(self._owners.pop)
        return task

    def tasks_of(self, name: str) -> list[asyncio.Task[Any]]:
        """Return the tasks of a cluster's process, other than the current one."""
        return [task for task, owner in self._owners.items() if owner == name and task is not asyncio.current_task()]

    def _skip(self, timeout: float | None = None) -> list[Any]:
        """Advance the clock without a system call: there are no sockets and no threads to wait for."""
        assert timeout is not None, "deadlock: no task has a timer"
        self._skipping.skipped_s += max(timeout, 0.0)
        return []

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        async def run() -> Any:
            result = func(*args)
            return await result if inspect.iscoroutine(result) else result

        return self.create_task(run())


class Trace:
    """The steps of a run and the nodes' warnings. `violations` collects those that background tasks detect."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._began_s = loop.time()
        self.lines: list[str] = []
        self.violations: list[str] = []
        self.forbidden_events = _FORBIDDEN_EVENTS

    def add(self, text: str) -> None:
        self.lines.append(f"{self._loop.time() - self._began_s:8.3f}  {text}")

    def add_log_event(self, _logger: object, _level: str, fields: MutableMapping[str, Any]) -> Any:
        """Record a log event. This is a structlog processor."""
        event, cluster = fields.pop("event"), CLUSTER_NAME.get()
        if event == "safety_copy_saved":
            fields.clear()  # its name and size differ between runs
        if fields.pop("exc_info", None):
            fields["exception"] = "".join(traceback.format_exception(sys.exception()))
        self.add(f"      {cluster} logs {event} {' '.join(f'{name}={value}' for name, value in fields.items())}")
        if event in self.forbidden_events:
            self.violations.append(f"health: {cluster} logged {event}")
        raise structlog.DropEvent


def replacements(
    loop: asyncio.AbstractEventLoop, version: Callable[[Any], Any] = lambda code: code
) -> list[tuple[object, str, object]]:
    """Return the attributes that a run replaces. version: returns another release's module or class."""
    attributes: tuple[tuple[object, str, object], ...] = (
        (clock, "time", SimpleNamespace(monotonic=loop.time, clock_gettime=lambda _clock: loop.time())),
        (raft_node, "Worker", LoopWorker),
        (audit_settings, "_drill_device", lambda _folder: None),  # a file device needs a thread
        (receiver, "RETRY_DELAY_S", 0.5),
        (fencing, "SIDE_EFFECT_S", 5.0),
        (rotation, "LATE_S", 8),
        (rotation, "SLOT_S", 2),
        (due_index, "SLOT_S", 2),
        (DatabaseEngine, "period_s", 3),
        (periodic, "PERIOD_S_MIN", 3.0),
        (watches, "PULSE_S", 1.0),
        (StateMachine, "request_window_ms", REQUEST_WINDOW_S * 1000),
        (reencryption, "REQUESTS_GONE_MS", REQUESTS_GONE_S * 1000),
        (retirement, "REQUESTS_GONE_MS", REQUESTS_GONE_S * 1000),
    )
    return [(version(owner), name, value) for owner, name, value in attributes]


@contextmanager
def simulated_environment(loop: asyncio.AbstractEventLoop, trace: Trace) -> Iterator[Path]:
    """Replace the clock, the threads and the log for one run, and yield a temporary folder."""
    with ExitStack() as stack:
        for owner, name, value in (*replacements(loop), (Pattern, "compile", _compile_pattern)):
            stack.enter_context(mock.patch.object(owner, name, value))
        stack.callback(structlog.configure, **structlog.get_config())
        structlog.configure(
            processors=[trace.add_log_event],
            wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING),
            cache_logger_on_first_use=False,
        )
        memory = Path("/dev/shm")
        folder = tempfile.TemporaryDirectory(prefix="holdfast-simulation-", dir=memory if memory.is_dir() else None)
        yield Path(stack.enter_context(folder))
