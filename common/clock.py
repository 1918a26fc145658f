"""The clock with which the client and the node measure ages."""

from __future__ import annotations

import time

_BOOTTIME: int | None = getattr(time, "CLOCK_BOOTTIME", None)


def elapsed_s() -> float:
    """Return seconds on a monotonic clock that keeps counting while the machine is suspended.

    On Linux `time.monotonic` stops during suspend. A write that a laptop retries after a night would then seem seconds
    old,
    and would be applied twice if the cluster had already forgotten its request ID.
    """
    return time.monotonic() if _BOOTTIME is None else time.clock_gettime(_BOOTTIME)
