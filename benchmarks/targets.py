"""Evaluates results against the performance targets in `targets.yaml`."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

import msgspec
import yaml

from holdfast.benchmarks.record import Comparison, Record, Series
from holdfast.benchmarks.servers.checkout import LAST_RELEASE
from holdfast.benchmarks.servers.contract import WITH_WORKERS
from holdfast.common.yaml_loader import load_yaml

DEFAULT = Path(__file__).with_name("targets.yaml")

SCALE = "scale"
"""The workload name by which a performance target refers to the results of `holdfast-bench scale`."""

REST = "rest"
"""The workload name by which a performance target refers to an idle cluster.

Its metric `busiest_ms` is the busiest node's CPU milliseconds per second.
"""

WHOLE_RUN = "all"
"""The workload name by which a performance target refers to a whole run's totals, such as its elections."""

CALLS = "calls"
"""The workload name by which a performance target refers to the Python calls of a request outside Raft."""

MET = "**pass**"
MISSED = "**FAIL**"
NOT_MEASURED = "not measured"

_TABLE_HEAD = "| measure | target | measured | baseline | |\n|---|---|---|---|---|"

RUN_FIGURES = ("failed", "elections", "anonymous_mib")

FLEET = "fleet"
"""The suite by which a targets file can restrict a target to `holdfast-bench fleet`."""

_BASELINE_FAILURES_MAX = 0.01
"""The most failures per successful operation that a baseline may have. Failed requests inflate its cost per success."""

_RATES = ("per_second", "secrets_per_cpu_s")
"""The figures for which more is better."""

_WORKERS_RATIO = "workers_ratio"
_CALL_FIGURES = ("uncached read", "repeated read", "repeated gRPC read", "write", "login", "renewal")
_SCALE_FIGURES = ("secrets", "first get", "get", "put", "list")

_FIGURES: Mapping[str, Callable[[Series], float | None]] = {
    "cpu_us": Series.cpu_us,
    "p50_ms": lambda one: one.latencies.percentile_ms(0.5),
    "p95_ms": lambda one: one.latencies.percentile_ms(0.95),
    "p99_ms": lambda one: one.latencies.percentile_ms(0.99),
    "max_ms": lambda one: one.latencies.percentile_ms(1),
    "per_second": lambda one: one.per_second,
    "secrets_per_cpu_s": lambda one: one.secrets_per_cpu_s,
    "seconds": lambda one: one.seconds,
    "cluster_loop_share": lambda one: one.cluster_loop_share,
    "failed": lambda one: one.failures.total(),
    "elections": lambda one: one.elections,
}


class TargetsError(Exception):
    """A targets file is unreadable or invalid."""


@dataclass(frozen=True)
class Target:
    """A performance target. The header of targets.yaml describes the fields."""

    name: str
    workload: str
    figure: str
    at_most: float | None = None
    at_least: float | None = None
    beside: dict[str, float] = field(default_factory=dict)
    beside_workload: str = ""
    suite: str = ""
    server: str = ""
    headline: bool = False

    def __post_init__(self) -> None:
        figures = {SCALE: _SCALE_FIGURES, REST: ("busiest_ms",), WHOLE_RUN: RUN_FIGURES, CALLS: _CALL_FIGURES}
        if self.suite not in ("", FLEET):
            raise ValueError(f"target {self.name}: unknown benchmark suite {self.suite}")
        if self.figure not in figures.get(self.workload, (*_FIGURES, _WORKERS_RATIO)):
            raise ValueError(f"target {self.name}: unknown figure {self.figure}")
        if (self.at_most is None) + (self.at_least is None) + (not self.beside) != 2:
            raise ValueError(f"target {self.name}: set exactly one of at_most, at_least and beside")


@dataclass(frozen=True)
class Verdict:
    """The evaluation of a target.

    measured: None if the runs did not measure the value.
    baseline: the baseline that the value was divided by, if any.
    """

    target: Target
    limit: str
    measured: float | None = None
    baseline: str = ""
    reached: bool = False


def read(path: Path, suite: str = "") -> list[Target]:
    """Read the targets of a file, except those of another suite. Raises TargetsError."""
    try:
        text = path.read_text().replace("@LAST_RELEASE", f"@{LAST_RELEASE}")
        targets = msgspec.convert(load_yaml(text), list[Target])
    except (OSError, yaml.YAMLError, ValueError) as error:
        raise TargetsError(f"{path}: {error}") from error
    return [target for target in targets if target.suite in ("", suite)]


def evaluate(targets: Sequence[Target], found: Record) -> list[Verdict]:
    """Evaluate each target against the results of its server, by default the first."""
    return [_evaluate_target(target, found) for target in targets]


def evaluate_run(targets: Sequence[Target], run: Comparison) -> list[Verdict]:
    """Evaluate the targets that apply to the run."""
    return evaluate([target for target in targets if applies(target, run)], Record(run))


def applies(target: Target, run: Comparison) -> bool:
    """Return whether the run attempted the target's workloads, on its server and on a baseline if it needs one."""
    if target.workload == REST:
        return _at_rest_ms(run) is not None
    if target.workload == CALLS:
        return bool(run.calls)
    suffix = WITH_WORKERS if target.figure == _WORKERS_RATIO else ""

    def attempted(workload: str, server: str) -> bool:
        if workload in (WHOLE_RUN, *run.aborted):
            return any(summary.name == server + suffix for summary in run.servers)
        return run.of(workload, server + suffix) is not None

    if target.beside and not any(attempted(target.workload, baseline) for baseline in target.beside):
        return False
    workloads = filter(None, (target.workload, target.beside_workload))
    return all(attempted(workload, target.server or run.servers[0].name) for workload in workloads)


def markdown(verdicts: Sequence[Verdict]) -> str:
    """Format the verdicts as a Markdown table."""
    return "\n".join([_TABLE_HEAD, *map(_format_row, verdicts)])


def _format_row(verdict: Verdict) -> str:
    measured = "-" if verdict.measured is None else _format_figure(verdict.measured)
    result = NOT_MEASURED if verdict.measured is None else MET if verdict.reached else MISSED
    return f"| {verdict.target.name} | {verdict.limit} | {measured} | {verdict.baseline or '-'} | {result} |"


def _evaluate_target(target: Target, found: Record) -> Verdict:
    if target.workload == SCALE:
        measured = found.scale.figure(target.figure) if found.scale is not None else None
        return _compare_to_limit(target, measured, "" if target.figure == "secrets" else "fewer secrets")
    comparison = found.comparison
    if target.workload == REST:
        return _compare_to_limit(target, _at_rest_ms(comparison), "")
    if target.beside:
        return _evaluate_relative(target, comparison)
    measured = _figure(target, comparison, target.workload)
    if not target.beside_workload:
        return _compare_to_limit(target, measured, "")
    other = _figure(target, comparison, target.beside_workload)
    return _compare_to_limit(target, measured / other if measured and other else None, target.beside_workload)


def _at_rest_ms(comparison: Comparison | None) -> float | None:
    first = comparison.servers[0] if comparison is not None else None
    return first.busiest * 1000 if first is not None and first.busiest is not None else None


def _evaluate_relative(target: Target, comparison: Comparison | None) -> Verdict:
    """Evaluate a relative target against the first baseline server that was measured with few or no failures."""
    is_rate = target.figure in _RATES
    bound = "at least" if is_rate else "at most"
    for server, limit in target.beside.items():
        mine = _figure(target, comparison, target.workload)
        theirs = _figure(target, comparison, target.workload, server)
        if comparison is not None and mine and theirs and not _failed_often(comparison.of(target.workload, server)):
            if target.figure == "seconds" and _failed_often(comparison.of(target.workload, comparison.servers[0].name)):
                break  # rejecting the work shortens it
            ratio = _ratio(comparison, target, server) or mine / theirs
            return Verdict(target, f"{bound} {limit:g}", ratio, server, ratio >= limit if is_rate else ratio <= limit)
    return Verdict(target, " or ".join(f"{bound} {limit:g} of {server}" for server, limit in target.beside.items()))


def _failed_often(series: Series | None) -> bool:
    if series is None:
        return False
    return sum(round_.done.failed for round_ in series.rounds) > _BASELINE_FAILURES_MAX * series.operations


def _ratio(comparison: Comparison, target: Target, server: str) -> float | None:
    """Return the median, over the rounds, of the judged server's CPU time or throughput divided by that of `server`.

    Ratios are taken per round, as in the report, so that background load affects both servers alike. Returns None for
    another figure, or if a server was not measured.
    """
    mine = comparison.of(target.workload, target.server or comparison.servers[0].name)
    theirs = comparison.of(target.workload, server)
    if mine is None or theirs is None:
        return None
    if target.figure == "cpu_us":
        return median(comparison.cpu_ratios(mine, theirs) or [0.0])
    if target.figure == "per_second":
        return median(mine.throughput_ratios(theirs) or [0.0])
    return None


def _compare_to_limit(target: Target, measured: float | None, baseline: str) -> Verdict:
    if target.at_most is not None:
        limit, reached = f"at most {target.at_most:,g}", measured is not None and measured <= target.at_most
    else:
        assert target.at_least is not None
        limit, reached = f"at least {target.at_least:,g}", measured is not None and measured >= target.at_least
    return Verdict(target, limit, measured, baseline, reached)


def _figure(target: Target, comparison: Comparison | None, workload: str, server: str = "") -> float | None:
    """Return the target's metric for `server`, by default the target's server or else the first."""
    if comparison is None:
        return None
    server = server or target.server or comparison.servers[0].name
    if workload == WHOLE_RUN:
        return comparison.total(server, target.figure)
    if workload == CALLS:
        return comparison.calls.get(target.figure)
    if target.figure == _WORKERS_RATIO:
        return comparison.workers_ratio(workload, server)
    series = comparison.of(workload, server)
    if series is None or not (series.operations or target.figure == "failed"):
        return None
    return _FIGURES[target.figure](series)


def _format_figure(figure: float) -> str:
    """Format with four significant digits, or as an integer from 1,000 upwards."""
    return f"{figure:,.0f}" if figure >= 1000 else f"{figure:.4g}"
