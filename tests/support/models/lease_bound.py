"""Checks the delay of lease revocations against the documented bound.

The bound is SLOT_S + TICK_S, plus the leader's write and the queue ahead of it at the observed rate. Only time in which
a leader could revoke leases counts.
"""

import bisect
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from holdfast.core.leases.expiration_manager import TICK_S
from holdfast.core.leases.revocation import PROPOSE_S
from holdfast.core.leases.times import SLOT_S

SOON_S = SLOT_S + TICK_S
"""The maximum revocation delay without a queue, in seconds."""

PIECE_S = PROPOSE_S
"""The maximum duration of a leader's write, in seconds. It is also the window for measuring the queue's rate."""


@dataclass(frozen=True)
class Ended:
    """An expired and revoked lease.

    ended_s: its latest possible expiry, in Unix time.
    taken_s: when the engine revoked it, in Unix time.
    """

    ended_s: float
    taken_s: float


class Led:
    """A clock that stops while no leader can revoke leases. absences: those intervals, in Unix time."""

    def __init__(self, absences: Iterable[tuple[float, float]]) -> None:
        self._ends: list[float] = []
        self._begins: list[float] = []
        self._before: list[float] = [0.0]
        for begin, end in sorted(absences):
            if self._ends and begin <= self._ends[-1]:
                gained = max(0.0, end - self._ends[-1])
                self._ends[-1] += gained
                self._before[-1] += gained
            else:
                self._begins.append(begin)
                self._ends.append(end)
                self._before.append(self._before[-1] + end - begin)

    def __call__(self, moment_s: float) -> float:
        """Unix time, less all absences before it, in seconds."""
        count = bisect.bisect_right(self._begins, moment_s)
        inside = max(0.0, self._ends[count - 1] - moment_s) if count else 0.0
        return moment_s - self._before[count] + inside


@dataclass(frozen=True)
class Lateness:
    """The measured revocation delays.

    late_s: the wall-clock delays, sorted.
    over_s: the largest excess over the bound; negative if there is none.
    queued_max: the peak queue length.
    rate_per_s, slowest_per_s: revocations per second while the queue was not empty, on average and in the slowest
    window of PIECE_S; 0 if the queue never lasted that long.
    """

    late_s: Sequence[float]
    over_s: float
    queued_max: int
    rate_per_s: float
    slowest_per_s: float


def lateness(leases: Sequence[Ended], led: Led) -> Lateness:
    """Compare leases with the bound. They must include every revoked lease."""
    due = sorted(led(lease.ended_s) + SOON_S for lease in leases)
    taken = sorted(led(lease.taken_s) for lease in leases)

    def waiting(moment: float) -> int:
        return bisect.bisect_right(due, moment) - bisect.bisect_right(taken, moment)

    speeds, at = list[float](), due[0]
    while at + PIECE_S <= taken[-1]:
        if waiting(at) > 0 and waiting(at + PIECE_S) > 0:
            count = bisect.bisect_right(taken, at + PIECE_S) - bisect.bisect_right(taken, at)
            speeds.append(count / PIECE_S)
        at += PIECE_S
    slowest = min(speeds, default=0.0)
    over = float("-inf")
    for lease in leases:
        ended, took = led(lease.ended_s), led(lease.taken_s)
        # Leases in one slot are revoked in any order, so the whole slot may be ahead of this lease.
        before = bisect.bisect_right(due, ended + SOON_S + SLOT_S) - bisect.bisect_right(taken, ended)
        queue_s = max(0, before) / slowest if slowest else 0.0
        over = max(over, took - ended - (SOON_S + PIECE_S + queue_s))
    return Lateness(
        late_s=sorted(lease.taken_s - lease.ended_s for lease in leases),
        over_s=over,
        queued_max=max(waiting(moment) for moment in due),
        rate_per_s=sum(speeds) / len(speeds) if speeds else 0.0,
        slowest_per_s=slowest,
    )
