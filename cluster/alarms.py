"""Timeouts that share one event loop timer.

Request timeouts are nearly always cancelled, and a timer for each would cost more than the request itself.
"""

import asyncio
import math
from collections.abc import Callable

LATE_S = 0.01
"""How late an alarm may fire, so that many alarms with different deadlines fire together."""

Alarm = Callable[[], None]


class Alarms:
    """The alarms of one event loop. An alarm is identified by its callback, which must not raise."""

    __slots__ = ("_rings_at", "_set", "_timer")

    def __init__(self) -> None:
        self._set: dict[Alarm, float] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._rings_at = math.inf

    def set(self, alarm: Alarm, at: float) -> None:
        """Schedule an alarm to be called once, at a time on the event loop's clock."""
        self._set[alarm] = at
        if at < self._rings_at:
            self._ring_at(at)

    def clear(self, alarm: Alarm) -> None:
        """Cancel an alarm if it has not fired."""
        self._set.pop(alarm, None)

    def _ring_at(self, at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._rings_at = at
        self._timer = asyncio.get_running_loop().call_at(at, self._ring)

    def _ring(self) -> None:
        now, self._rings_at = asyncio.get_running_loop().time(), math.inf
        for alarm in [alarm for alarm, at in self._set.items() if at <= now]:
            if self._set.pop(alarm, None) is not None:  # an earlier alarm may have cancelled it
                alarm()
        if self._set:
            at = max(min(self._set.values()), now + LATE_S)
            if at < self._rings_at:
                self._ring_at(at)
