"""Decides on the leader which time the cluster uses: that of a majority of the voters' wall clocks.

Each wall clock is expressed as an offset from the leader's monotonic clock, so that readings of different ages compare.
"""

import enum
from collections.abc import Collection, Sequence
from statistics import median_low
from typing import NamedTuple

from holdfast.cluster.clock import ClusterClock

AGREEMENT_S = 5.0
"""Two clocks agree if they differ by at most this."""

REPORT_VALID_S = 10.0
"""How long the leader uses a follower's latest report."""

BRIDGE_S = 10.0
"""The running time for which the leader waits for agreement, before its own clock decides."""

_TURN_S_MAX = 2.0
"""A longer time between two decisions was a pause, during which no report could arrive."""

_JITTER_S = 0.25
"""Reports vary with the network's delay, which must not move the cluster's time back and forth."""


class Agreement(enum.StrEnum):
    """What the cluster's time rests on."""

    PENDING = enum.auto()
    """The leader awaits reports. An earlier time continues on the monotonic clock."""
    MAJORITY = enum.auto()
    NONE = enum.auto()
    """The leader's wall clock decides."""


class _Report(NamedTuple):
    offset_s: float
    received_s: float


def find_confirmed(offsets_s: Sequence[float], voters: int) -> list[float]:
    """Return the clocks with which a majority of all voters agree."""
    return [one for one in offsets_s if sum(abs(one - other) <= AGREEMENT_S for other in offsets_s) > voters // 2]


class ClockAgreement:
    """Sets the `ClusterClock` during one leadership."""

    def __init__(self, clock: ClusterClock, node_id: str) -> None:
        self._clock = clock
        self._monotonic = clock.runtime.monotonic
        self._node_id = node_id
        self._reports: dict[str, _Report] = {}
        self._decided_s = self._monotonic()
        self._waited_s = 0.0

    def report(self, node_id: str, offset_s: float) -> None:
        """Record a follower's wall clock."""
        self._reports[node_id] = _Report(offset_s, self._monotonic())

    def find_offset_s(self, node_id: str) -> float | None:
        """Return a follower's wall clock, or None without a recent report."""
        report = self._reports.get(node_id)
        if report is None or self._monotonic() - report.received_s > REPORT_VALID_S:
            return None
        return report.offset_s

    def decide(self, voters: Collection[str]) -> Agreement:
        """Set the cluster's time. Call this about once a second."""
        now_s = self._monotonic()
        self._waited_s += min(now_s - self._decided_s, _TURN_S_MAX)
        self._decided_s = now_s
        wall_s = self._clock.read_wall_clock()  # only once: it may step between two readings
        read_s = self._monotonic()
        own_s = wall_s - read_s
        offsets_s = [own_s if voter == self._node_id else self.find_offset_s(voter) for voter in voters]
        confirmed = find_confirmed([one for one in offsets_s if one is not None], len(voters))
        if not confirmed:
            if self._waited_s < BRIDGE_S:
                return Agreement.PENDING
            self._clock.observe(wall_s, sent_s=now_s, received_s=read_s)
            return Agreement.NONE
        self._waited_s = 0.0
        if own_s not in confirmed:
            self._follow(median_low(confirmed))
        elif len(voters) == 1:
            self._clock.set_offset(None)
        else:
            self._clock.observe(wall_s, sent_s=now_s, received_s=read_s)
        return Agreement.MAJORITY

    def _follow(self, offset_s: float) -> None:
        if self._clock.offset_s is None or abs(offset_s - self._clock.offset_s) > _JITTER_S:
            self._clock.set_offset(offset_s)
