"""Checks that no lease expires early unless it is revoked, and that none outlives its TTL by more than a bound.

The bound counts only time in which leases could be revoked. It excludes time without an unsealed leader and the grace
period at the start of each leadership, as observed by the monitor.

The workload records these operations, with the lease's name as the key:
`lease` and `renew` (details: ttl_s): the TTL starts at some point between invoke and completion.
`end`: a revocation.
`probe`: the value says whether the leased credential still works.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.simple import verdict
from holdfast.chaos.history import MONITOR, Entry, Operation, operations

_S = 1e9

_SILENT_S = 2.0
"""A leader that did not respond for this many seconds may have lost leadership in between."""


@dataclass
class _Lease:
    """Bounds on a lease's lifetime, in ns. until_least, until_most: the earliest and latest possible expiry."""

    until_least: float = 0.0
    until_most: float = 0.0
    ended_least: float = float("inf")
    """The earliest time at which the lease may have been revoked."""
    ended_most: float = float("inf")
    """The time by which the lease had definitely been revoked."""
    probes: list[Operation] = field(default_factory=list)


@dataclass(frozen=True)
class LeasesKeepTime:
    """Checks lease expiry against the documented limits, in real seconds.

    bound_s: how long a lease may outlive its TTL while there is a leader.
    grace_s: how long a new leader waits before it expires leases.
    """

    bound_s: float
    grace_s: float = 15.0
    name: str = "leases-keep-time"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        leases, led = _leases(entries), _leader_intervals(entries, self.grace_s * _S)
        wrong: list[object] = []
        looked_at = 0
        for key, lease in leases.items():
            for probe in lease.probes:
                if probe.done is None or probe.done.type != "ok":
                    continue
                looked_at += 1
                alive, began, ended = bool(probe.done.value), probe.invoke.time_ns, probe.done.time_ns
                outlived_s = _overlap(led, min(lease.until_most, lease.ended_most), began) / _S - self.bound_s
                if alive and outlived_s > 0:
                    wrong.append({"lease": key, "entry": probe.invoke.index, "outlived_s": round(outlived_s, 3)})
                elif not alive and ended < min(lease.until_least, lease.ended_least):
                    wrong.append({"lease": key, "entry": probe.invoke.index, "lost": True})
        return verdict(
            self.name,
            wrong,
            f"{len(leases)} leases expired on time",
            "times a lease was lost or outlived its TTL",
            looked_at,
        )


def _leases(entries: Sequence[Entry]) -> dict[str, _Lease]:
    leases: dict[str, _Lease] = {}
    for operation in operations(entries):
        invoke, done = operation.invoke, operation.done
        if invoke.f in ("lease", "renew"):
            lease = leases.setdefault(invoke.key, _Lease())
            if operation.outcome == "ok" and done is not None:
                ttl = float(done.details["ttl_s"]) * _S
                lease.until_least = max(lease.until_least, invoke.time_ns + ttl)
                lease.until_most = max(lease.until_most, done.time_ns + ttl)
            elif operation.outcome == "info" and invoke.f == "renew":
                lease.until_most = float("inf")  # it may have been renewed at an unknown time
        elif invoke.f == "end" and invoke.key in leases and operation.outcome != "fail":
            lease = leases[invoke.key]
            lease.ended_least = min(lease.ended_least, invoke.time_ns)
            if operation.outcome == "ok" and done is not None:
                lease.ended_most = min(lease.ended_most, done.time_ns)
        elif invoke.f == "probe" and invoke.key in leases:
            leases[invoke.key].probes.append(operation)
    return leases


def _leader_intervals(entries: Sequence[Entry], grace_ns: float) -> list[tuple[float, float]]:
    """Return the intervals in which an unsealed leader could expire leases, in nanoseconds.

    The grace period at the start of each leadership is excluded. If the history has no node states, the result is one
    unbounded interval.
    """
    led: list[tuple[float, float]] = []
    watched, leader, highest, since, seen = False, ("", -1), -1, 0.0, 0.0
    for entry in entries:
        if entry.process != MONITOR or entry.f != "state" or not isinstance(entry.value, dict):
            continue
        watched = True
        term = entry.value["term"]
        highest = max(highest, term)
        if entry.value["role"] != "leader" or entry.value["sealed"] is not False or term < highest:
            continue
        if leader != (entry.node, term) or entry.time_ns - seen > _SILENT_S * _S:
            led.append((since + grace_ns, seen))
            leader, since = (entry.node, term), entry.time_ns
        seen = entry.time_ns
    led.append((since + grace_ns, seen))
    return led if watched else [(0.0, float("inf"))]


def _overlap(spans: Sequence[tuple[float, float]], begin: float, end: float) -> float:
    """Return how much of the interval from `begin` to `end` the spans cover."""
    return sum(max(0.0, min(end, to) - max(begin, since)) for since, to in spans) if begin < end else 0.0
