"""The figures in a chaos run's report: outage length, time to seal, error counts and latencies."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from holdfast.chaos.checkers.contract import Evidence
from holdfast.chaos.checkers.recovery import is_fault, time_to_serve_s
from holdfast.chaos.checkers.simple import NothingLost, NothingStale
from holdfast.chaos.history import MONITOR, NEMESIS, Entry, operations

WRITES = ("write", "cas", "audited", "lease")


@dataclass(frozen=True)
class Figure:
    """A figure in a run's report, computed by a function of the run's history."""

    name: str
    of: Callable[[Sequence[Entry]], float | int | str | None]

    def measure(self, entries: Sequence[Entry], evidence: Evidence) -> float | int | str | None:  # noqa: ARG002
        return self.of(entries)


def _count(outcome: str | None) -> Callable[[Sequence[Entry]], int]:
    def count(entries: Sequence[Entry]) -> int:
        return sum(1 for operation in operations(entries) if outcome in (None, operation.outcome))

    return count


def phase_ns(entries: Sequence[Entry], phase: str) -> int | None:
    """Return the time at which a phase of the run began."""
    return next((e.time_ns for e in entries if e.process == "runner" and e.f == "phase" and e.value == phase), None)


def unavailable_s(entries: Sequence[Entry]) -> float | None:
    """Return the longest time without a successful write during the faults and healing phases, in real seconds."""
    begin, end = phase_ns(entries, "faults"), phase_ns(entries, "final")
    if begin is None:
        return None
    last = begin
    longest = 0
    for entry in entries:
        if (
            entry.type == "ok"
            and entry.f in WRITES
            and entry.time_ns >= begin
            and (end is None or entry.time_ns <= end)
        ):
            longest = max(longest, entry.time_ns - last)
            last = entry.time_ns
    if end is not None:
        longest = max(longest, end - last)
    return round(longest / 1e9, 2)


def time_to_seal_s(entries: Sequence[Entry]) -> float | None:
    """Return the real seconds from a fault until the first node sealed itself, or None if none did.

    It counts from the latest fault before that. A node that is sealed because it has restarted does not count.
    """
    fault: Entry | None = None
    unsealed: set[str] = set()
    for entry in entries:
        if is_fault(entry):
            fault = entry
        elif entry.process == NEMESIS and entry.f == "started":
            unsealed.discard(entry.node)
        elif entry.process == MONITOR and entry.f == "state":
            if entry.value.get("sealed") is False:
                unsealed.add(entry.node)
            elif entry.value.get("sealed") and entry.node in unsealed and fault is not None:
                return round((entry.time_ns - fault.time_ns) / 1e9, 2)
    return None


def rejections(entries: Sequence[Entry]) -> str:
    """Summarize the failed and indeterminate operations by error class."""
    counts = Counter(entry.error for entry in entries if entry.op is not None and entry.type != "ok" and entry.error)
    return ", ".join(f"{name} {count}" for name, count in counts.most_common()) or "none"


def latency_ms(share: float) -> Callable[[Sequence[Entry]], float | None]:
    """Return a function that computes a latency percentile (nearest rank) of successful operations, in ms."""

    def of(entries: Sequence[Entry]) -> float | None:
        took = sorted(
            op.done.time_ns - op.invoke.time_ns for op in operations(entries) if op.outcome == "ok" and op.done
        )
        return round(took[min(len(took) - 1, int(len(took) * share))] / 1e6, 2) if took else None

    return of


def _violation_counter(checker: NothingLost | NothingStale) -> Callable[[Sequence[Entry]], int]:
    def count(entries: Sequence[Entry]) -> int:
        violations = checker.check(entries, Evidence(Path(), {})).details.get("count", 0)
        return int(violations)

    return count


def _serving(entries: Sequence[Entry]) -> float | None:
    took = time_to_serve_s(entries)
    return None if took is None else round(took, 2)


OPERATIONS = Figure("operations", _count(None))
DONE = Figure("done", _count("ok"))
FAILED = Figure("failed", _count("fail"))
UNKNOWN = Figure("unknown", _count("info"))
UNAVAILABLE = Figure("unavailable_s", unavailable_s)
TIME_TO_SEAL = Figure("time_to_seal_s", time_to_seal_s)
TIME_TO_SERVE = Figure("time_to_serve_s", _serving)
LOST = Figure("lost", _violation_counter(NothingLost()))
STALE = Figure("stale", _violation_counter(NothingStale()))
REJECTIONS = Figure("refusals", rejections)
P50 = Figure("p50_ms", latency_ms(0.50))
P99 = Figure("p99_ms", latency_ms(0.99))

ALWAYS = (OPERATIONS, DONE, FAILED, UNKNOWN, UNAVAILABLE, TIME_TO_SEAL, TIME_TO_SERVE, LOST, STALE, P50, P99)
"""The measures that every report includes."""
