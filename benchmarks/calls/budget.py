"""The budget for the Python calls of common requests, which shows growth that the noise of CPU time would hide."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from holdfast.benchmarks.calls.count import CallCounts, outside_raft
from holdfast.benchmarks.servers.checkout import LAST_RELEASE

GROWTH_MAX = 1.03

Runs = Sequence[Mapping[str, CallCounts]]


@dataclass(frozen=True)
class Growth:
    """The calls of one kind of request outside Raft: the medians over the rounds."""

    kind: str
    calls: float
    released_calls: float

    @property
    def is_within_budget(self) -> bool:
        """Whether the calls have grown by no more than the budget allows."""
        return self.calls <= GROWTH_MAX * self.released_calls


def compare(runs: Runs, released_runs: Runs) -> list[Growth]:
    """Return the growth of each kind of request."""

    def total(rounds: Runs, kind: str) -> float:
        return median(sum(outside_raft(run[kind]).values()) for run in rounds)

    return [Growth(kind, total(runs, kind), total(released_runs, kind)) for kind in runs[0]]


def markdown(growths: Sequence[Growth]) -> str:
    """Format the comparison as a table."""
    lines = [
        f"| request | calls outside Raft | {LAST_RELEASE} | ratio, at most {GROWTH_MAX} | |",
        "|---|---|---|---|---|",
    ]
    for one in growths:
        figures = f"{one.calls:,.1f} | {one.released_calls:,.1f} | {one.calls / one.released_calls:.3f}"
        lines.append(f"| {one.kind} | {figures} | **{'pass' if one.is_within_budget else 'FAIL'}** |")
    return "\n".join(lines)
