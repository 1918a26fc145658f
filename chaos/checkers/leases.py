"""Leases: none ends before its time unless somebody ended it, and none outlives its time by more than the bound.

The bound is one of time in which somebody could take leases back: time without an unsealed leader does not count, nor
does the grace at the beginning of each leadership, as the monitor saw them.

The workload records, with the lease's name as key: f = lease (details: ttl_s) and renew (details: ttl_s), whose time
counts from somewhere between invoke and completion; end (somebody revoked it); probe (value: whether what was leased
still works).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.simple import verdict
from holdfast.chaos.history import MONITOR, Entry, Operation, operations

_S = 1e9

_SILENT_S = 2.0
"""A leader that said nothing for so long may have been none meanwhile, in seconds."""


@dataclass
class _Lease:
    """Times in ns. until_least: it must live until then. until_most: it may live until then; both by its grants."""

    until_least: float = 0.0
    until_most: float = 0.0
    ended_least: float = float("inf")
    """The earliest moment at which somebody may have ended it."""
    ended_most: float = float("inf")
    """The moment from which on somebody had ended it for certain."""
    probes: list[Operation] = field(default_factory=list)


@dataclass(frozen=True)
class LeasesKeepTime:
    """bound_s: how much longer than its time a lease may live while a node leads, grace_s: how long a node that begins
    to lead ends none because of time (real seconds), as the documentation promises."""

    bound_s: float
    grace_s: float = 15.0
    name: str = "leases-keep-time"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        """See Checker."""
        leases, led = _leases(entries), _led(entries, self.grace_s * _S)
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
            self.name, wrong, f"{len(leases)} leases expired on time", "times a lease was lost or outlived its TTL",
            looked_at,
        )  # fmt: skip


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
                lease.until_most = float("inf")  # it may have been renewed, nobody knows when
        elif invoke.f == "end" and invoke.key in leases and operation.outcome != "fail":
            lease = leases[invoke.key]
            lease.ended_least = min(lease.ended_least, invoke.time_ns)
            if operation.outcome == "ok" and done is not None:
                lease.ended_most = min(lease.ended_most, done.time_ns)
        elif invoke.f == "probe" and invoke.key in leases:
            leases[invoke.key].probes.append(operation)
    return leases


def _led(entries: Sequence[Entry], grace_ns: float) -> list[tuple[float, float]]:
    """When a node led unsealed, without the grace at each beginning; always, when nobody watched the nodes."""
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
    """How much of the time between two moments is in the spans."""
    return sum(max(0.0, min(end, to) - max(begin, since)) for since, to in spans) if begin < end else 0.0
