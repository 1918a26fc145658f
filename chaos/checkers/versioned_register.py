"""An exact O(n log n) linearizability check for one versioned register.

In KV v2 every write returns its version and every read returns the version it saw. This fixes the order of writes:
version v follows version v - 1. It remains to check that this order is consistent with real time, and that each version
that no client observed can be attributed to a write with an unknown outcome. Values are unique.

Without versions the problem is NP-complete (Gibbons and Korach 1997); `tests/support/models/linearizability.py`
implements that search.
"""

import enum
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass


class OperationKind(enum.Enum):
    """The kind of a register operation."""

    READ = "read"
    WRITE = "write"
    CAS = "cas"


class OperationOutcome(enum.Enum):
    """The outcome of a register operation."""

    DONE = "done"
    NOT_DONE = "not done"
    UNKNOWN = "unknown"


@dataclass(frozen=True)
class Step:
    """One operation on the register.

    index: the index of its invoke in the history.
    called, returned: times in the same unit; `returned` is infinite if the outcome is unknown.
    version, value: what a read returned (0, None if absent), or the version a write returned and the value it wrote.
    expected: the version that a CAS expected.
    """

    index: int
    kind: OperationKind
    outcome: OperationOutcome
    called: float
    returned: float = math.inf
    version: int = 0
    value: object = None
    expected: int = 0


@dataclass(frozen=True)
class Violation:
    """The reason why a register's history is not linearizable. indices: the operations involved."""

    reason: str
    indices: Sequence[int]


class _Refuted(Exception):
    def __init__(self, reason: str, *steps: Step) -> None:
        super().__init__(reason)
        self.violation = Violation(reason, [step.index for step in steps])


def refute(steps: Iterable[Step]) -> Violation | None:
    """Return a violation if no order of the operations explains the results, otherwise None."""
    try:
        _Register(
            [
                step
                for step in steps
                if not (step.kind is OperationKind.READ and step.outcome is not OperationOutcome.DONE)
            ]
        ).check()
    except _Refuted as refuted:
        return refuted.violation
    return None


class _Register:
    def __init__(self, steps: Sequence[Step]) -> None:
        self._reads = [step for step in steps if step.kind is OperationKind.READ]
        self._writes: dict[int, Step] = {}
        self._unknown: dict[object, Step] = {}
        self._failed: dict[object, Step] = {}
        for step in steps:
            if step.kind is not OperationKind.READ:
                self._take(step)

    def _take(self, step: Step) -> None:
        if step.outcome is OperationOutcome.UNKNOWN:
            self._unknown[step.value] = step
        elif step.outcome is OperationOutcome.NOT_DONE:
            self._failed[step.value] = step
        else:
            if step.version < 1:
                raise _Refuted(f"a write returned version {step.version}", step)
            if step.kind is OperationKind.CAS and step.version != step.expected + 1:
                raise _Refuted(f"a cas on version {step.expected} returned version {step.version}", step)
            if (other := self._writes.get(step.version)) is not None:
                raise _Refuted(f"two writes returned version {step.version}", other, step)
            self._writes[step.version] = step

    def check(self) -> None:
        for read in self._reads:
            self._explain(read)
        self._fill_gaps()
        self._respect_time()

    def _explain(self, read: Step) -> None:
        """Attribute a read to a write. If that write's outcome was unknown, treat it as applied from now on."""
        if read.version == 0:
            if read.value is not None:
                raise _Refuted("a value was read from a register that has no version", read)
            return
        write = self._writes.get(read.version)
        if write is None:
            write = self._unknown.pop(read.value, None)
            if write is None:
                if (failed := self._failed.get(read.value)) is not None:
                    raise _Refuted("a read returned a value whose write had definitely failed", failed, read)
                raise _Refuted(f"version {read.version} was read with a value that was never written", read)
            if write.kind is OperationKind.CAS and write.expected != read.version - 1:
                raise _Refuted(f"a cas on version {write.expected} created version {read.version}", write, read)
            self._writes[read.version] = write
        elif write.value != read.value:
            raise _Refuted(f"version {read.version} has two values", write, read)
        if read.returned < write.called:
            raise _Refuted(f"version {read.version} was read before it was written", read, write)

    def _fill_gaps(self) -> None:
        """Match each version that no client saw with a write whose outcome is unknown.

        That write must have been invoked before any later version was observed, which gives each version a deadline.
        The deadlines increase with the version, so giving each version in turn the earliest remaining write finds a
        matching whenever one exists. A check-and-set can create only the version after its expected one, so for that
        version it is preferred to a plain write.
        """
        top = max([0, *self._writes, *(read.version for read in self._reads)])
        limits: dict[int, Step | None] = {}
        ends = self._earliest_ends()
        soonest: Step | None = None
        for version in range(top, 0, -1):
            if version not in self._writes:
                limits[version] = soonest
            end = ends.get(version)
            if end is not None and (soonest is None or end.returned < soonest.returned):
                soonest = end
        swaps: dict[int, list[Step]] = {}
        free: list[Step] = []
        for step in sorted(self._unknown.values(), key=lambda step: step.called):
            (free if step.kind is OperationKind.WRITE else swaps.setdefault(step.expected + 1, [])).append(step)
        free.reverse()
        for version in sorted(limits):
            limit = limits[version]
            until = math.inf if limit is None else limit.returned
            swap = swaps.get(version)
            if swap and swap[0].called <= until:
                self._writes[version] = swap[0]
            elif free and free[-1].called <= until:
                self._writes[version] = free.pop()
            else:
                raise _Refuted(f"no operation can have written version {version}", *([] if limit is None else [limit]))

    def _earliest_ends(self) -> dict[int, Step]:
        """Return, per version, the operation that completed first."""
        ends = dict(self._writes)
        for read in self._reads:
            if read.version not in ends or read.returned < ends[read.version].returned:
                ends[read.version] = read
        return ends

    def _latest_starts(self) -> dict[int, Step]:
        """Return, per version, the operation that was invoked last."""
        starts = dict(self._writes)
        for read in self._reads:
            if read.version not in starts or read.called > starts[read.version].called:
                starts[read.version] = read
        return starts

    def _respect_time(self) -> None:
        """Check that no operation on a version completed before an operation on an earlier version began."""
        starts, ends = self._latest_starts(), self._earliest_ends()
        latest: Step | None = None
        for version in sorted(starts):
            end = ends[version]
            if latest is not None and end.returned < latest.called:
                raise _Refuted(
                    f"an operation took effect on an earlier version although it began after version {version}"
                    " had been read or written: a stale read, or a write that was lost",
                    end,
                    latest,
                )
            if latest is None or starts[version].called > latest.called:
                latest = starts[version]
