"""Request deadlines, which also count time during which the machine was suspended."""

import asyncio
import math
import types
from collections.abc import Callable, Coroutine, Generator
from typing import Any

from holdfast.cluster.alarms import Alarms
from holdfast.common.clock import elapsed_s
from holdfast.proto.errors import InvalidArgument, Unavailable

TIMEOUT_S_MAX = 90.0
"""The maximum request timeout in seconds. Longer timeouts are capped."""

EXPIRED = "the deadline passed before anything was changed: retry, or increase the timeout"


class Deadline:
    """The time by which a request must finish.

    at: the deadline on the event loop's clock, for timers. That clock stops while the machine is suspended.
    sent: whether a proposal with an unknown outcome is in flight.
    """

    __slots__ = ("_clock", "_expires_at", "at", "sent")

    def __init__(self, timeout_s: float, clock: Callable[[], float] = elapsed_s) -> None:
        """Raise InvalidArgument unless `timeout_s` is positive."""
        if math.isnan(timeout_s) or timeout_s <= 0:
            raise InvalidArgument("the timeout must be greater than 0 seconds", field="timeout")
        timeout_s = min(timeout_s, TIMEOUT_S_MAX)
        self._clock = clock
        self._expires_at = clock() + timeout_s
        self.at = asyncio.get_running_loop().time() + timeout_s
        self.sent = False

    def remaining_s(self) -> float:
        """Return the remaining seconds. Raises Unavailable if the deadline has passed."""
        remaining = self._expires_at - self._clock()
        if remaining <= 0:
            raise Unavailable(EXPIRED)
        return remaining

    async def within[T](
        self,
        work: Coroutine[Any, Any, T],
        overdue: Callable[[], bool] = lambda: False,
        alarms: Alarms | None = None,
    ) -> T:
        """Await `work`. At the deadline, cancel it and raise TimeoutError.

        Work that never suspends, like most reads, does not need a timer.

        overdue: returns whether a more urgent task is waiting. If so, the work yields before each of its steps.
        alarms: timers shared with other requests.
        """
        try:
            waits_for = None if overdue() else work.send(None)
        except StopIteration as done:
            result: T = done.value
            return result
        task, alarms, passed = asyncio.current_task(), alarms or Alarms(), False
        assert task is not None, "must be awaited in a task"
        cancelled_before = task.cancelling()

        def end() -> None:
            nonlocal passed
            passed = True
            task.cancel()

        alarms.set(end, self.at)
        try:
            return await _finish(work, waits_for, overdue)
        except asyncio.CancelledError:
            if passed and task.cancelling() <= cancelled_before + 1:  # not also cancelled from outside
                raise TimeoutError from None
            raise
        finally:
            alarms.clear(end)
            if passed:
                task.uncancel()


@types.coroutine
def _finish[T](work: Coroutine[Any, Any, T], waits_for: Any, overdue: Callable[[], bool]) -> Generator[Any, Any, T]:
    """Run the remaining steps of a coroutine. waits_for: the value that its last step yielded."""
    try:
        while True:
            try:
                sent = yield waits_for
                while overdue():
                    yield None  # resume in the next event loop iteration
            except BaseException as error:  # noqa: BLE001 - a cancellation, most likely; the work decides
                waits_for = work.throw(error)
            else:
                waits_for = work.send(sent)
    except StopIteration as done:
        result: T = done.value
        return result
