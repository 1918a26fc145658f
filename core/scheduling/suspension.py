"""Detects that the process was stopped or its machine suspended.

Requests may have waited in its socket buffers for the whole time. The time since the first attempt that a client
reports with a request (`RequestId.age_ms`) does not include that wait, so the node must add it.
"""

from collections.abc import Callable

LOOK_S = 1.0
"""The interval between clock checks that detect a suspension of the process, in seconds."""

STOOD_S_MIN = 5.0
"""The shortest gap between clock checks that counts as a suspension rather than a busy process, in seconds."""

DRAIN_S = 1.0
"""The time after a suspension within which all buffered requests are read, in seconds."""


class SuspensionDetector:
    """Detects gaps in a clock that includes suspended time. Run `step` in a LeaderLoop on every node."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._seen_s: float | None = None
        self._suspended_s = 0.0
        self._drained_s = float("-inf")

    async def step(self) -> float:
        """Check the clock and return the pause before the next check."""
        self.poll()
        return LOOK_S

    def poll(self) -> None:
        """Record that the process is running. After the first call, call this at least every LOOK_S seconds."""
        now_s = self._clock()
        if self._seen_s is not None and now_s - self._seen_s > STOOD_S_MIN:
            self._suspended_s, self._drained_s = now_s - self._seen_s, now_s + DRAIN_S
        self._seen_s = now_s

    def waited_s(self) -> float:
        """Return how long a request that is read now may have waited in a socket buffer."""
        if self._seen_s is None:
            return 0.0
        self.poll()
        return self._suspended_s if self._seen_s < self._drained_s else 0.0
