"""How long a request may still take, the time in which the machine was suspended included."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Coroutine, Generator
from typing import Any, Generic, TypeVar

from holdfast.cluster.alarms import Alarms
from holdfast.common.clock import elapsed_s
from holdfast.proto.errors import InvalidArgument, Unavailable

T = TypeVar("T")

TIMEOUT_S_MAX = 90.0
"""The longest that a request may take, in seconds; a longer timeout is cut to it."""


class Deadline:
    """A moment. `at`: the same on the event loop's clock, for its timers; that clock stands while the machine is
    suspended. `sent`: whether a proposal is out whose outcome is not known yet."""

    __slots__ = ("_clock", "_ends_at", "at", "sent")

    def __init__(self, timeout_s: float, clock: Callable[[], float] = elapsed_s) -> None:
        """Raises InvalidArgument when `timeout_s` is not above 0."""
        if math.isnan(timeout_s) or timeout_s <= 0:
            raise InvalidArgument("the timeout must be above 0 seconds", field="timeout")
        timeout_s = min(timeout_s, TIMEOUT_S_MAX)
        self._clock = clock
        self._ends_at = clock() + timeout_s
        self.at = asyncio.get_running_loop().time() + timeout_s
        self.sent = False

    def remaining_s(self) -> float:
        """Seconds left, above 0. Raises Unavailable when there are none."""
        remaining = self._ends_at - self._clock()
        if remaining <= 0:
            raise Unavailable("the deadline passed before anything was changed: try again, or allow more time")
        return remaining

    async def within(
        self,
        work: Coroutine[Any, Any, T],
        overdue: Callable[[], bool] = lambda: False,
        alarms: Alarms | None = None,
    ) -> T:
        """Do the work, and end it when the moment comes: raises TimeoutError then. overdue: whether something else
        on the event loop goes first; the work lets it, at each of its steps. alarms: shared with other work.

        Work that waits for nothing, as most reads, is done without an alarm."""
        if overdue():
            await _stand_back(work, overdue)
        try:
            waits_for = work.send(None)
        except StopIteration as done:
            result: T = done.value
            return result
        task, alarms, passed = asyncio.current_task(), alarms or Alarms(), False
        assert task is not None, "only a task waits"
        cancelled_before = task.cancelling()

        def end() -> None:
            nonlocal passed
            passed = True
            task.cancel()

        alarms.set(end, self.at)
        try:
            return await _Rest(work, waits_for, overdue)
        except asyncio.CancelledError:
            if passed and task.cancelling() <= cancelled_before + 1:  # nobody else has cancelled it besides
                raise TimeoutError from None
            raise
        finally:
            alarms.clear(end)
            if passed:
                task.uncancel()


async def _stand_back(work: Coroutine[Any, Any, T], overdue: Callable[[], bool]) -> None:
    try:
        for _ in iter(overdue, False):
            await asyncio.sleep(0)
    except BaseException:
        work.close()
        raise


class _Rest(Generic[T]):
    """What is left of a coroutine after its first step. waits_for: what that step gave to the event loop."""

    __slots__ = ("_overdue", "_waits_for", "_work")

    def __init__(self, work: Coroutine[Any, Any, T], waits_for: Any, overdue: Callable[[], bool]) -> None:
        self._work = work
        self._waits_for = waits_for
        self._overdue = overdue

    def __await__(self) -> Generator[Any, Any, T]:
        waits_for = self._waits_for
        try:
            while True:
                try:
                    given = yield waits_for
                    while self._overdue():
                        yield None  # until the next turn
                except BaseException as error:  # noqa: BLE001 - a cancellation, most likely; the work decides
                    waits_for = self._work.throw(error)
                else:
                    waits_for = self._work.send(given)
        except StopIteration as done:
            result: T = done.value
            return result
