"""The clock by which client and server measure how old something is."""

from __future__ import annotations

import time

_BOOTTIME: int | None = getattr(time, "CLOCK_BOOTTIME", None)


def elapsed_s() -> float:
    """Seconds on a clock that never goes back and counts the time in which the machine was suspended.

    `time.monotonic` leaves that time out on Linux. By it, a write that a laptop sends again after a night would be
    seconds old, and would take effect a second time once the cluster has forgotten the first.
    """
    return time.monotonic() if _BOOTTIME is None else time.clock_gettime(_BOOTTIME)
