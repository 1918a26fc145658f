"""Runs outbound calls, in threads if they block, within the caller's limits and deadline."""

import asyncio
import contextlib
import contextvars
import math
import os
import socket
import threading
from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple, Self

from holdfast.common.tasks import shield
from holdfast.core.fairness.queue import NODE, Tenant
from holdfast.core.outbound.attempts import CircuitOpen, is_caused_by
from holdfast.core.outbound.caller import calling_for, current_caller, in_lane
from holdfast.core.outbound.resources import resources
from holdfast.proto.errors import Unavailable

REJECTED_LOGIN_DELAY_S = 1.0
"""Without it, an open breaker would turn clients that retry without a pause into a flood."""

_WATCHDOG_DELAY_S = 0.01
"""The event loop's timers may fire slightly early, and a call that ends before its deadline would count as failed."""


class _Watchdog:
    """Shuts down the sockets of one job at its deadline."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sockets: list[socket.socket] = []
        self._has_fired = False

    def watch(self, stream: socket.socket) -> None:
        with self._lock:
            # A duplicate stays valid when the library wraps its socket in TLS, or closes it.
            self._sockets.append(socket.socket(fileno=os.dup(stream.fileno())))
        if self._has_fired:
            self.fire()

    def fire(self) -> None:
        with self._lock:
            self._has_fired = True
            for stream in self._sockets:
                with contextlib.suppress(OSError):
                    stream.shutdown(socket.SHUT_RDWR)

    def run[T](self, function: Callable[..., T], args: tuple[Any, ...]) -> T:
        _WATCHDOG.set(self)
        try:
            return function(*args)
        finally:
            with self._lock:
                while self._sockets:
                    self._sockets.pop().close()


_WATCHDOG: contextvars.ContextVar[_Watchdog | None] = contextvars.ContextVar("outbound_watchdog", default=None)


def shut_down_at_deadline(stream: socket.socket) -> None:
    """Enforce the caller's deadline on a library's socket, whose timeout restarts with every byte received."""
    if (watchdog := _WATCHDOG.get()) is not None:
        watchdog.watch(stream)


class Slot:
    """A place in the current caller's lane, for an `async with` block. Raises Overloaded after the deadline.

    continues: see `FairQueue.push`.
    """

    def __init__(self, *, continues: bool = False) -> None:
        self._continues = continues
        self._loop = asyncio.get_running_loop()
        self._shared = resources()
        caller = current_caller()
        self._tenant = caller.tenant
        self._until = None if math.isinf(caller.expires_s) else self._loop.time() + caller.remaining_s()
        self._lane = self._shared.lanes.lane(caller.lane_key)
        self._job: asyncio.Future[Any] | None = None

    async def __aenter__(self) -> Self:
        await self._lane.acquire(self._tenant, self._until, continues=self._continues)
        return self

    async def __aexit__(self, *_exception: object) -> None:
        self.after_thread(self._release)

    def after_thread(self, callback: Callable[[], object]) -> None:
        """Call a function now, or once the thread of a cancelled `run` has ended."""
        if self._job is None or self._job.done():
            callback()
        else:
            self._job.add_done_callback(lambda _: callback())

    async def run[T](self, function: Callable[..., T], /, *args: Any) -> T:
        """Run a function in a thread. Raises Overloaded if it gets none before the deadline."""
        shared = self._shared
        watchdog = _Watchdog()
        with contextlib.ExitStack() as stack:
            await shared.threads.acquire(self._tenant, self._until, continues=self._continues)
            stack.callback(shared.threads.release, self._tenant)
            if self._until is not None:
                stack.callback(self._loop.call_at(self._until + _WATCHDOG_DELAY_S, watchdog.fire).cancel)
            context = contextvars.copy_context()
            job = self._job = self._loop.run_in_executor(shared.executor, context.run, watchdog.run, function, args)
            cleanup = stack.pop_all()
        job.add_done_callback(lambda _: cleanup.close())
        job.add_done_callback(lambda _: job.cancelled() or job.exception())  # or asyncio logs an abandoned call's error
        result: T = await shield(job)
        return result

    def _release(self) -> None:
        self._lane.release(self._tenant)
        self._shared.schedule_expiry()


def run_on_loop[T](function: Callable[..., Coroutine[Any, Any, T]], /, *args: Any) -> T:
    """Mark a call that does not block: `await ctx.compute(run_on_loop, function, ...)`, with `calls_external`.

    The coroutine function gets a `Slot` before its other arguments. `RequestThreads` awaits it without a thread.
    """
    return asyncio.run(_await_in_slot(function, *args))


async def _await_in_slot[T](
    function: Callable[..., Coroutine[Any, Any, T]], /, *args: Any, continues: bool = False
) -> T:
    async with Slot(continues=continues) as slot:
        return await function(slot, *args)


async def run_in_thread[T](function: Callable[..., T], /, *args: Any, continues: bool = False) -> T:
    """Run a function for the current caller. Raises Overloaded if it gets no thread before the deadline.

    If the caller is cancelled, the function continues and holds its slots until it returns.
    continues: see `FairQueue.push`.
    """
    async with Slot(continues=continues) as slot:
        return await slot.run(function, *args)


class RequestThreads(NamedTuple):
    """Runs the `compute` calls of an operation that declares `calls_external`."""

    mount_uuid: str
    """Empty for a system mount, whose handler may name a mount with `calling_for`, as a token renewal does."""

    async def run[T](
        self,
        function: Callable[..., T],
        *args: Any,
        tenant: Tenant = NODE,
        until: float | None = None,
        continues: bool = False,
    ) -> T:
        """Run a function in a thread. until: the request's deadline, on the event loop's clock."""
        mount_uuid = self.mount_uuid
        if not mount_uuid and (named := current_caller()).mount_uuid:
            mount_uuid = named.mount_uuid
            tenant = named.tenant
        timeout_s = math.inf if until is None else until - asyncio.get_running_loop().time()
        lane = current_caller().lane
        with calling_for(mount_uuid or tenant.namespace + tenant.mount, tenant, timeout_s), in_lane(lane):
            try:
                if function is run_on_loop:
                    result: T = await _await_in_slot(*args, continues=continues)
                else:
                    result = await run_in_thread(function, *args, continues=continues)
            except Unavailable as error:
                if self.mount_uuid and not tenant.client and is_caused_by(error, CircuitOpen):
                    await asyncio.sleep(min(REJECTED_LOGIN_DELAY_S, current_caller().remaining_s() / 2))
                _check_deadline()
                raise
            _check_deadline()
            return result


def _check_deadline() -> None:
    """End a request after its deadline. Otherwise a client could trigger a fail-open setting with a short one.

    The error becomes Cancelled only above the handler, because a plugin may fall back on any Unavailable.
    """
    if current_caller().remaining_s() <= 0:
        raise TimeoutError from None
