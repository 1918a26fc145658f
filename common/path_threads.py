"""Runs calls that may hang for ever, as on a network share whose server is gone, apart from all other work.

Calls with the same key run in order, in a thread that serves no other key. A key names a purpose and a configured path.
A hanging path therefore keeps one thread however often it is tried, also by an object that replaces the first caller.
That is why the table belongs to the process. A thread ends when it has no calls, and never delays the process's exit.
Only a periodic caller asks it to wait for the next call, because starting a thread costs more than a `stat`.
"""

import asyncio
import threading
from collections import deque
from collections.abc import Callable, Hashable
from concurrent.futures import Executor, Future
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from holdfast.common.clock import elapsed_s
from holdfast.proto.errors import Unavailable

WAITING_MAX = 1024
"""How many calls may wait for one key. A call whose caller has given up does not count."""

STALL_S = 0.5
"""How long `call_for_path` waits by default."""

_lock = threading.Lock()


@dataclass
class _Queue:
    calls: deque[tuple[Future[Any], Callable[[], Any]]] = field(default_factory=deque)
    threads: int = 0
    idle_threads: int = 0
    has_calls: threading.Condition = field(default_factory=lambda: threading.Condition(_lock))
    started_s: float = field(default_factory=elapsed_s)
    """When the latest call started."""


_queues: dict[Hashable, _Queue] = {}


async def run_for_path[T](
    key: Hashable,
    function: Callable[[], T],
    *,
    undo: Callable[[T], object] | None = None,
    threads_max: int = 1,
    linger_s: float = 0.0,
) -> T:
    """Return the function's result. If the caller is cancelled first, a call that has not started never runs.

    undo: releases a result that arrives after the caller was cancelled. It runs in the key's thread.
    linger_s: how long a thread that this call starts waits for further calls.
    Raises Unavailable if too many calls are waiting.
    """
    executor = _OneCall(key, threads_max, linger_s)
    try:
        return await asyncio.get_running_loop().run_in_executor(executor, function)
    except asyncio.CancelledError:
        call = executor.call
        if call is not None and not call.cancel() and undo is not None:
            _submit(key, lambda: undo(call.result()), threads_max)
        raise


def call_for_path[T](
    key: Hashable, function: Callable[[], T], timeout_s: float = STALL_S, *, linger_s: float = 0.0
) -> T:
    """Block for a short call, such as `stat`. Raises TimeoutError, at once if an earlier call is already that late."""
    with _lock:
        queue = _queues.get(key)
        is_stalled = queue is not None and not queue.idle_threads and elapsed_s() - queue.started_s >= timeout_s
    if is_stalled:
        raise TimeoutError("the file system does not respond")
    call = _submit(key, function, 1, linger_s)
    try:
        return call.result(timeout_s)
    except TimeoutError:
        call.cancel()
        raise TimeoutError("the file system does not respond") from None


class _OneCall(Executor):
    """Passes a call through the event loop, so that a loop on virtual time can account for it."""

    def __init__(self, key: Hashable, threads_max: int, linger_s: float) -> None:
        self._key = key
        self._threads_max = threads_max
        self._linger_s = linger_s
        self.call: Future[Any] | None = None

    def submit[T](self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        with _lock:
            queue = _queues.get(self._key)
            if queue is not None and sum(not call.cancelled() for call, _ in queue.calls) >= WAITING_MAX:
                raise Unavailable("too many calls are waiting for a file system that does not respond: check its mount")
        self.call = _submit(self._key, partial(fn, *args, **kwargs), self._threads_max, self._linger_s)
        return self.call


def _submit[T](key: Hashable, function: Callable[[], T], threads_max: int, linger_s: float = 0.0) -> Future[T]:
    call: Future[T] = Future()
    with _lock:
        queue = _queues.get(key) or _Queue()
        if queue.threads < threads_max:
            threading.Thread(target=_serve, args=(key, queue, linger_s), name="path", daemon=True).start()
            queue.threads += 1
        queue.calls = deque(waiting for waiting in queue.calls if not waiting[0].cancelled())
        queue.calls.append((call, function))
        queue.has_calls.notify()
        _queues[key] = queue
    return call


def _serve(key: Hashable, queue: _Queue, linger_s: float) -> None:
    while True:
        with _lock:
            if linger_s and not queue.calls:
                queue.idle_threads += 1
                queue.has_calls.wait(linger_s)
                queue.idle_threads -= 1
            if not queue.calls:
                queue.threads -= 1
                if not queue.threads:
                    del _queues[key]
                return
            call, function = queue.calls.popleft()
            queue.started_s = elapsed_s()
        if call.set_running_or_notify_cancel():
            try:
                call.set_result(function())
            except BaseException as error:  # noqa: BLE001  (the future raises it again)
                call.set_exception(error)
