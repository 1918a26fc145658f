"""The clock with which the client and the node measure ages, and the test for a time from a wrong clock."""

import sys
import time

_BOOTTIME: int | None = getattr(time, "CLOCK_MONOTONIC" if sys.platform == "darwin" else "CLOCK_BOOTTIME", None)

AHEAD_S_MIN = 60.0
"""A stored time that is less far ahead is ordinary skew, which a schedule waits out."""


def is_ahead(stored_s: float, latest_s: float, *, skew_s: float = AHEAD_S_MIN) -> bool:
    """Return whether a stored Unix time is later than it can be, so that a clock was wrong then or is wrong now."""
    return stored_s > latest_s + skew_s


def elapsed_s() -> float:
    """Return seconds on a monotonic clock that keeps counting while the machine is suspended.

    On Linux and macOS `time.monotonic` stops during suspend. A write that a laptop retries after a night would then
    seem seconds old, and would be applied twice if the cluster had already forgotten its request ID.
    """
    if sys.platform == "win32":
        return time.monotonic()
    return time.monotonic() if _BOOTTIME is None else time.clock_gettime(_BOOTTIME)
