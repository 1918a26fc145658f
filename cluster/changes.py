"""Lets background loops sleep while nothing on the node changes.

One timer compares a few values for all loops, so an applied entry costs nothing, and no component has to announce a
change. A loop whose step reads something else is late by at most `IDLE_S_MAX`.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress

from holdfast.cluster.beat import until_beat_s

POLL_S = 1.0
"""The interval between comparisons. No idle pause may be shorter, or its loop would react later than by polling."""

IDLE_S_MAX = 30.0
"""The longest sleep of an idle loop."""

State = list[object]


class IdlePause(float):
    """The pause after a step that has no work until a value that `Changes` observes is different.

    due_in_s: the time after which the step has work even without a change.
    """

    __slots__ = ("longest_s",)
    longest_s: float

    def __new__(cls, pause_s: float, due_in_s: float = math.inf) -> IdlePause:
        pause = super().__new__(cls, pause_s)
        pause.longest_s = max(pause_s, min(due_in_s, IDLE_S_MAX))
        return pause


class Changes:
    """Observes what the steps of a node's idle loops depend on, and wakes the loops when it changes."""

    def __init__(self) -> None:
        self._readers: list[Callable[[], object]] = []
        self._events = 0
        self._sleepers: dict[asyncio.Timeout, State] = {}
        self._timer: asyncio.TimerHandle | None = None

    def observe(self, read: Callable[[], object]) -> None:
        """Add a value to the comparison. read: must be cheap."""
        self._readers.append(read)

    def announce(self, *_details: object) -> None:
        """Wake all loops now. This is for rare events, which may be undone before the next comparison."""
        self._events += 1
        for sleeper in list(self._sleepers):
            self._wake(sleeper)

    def read(self) -> State:
        """Return the observed values."""
        return [self._events, *[read() for read in self._readers]]

    async def interrupt(self, rest: Awaitable[None], state: State) -> None:
        """Await `rest`, and cancel it once the observed values differ from `state`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(None) as sleeper:
                self._sleepers[sleeper] = state
                if self._timer is None:
                    self._set_timer()
                try:
                    await rest
                finally:
                    self._sleepers.pop(sleeper, None)

    def _set_timer(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(until_beat_s(POLL_S), self._compare)

    def _compare(self) -> None:
        self._timer = None
        if not self._sleepers:
            return
        self._set_timer()
        try:
            state = self.read()
        except Exception:  # noqa: BLE001 - each woken loop reads again, and reports the error as its own failure
            state = None
        for sleeper, seen in list(self._sleepers.items()):
            if seen != state:
                self._wake(sleeper)

    def _wake(self, sleeper: asyncio.Timeout) -> None:
        del self._sleepers[sleeper]
        sleeper.reschedule(-math.inf)
