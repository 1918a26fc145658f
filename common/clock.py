"""The clock with which the client and the node measure ages."""

from __future__ import annotations

import sys
import time

_BOOTTIME: int | None = getattr(time, "CLOCK_MONOTONIC" if sys.platform == "darwin" else "CLOCK_BOOTTIME", None)


def elapsed_s() -> float:
    """Return seconds on a monotonic clock that keeps counting while the machine is suspended.

    On Linux and macOS `time.monotonic` stops during suspend. A write that a laptop retries after a night would then
    seem seconds old, and would be applied twice if the cluster had already forgotten its request ID.
    """
    if sys.platform == "win32":
        return time.monotonic()
    return time.monotonic() if _BOOTTIME is None else time.clock_gettime(_BOOTTIME)
