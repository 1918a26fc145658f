"""Notices that this process stood still: it was stopped, or its machine suspended. What its sockets hold then may have
waited there all the while, and is older than it says.
"""

from __future__ import annotations

from collections.abc import Callable

LOOK_S = 1.0
"""How often to look, in seconds."""

STOOD_S_MIN = 5.0
"""Less than this is no standstill, but a busy process."""

SETTLED_S = 1.0
"""How long after a standstill everything is read that waited, in seconds."""


class SuspensionDetector:
    """clock: seconds, those in which the machine was suspended among them. `step` is for a LeaderLoop that runs on
    every node."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._seen_s: float | None = None
        self._stood_s = 0.0
        self._settled_s = float("-inf")

    async def step(self) -> float:
        """Look."""
        self.look()
        return LOOK_S

    def look(self) -> None:
        """The process runs now. To be called at least each LOOK_S, once it was called."""
        now_s = self._clock()
        if self._seen_s is not None and now_s - self._seen_s > STOOD_S_MIN:
            self._stood_s, self._settled_s = now_s - self._seen_s, now_s + SETTLED_S
        self._seen_s = now_s

    def waited_s(self) -> float:
        """For how long a request may have waited unread that is read now."""
        if self._seen_s is None:
            return 0.0
        self.look()
        return self._stood_s if self._seen_s < self._settled_s else 0.0
