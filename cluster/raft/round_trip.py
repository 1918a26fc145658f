"""Estimates the network's round-trip time to a follower from the delays of its responses.

Load also delays responses, but the remedies for distance cost CPU time and would make it worse. The estimate is
therefore the shortest delay seen, and it rises only after a window of nearly equal delays: load makes them vary.
"""

SAMPLES_MIN = 5
STEADY_RATIO = 1.25
"""In a steady window, the mean delay is at most this multiple of the shortest."""


class RoundTrip:
    """The estimate for one follower."""

    def __init__(self) -> None:
        self.seconds = 0.0
        """0 until the first window has ended."""
        self._is_known = False
        self._delays_s: list[float] = []
        self._window_ends_s = 0.0

    def record(self, sent_s: float, now_s: float, *, window_s: float) -> bool:
        """Record the response to a message of the time `sent_s`. Return whether the estimate was updated."""
        delays_s = self._delays_s
        if not delays_s:
            self._window_ends_s = now_s + window_s
        delays_s.append(now_s - sent_s)
        if now_s < self._window_ends_s or len(delays_s) < SAMPLES_MIN:
            return False
        shortest_s = min(delays_s)
        is_steady = sum(delays_s) <= STEADY_RATIO * shortest_s * len(delays_s)
        if is_steady or shortest_s < self.seconds or not self._is_known:
            self.seconds = shortest_s
        self._is_known = True
        delays_s.clear()
        return True
