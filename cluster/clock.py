"""The clock that decides expiration: the cluster's time, which the leader sets and every other process estimates.

A process stores it as an offset from its own monotonic clock, so reading it needs no message, and setting one machine's
wall clock does not move it.
"""

from dataclasses import replace

from holdfast.cluster.runtime import Runtime


class ClusterClock:
    """One process's view of the cluster's time. local: the runtime with the machine's own clocks."""

    def __init__(self, local: Runtime) -> None:
        self.read_wall_clock = local.wall_clock
        """Returns the machine's own Unix time."""
        self._monotonic = local.monotonic
        self.offset_s: float | None = None
        """The cluster's time minus the machine's monotonic time; None while the machine's wall clock is used."""
        self.runtime = replace(local, wall_clock=self.now_s)
        """The runtime for everything that stores a time or compares one with a stored time."""

    def now_s(self) -> float:
        """Return the cluster's Unix time in seconds."""
        offset_s = self.offset_s
        return self.read_wall_clock() if offset_s is None else self._monotonic() + offset_s

    @property
    def skew_s(self) -> float:
        """How far the machine's wall clock is ahead of the cluster's time; negative if it is behind."""
        return 0.0 if self.offset_s is None else self.read_wall_clock() - self.now_s()

    @property
    def own_offset_s(self) -> float:
        """The machine's wall clock minus its monotonic time."""
        return self.read_wall_clock() - self._monotonic()

    def set_offset(self, offset_s: float | None) -> None:
        """Replace `offset_s`, for example with the value from another process on this machine."""
        self.offset_s = offset_s

    def observe(self, leader_s: float, *, sent_s: float, received_s: float) -> None:
        """Use a reading of the leader's clock that was taken between two monotonic times.

        The estimate moves only as far as the reading proves it wrong. A delayed response therefore never makes it
        worse, and synchronized clocks show no skew.
        """
        offset_s = self.own_offset_s if self.offset_s is None else self.offset_s
        self.offset_s = min(max(offset_s, leader_s - received_s), leader_s - sent_s)
