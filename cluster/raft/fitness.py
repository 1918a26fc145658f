"""What makes a node a poor leader, and how long that counts. `succession.py` ranks the voters by it.

A set of impairments is the sum of their values, so the smaller of two sums is the fitter node.
"""

import enum
import math
from dataclasses import dataclass
from functools import cache

from holdfast.cluster.raft.timing import Timing


class Impairment(enum.IntEnum):
    """A reason why a node should not lead. Each is worse than all earlier ones together.

    The values are part of the wire format, and the names of the API.
    """

    DISK_SLOW = 1
    CLOCK_SKEWED = 2
    DISK_LOW = 4
    AUDIT_FAILED = 8
    RESTORING = 32
    """The node waits for the snapshot file of a restore."""
    SEALED = 64


CANNOT_SERVE = Impairment.SEALED | Impairment.RESTORING


@cache
def list_impairments(impairments: int) -> tuple[Impairment, ...]:
    """Return the members of a set, the worst first."""
    return tuple(each for each in reversed(Impairment) if impairments & each)


@dataclass
class _Episode:
    began_s: float
    hold_s: float
    ended_s: float = math.inf


class ImpairmentHistory:
    """The impairments that the node's other components report. Times are monotonic seconds.

    One counts against a leader only once it has lasted, and against a successor for a while after it has ended. That
    while doubles with each relapse, so nodes whose impairments come and go soon stop exchanging the leadership.
    """

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self._episodes: dict[Impairment, _Episode] = {}
        self.current = 0

    def record(self, impairment: Impairment, now_s: float, *, is_impaired: bool) -> bool:
        """Record whether the node has an impairment. Return whether that has changed."""
        if is_impaired == bool(self.current & impairment):
            return False
        self.current ^= impairment
        timing = self._timing
        previous = self._episodes.get(impairment)
        if previous is not None and not is_impaired:
            previous.ended_s = now_s
        elif previous is not None and now_s - previous.ended_s < 2 * timing.recovery_hold_s_max:
            self._episodes[impairment] = _Episode(now_s, min(2 * previous.hold_s, timing.recovery_hold_s_max))
        else:
            self._episodes[impairment] = _Episode(now_s, timing.recovery_hold_s)
        return True

    def lasting(self, now_s: float) -> int:
        """Return the current impairments that began at least `impairment_s` ago."""
        impairments = 0
        for impairment, episode in self._episodes.items():
            if now_s - episode.began_s >= self._timing.impairment_s:
                impairments |= impairment
        return impairments & self.current

    def recent(self, now_s: float) -> int:
        """Return the current impairments, and those that ended too recently to trust this node."""
        impairments = 0
        for impairment, episode in self._episodes.items():
            if now_s < episode.ended_s + episode.hold_s:
                impairments |= impairment
        return impairments
