"""The clock that decides expiration: the leader's wall clock, which every other process estimates.

A follower stores the leader's time as an offset from its own monotonic clock, so reading it needs no message, and
setting the follower's wall clock does not move it.
"""

from __future__ import annotations

from dataclasses import replace

from holdfast.cluster.runtime import Runtime


class ClusterClock:
    """One process's view of the leader's wall clock. local: the runtime with the machine's own clocks."""

    def __init__(self, local: Runtime) -> None:
        self._wall_clock = local.wall_clock
        self._monotonic = local.monotonic
        self.offset_s: float | None = None
        """The leader's time minus the machine's monotonic time; None while the machine's own wall clock is used."""
        self.runtime = replace(local, wall_clock=self.now_s)
        """The runtime for everything that stores a time or compares one with a stored time."""

    def now_s(self) -> float:
        """Return the leader's Unix time in seconds."""
        offset_s = self.offset_s
        return self._wall_clock() if offset_s is None else self._monotonic() + offset_s

    @property
    def skew_s(self) -> float:
        """How far the machine's wall clock is ahead of the leader's; negative if it is behind."""
        return 0.0 if self.offset_s is None else self._wall_clock() - self.now_s()

    def set_offset(self, offset_s: float | None) -> None:
        """Replace `offset_s`, with None or with the value from another process on this machine."""
        self.offset_s = offset_s

    def observe(self, leader_s: float, *, sent_s: float, received_s: float) -> None:
        """Use a reading of the leader's clock that was taken between two monotonic times.

        The estimate moves only as far as the reading proves it wrong. A delayed response therefore never makes it
        worse, and synchronized clocks show no skew.
        """
        offset_s = self._wall_clock() - self._monotonic() if self.offset_s is None else self.offset_s
        self.offset_s = min(max(offset_s, leader_s - received_s), leader_s - sent_s)
