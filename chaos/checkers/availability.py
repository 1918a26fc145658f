"""Checks that service continues during a fault, or that writes are rejected while they must be."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from statistics import median

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.simple import verdict
from holdfast.chaos.history import MONITOR, NEMESIS, Entry, operations

WRITES = ("write", "cas", "audited")


@dataclass(frozen=True)
class ServesThrough:
    """Checks that the cluster keeps serving requests each time a fault is active.

    fault: the fault's name in the history.
    within_s: a request invoked after the injection must succeed within this many real seconds, and before healing.
    pause_s: the longest allowed gap between later successes until healing; None for no limit.
    served: the kinds of requests that count; by default, writes.
    """

    fault: str
    within_s: float
    pause_s: float | None = None
    served: tuple[str, ...] = WRITES
    name: str = "serves-through"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        done = [
            (operation.invoke.time_ns, operation.done.time_ns)
            for operation in operations(entries)
            if operation.done is not None and operation.outcome == "ok" and operation.invoke.f in self.served
        ]
        held = _active_intervals(entries, self.fault)
        silent: list[object] = [
            {"from_s": round(start / 1e9, 1), "until_s": round(end / 1e9, 1)}
            for since, until in held
            for start, end in self._silent(since, until, sorted(end for begun, end in done if since <= begun))
        ]
        what = "writes" if self.served == WRITES else ", ".join(self.served)
        return verdict(
            self.name,
            silent,
            f"{what} succeeded within {self.within_s:g} s, {len(held)} times, during: {self.fault}",
            f"periods of unavailability were too long ({what}) during: {self.fault}",
            len(held),
        )

    def _silent(self, since: int, until: int, ends: Sequence[int]) -> list[tuple[int, int]]:
        """Return the outages that exceed the limits while a fault was active, from `since` to `until`.

        ends: the completion times of the successful requests. All times are in nanoseconds.
        """
        ends = [end for end in ends if end <= until]
        if not ends or ends[0] > since + self.within_s * 1e9:
            return [(since, until)]
        if self.pause_s is None:
            return []
        return [(start, end) for start, end in pairwise([*ends, until]) if end - start > self.pause_s * 1e9]


@dataclass(frozen=True)
class NoFailedRequest:
    """Checks that every request of a workload succeeded. Undecided unless it sent each of `kinds`."""

    workload: str = "applications"
    kinds: tuple[str, ...] = ("login", "renew", "read", "write")
    name: str = "no-failed-request"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        sent = [each for each in operations(entries) if each.invoke.process.startswith(f"{self.workload}-")]
        failed: list[object] = [
            {"entry": each.invoke.index, "f": each.invoke.f, "error": each.done.error if each.done else "no response"}
            for each in sent
            if each.outcome != "ok"
        ]
        counts = Counter(each.invoke.f for each in sent)
        slowest_s = max((each.done.time_s - each.invoke.time_s for each in sent if each.done), default=0.0)
        return verdict(
            self.name,
            failed,
            f"all requests succeeded ({', '.join(f'{counts[kind]} {kind}' for kind in self.kinds)}); "
            f"the slowest took {slowest_s:.2f} s",
            f"of {len(sent)} requests failed",
            min(counts[kind] for kind in self.kinds),
        )


@dataclass(frozen=True)
class RejectsWrites:
    """Checks that every write fails with `error`, from `after_s` real seconds after the injection until healing."""

    fault: str
    error: str
    after_s: float
    name: str = "refuses-writes"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        held = [(since + self.after_s * 1e9, until) for since, until in _active_intervals(entries, self.fault)]
        tried = [
            operation.done
            for operation in operations(entries)
            if operation.done is not None
            and operation.invoke.f in WRITES
            and any(since <= operation.invoke.time_ns and operation.done.time_ns <= until for since, until in held)
        ]
        wrong: list[object] = [
            {"entry": done.index, "node": done.node, "outcome": done.type, "error": done.error}
            for done in tried
            if (done.type, done.error) != ("fail", self.error)
        ]
        return verdict(
            self.name,
            wrong,
            f"{len(tried)} writes were refused with {self.error} during: {self.fault}",
            f"writes were not refused with {self.error} during: {self.fault}",
            len(tried),
        )


@dataclass(frozen=True)
class AvoidsSlowDisk:
    """Checks that, from `after_s` real seconds after the injection until healing, the fault's target is not the leader
    and its median read takes at most `read_s`. A failed read counts as slow.
    """

    fault: str
    after_s: float
    read_s: float
    name: str = "avoids-slow-disk"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        injections = {e.time_ns: e for e in entries if (e.process, e.f, e.value) == (NEMESIS, "inject", self.fault)}
        affected = {
            entry.index: entry
            for since, until in _active_intervals(entries, self.fault)
            for entry in entries
            if since + self.after_s * 1e9 <= entry.time_ns <= until
            and entry.node in injections[since].details["targets"]
        }
        states = [entry for entry in affected.values() if (entry.process, entry.f) == (MONITOR, "state")]
        leaders = sorted({state.node for state in states if state.value["role"] == "leader"})
        problems: list[object] = [{"leader": node} for node in leaders]
        reads_s = [
            each.done.time_s - each.invoke.time_s if each.done and each.outcome == "ok" else float("inf")
            for each in operations(entries)
            if each.invoke.f == "read" and each.invoke.index in affected
        ]
        median_s = median(reads_s or [0.0])
        if median_s > self.read_s:
            problems.append({"median_read": f"{median_s:.3f} s"})
        return verdict(
            self.name,
            problems,
            f"the node followed, and the median of its {len(reads_s)} reads was {median_s:.3f} s during: {self.fault}",
            f"kinds of work stayed on the slow disk during: {self.fault}",
            len(reads_s),
        )


def _active_intervals(entries: Sequence[Entry], fault: str) -> list[tuple[int, int]]:
    """Return the intervals in which the fault was active, in nanoseconds since the run began."""
    spans: list[tuple[int, int]] = []
    since: int | None = None
    for entry in entries:
        if entry.process != NEMESIS or entry.value != fault:
            continue
        if entry.f == "inject":
            since = entry.time_ns
        elif entry.f == "healing" and since is not None:
            spans.append((since, entry.time_ns))
            since = None
    return spans
