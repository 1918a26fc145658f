"""The harness's clock. Clock faults affect only the nodes, never this clock."""

import time


class Clock:
    """Reads the time and sleeps. Tests substitute a fake with the same methods."""

    def now_ns(self) -> int:
        """Return the monotonic time in nanoseconds."""
        return time.monotonic_ns()

    def wall_s(self) -> float:
        """Return the Unix time in seconds, for correlating a history with the nodes' logs."""
        return time.time()  # noqa: TID251  this is the driver

    def sleep(self, seconds: float) -> None:
        """Sleep; a negative duration counts as zero."""
        time.sleep(max(0.0, seconds))
