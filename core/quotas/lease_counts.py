"""Upper bounds on the number of leases under each quota, maintained without tracking expirations.

A tally is the result of the last count of stored leases, plus all leases that were in flight when it began or were
issued since. It may be too high, because it includes leases that have ended, but never too low. The next count corrects
it.
"""

from collections.abc import Sequence
from typing import NamedTuple

TALLIES_MAX = 10_000
"""The most lease quotas whose counts are cached. At the limit all counts are dropped and recomputed on demand."""


class QuotaTarget(NamedTuple):
    """The leases that a quota covers: those of a namespace under `path` and not under any path in `without`.

    Paths match in whole segments. namespace: its full path.
    """

    namespace: str
    path: str
    without: frozenset[str]

    def holds(self, path: str) -> bool:
        """Return whether the quota covers a lease issued at this full path."""
        if not path.startswith(self.namespace):
            return False
        target = path[len(self.namespace) :]
        while target != self.path:
            if target in self.without or not target:
                return False
            target = target.rpartition("/")[0]
        return True


class _Tally:
    """An upper bound on the number of leases under one quota. The bound is `given + counted`.

    given: the running total of leases that were admitted and are not known to have failed.
    counted: the result of the last count of stored leases, minus the leases in `given` that were already issued when
        that count began; None before the first count.
    again_at_s: the earliest time for the next count.
    """

    __slots__ = ("again_at_s", "counted", "given")

    def __init__(self) -> None:
        self.given = 0
        self.counted: int | None = None
        self.again_at_s = float("-inf")


class LeaseReservation:
    """A request's reservation for a lease at a full path.

    rejected_by: the name and namespace ID of the quota that last rejected it.
    """

    __slots__ = ("path", "rejected_by", "tallies")

    def __init__(self, path: str) -> None:
        self.path = path
        self.rejected_by: tuple[str, str] | None = None
        self.tallies: list[_Tally] = []


class Count(NamedTuple):
    """A recount of a quota's stored leases that is in progress.

    before: the number of leases that the quota had admitted when the recount began, excluding reservations in flight.
    """

    tally: _Tally
    before: int


class LeaseCounts:
    """An in-memory upper bound on the number of leases under each quota, and the lease reservations in flight."""

    def __init__(self) -> None:
        self._tallies: dict[QuotaTarget, _Tally] = {}
        self._targets_by_path: dict[str, set[QuotaTarget]] = {}
        self._in_flight: set[LeaseReservation] = set()

    def take(self, reservation: LeaseReservation, limits: Sequence[tuple[QuotaTarget, int]]) -> QuotaTarget | None:
        """Reserve a lease under all given limits or under none. Idempotent for the same reservation.

        Return None on success, and otherwise the target of a quota that is full or has not been counted yet.
        """
        tallies = [self._tally(target) for target, _ in limits]
        new = [tally for tally in tallies if tally not in reservation.tallies]
        for tally, (target, maximum) in zip(tallies, limits, strict=True):
            if tally in new and (tally.counted is None or tally.given + tally.counted >= maximum):
                return target
        for tally in new:
            tally.given += 1
        reservation.tallies += new
        self._in_flight.add(reservation)
        if self._tallies:
            self._drop_outdated(reservation)
        return None

    def ended(self, reservation: LeaseReservation, *, given: bool) -> None:
        """Finish a reservation. given: whether the lease was, or may have been, issued."""
        self._in_flight.discard(reservation)
        if not given:
            for tally in reservation.tallies:
                tally.given -= 1
        reservation.tallies = []

    def wait_s(self, target: QuotaTarget, now: float) -> float:
        """Return the seconds until a quota's leases may be counted again. now: monotonic seconds."""
        return max(0.0, self._tally(target).again_at_s - now)

    def begin(self, target: QuotaTarget) -> Count:
        """Begin a count. The caller then counts the stored leases and calls `finish`.

        The count need not be a snapshot: it may or may not include leases that are issued or end meanwhile.
        """
        tally, in_flight = self._tally(target), 0
        for reservation in self._in_flight:
            if not target.holds(reservation.path):
                continue
            in_flight += 1
            if tally not in reservation.tallies:  # admitted before this tally existed
                reservation.tallies.append(tally)
        return Count(tally, tally.given - in_flight)

    def finish(self, count: Count, leases: int, *, again_at_s: float) -> None:
        """Store the result of a count. again_at_s: the earliest time for the next count."""
        count.tally.counted = leases - count.before
        count.tally.again_at_s = again_at_s

    def clear(self) -> None:
        """Drop the cached lease counts of all quotas. Reservations in flight are retained."""
        self._tallies.clear()
        self._targets_by_path.clear()

    def _drop_outdated(self, reservation: LeaseReservation) -> None:
        """Drop the tallies that cover a lease without counting it. Their quotas were changed, and may come back."""
        segments = reservation.path.split("/")
        for length in range(len(segments) + 1):
            targets = self._targets_by_path.get("/".join(segments[:length]), set())
            for target in list(targets):
                if target.holds(reservation.path) and self._tallies[target] not in reservation.tallies:
                    targets.remove(target)
                    del self._tallies[target]

    def _tally(self, target: QuotaTarget) -> _Tally:
        tally = self._tallies.get(target)
        if tally is None:
            if len(self._tallies) >= TALLIES_MAX:
                self.clear()
            tally = self._tallies[target] = _Tally()
            path = (target.namespace + target.path).removesuffix("/")
            self._targets_by_path.setdefault(path, set()).add(target)
        return tally
