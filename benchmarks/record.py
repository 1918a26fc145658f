"""The raw benchmark results as stored in a file. Everything in a report is computed from them."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from statistics import median
from typing import Any

import msgspec

from holdfast.benchmarks.histogram import Histogram
from holdfast.benchmarks.load import LoadResult
from holdfast.benchmarks.machine import Machine
from holdfast.benchmarks.servers.contract import WITH_WORKERS
from holdfast.benchmarks.workloads.contract import Plan


@dataclass(frozen=True)
class Round:
    """A few seconds of one workload on one server.

    server_cpu_s, resident_mib: totals over the server's processes, or None if the processes are unknown.
        With `Workload.measures_client`, the CPU time is the client's.
    thread_cpu_s: the CPU time of the busiest thread.
    loop_cpu_s, node_cpu_s: the CPU time of the busiest main thread, which runs Raft in Holdfast, and of its whole node.
    """

    done: LoadResult
    server_cpu_s: float | None
    resident_mib: float | None
    thread_cpu_s: float | None = None
    loop_cpu_s: float | None = None
    node_cpu_s: float | None = None

    def cpu_us(self, at_rest: float = 0.0) -> float | None:
        """Return the server CPU microseconds per operation, after subtracting `at_rest` CPU seconds per second."""
        if self.server_cpu_s is None or not self.done.operations:
            return None
        return (self.server_cpu_s - at_rest * self.done.wall_s) / self.done.operations * 1e6


@dataclass(frozen=True)
class Series:
    """All timed rounds of one benchmark workload on one server.

    Rates and CPU times are medians over the rounds; latencies are pooled.

    warm_up_failures: the failures before the first timed round, by reason.
    background_cpu_s: the server's CPU time during the timed rounds of the other servers.
    elections: the increase of the Raft term during the workload, if it is known.
    other_cores: the cores that other programs used during the workload, on average.
    """

    workload: str
    server: str
    rounds: Sequence[Round]
    warm_up_failures: Mapping[str, int] = field(default_factory=dict)
    background_cpu_s: float = 0.0
    elections: int | None = None
    other_cores: float | None = None

    def cpu_us(self, at_rest: float = 0.0) -> float | None:
        """Return the server's CPU microseconds per operation, as the median over the rounds."""
        figures = [figure for round_ in self.rounds if (figure := round_.cpu_us(at_rest)) is not None]
        return median(figures) if figures else None

    @property
    def total_cpu_us(self) -> float | None:
        """The mean CPU microseconds per operation, including background work.

        The median omits work that is deferred until after a round or that occurs in few rounds, such as a compaction.
        """
        in_rounds_s = sum(round_.server_cpu_s or 0.0 for round_ in self.rounds)
        if not in_rounds_s or not self.operations:
            return None
        return (in_rounds_s + self.background_cpu_s) / self.operations * 1e6

    @property
    def thread_us(self) -> float | None:
        """CPU time of the busiest thread for each operation, in microseconds."""
        rounds = [round_ for round_ in self.rounds if round_.thread_cpu_s and round_.done.operations]
        return (
            median(round_.thread_cpu_s / round_.done.operations for round_ in rounds if round_.thread_cpu_s) * 1e6
            if rounds
            else None
        )

    @property
    def loop_us(self) -> float | None:
        """The CPU microseconds per operation of the busiest main thread."""
        figures = [r.loop_cpu_s / r.done.operations for r in self.rounds if r.loop_cpu_s and r.done.operations]
        return median(figures) * 1e6 if figures else None

    @property
    def loop_share(self) -> float | None:
        """The busiest main thread's share of the CPU time of its node, including the node's worker processes."""
        figures = [r.loop_cpu_s / r.node_cpu_s for r in self.rounds if r.loop_cpu_s and r.node_cpu_s]
        return median(figures) if figures else None

    @property
    def cluster_loop_share(self) -> float | None:
        """The busiest main thread's share of the CPU time of all nodes. When state changes, that is the leader's."""
        figures = [r.loop_cpu_s / r.server_cpu_s for r in self.rounds if r.loop_cpu_s and r.server_cpu_s]
        return median(figures) if figures else None

    @property
    def seconds(self) -> float:
        """The duration of a round."""
        return median(round_.done.wall_s for round_ in self.rounds)

    @property
    def secrets_per_cpu_s(self) -> float | None:
        """Secrets read or written for each second of the server's CPU time."""
        figures = [round_.done.secrets / round_.server_cpu_s for round_ in self.rounds if round_.server_cpu_s]
        return median(figures) if figures else None

    @property
    def client_cpu_us(self) -> float:
        """The load generator's CPU time per operation, in microseconds."""
        return median(round_.done.client_cpu_s / max(1, round_.done.operations) for round_ in self.rounds) * 1e6

    @property
    def per_second(self) -> float:
        """Operations per second."""
        return median(round_.done.operations / round_.done.wall_s for round_ in self.rounds)

    def throughput_ratios(self, other: Series) -> list[float]:
        """Return the operations per second divided by those of `other`, for each pair of corresponding rounds."""
        pairs = ((mine.done, theirs.done) for mine, theirs in zip(self.rounds, other.rounds, strict=True))
        return [
            (mine.operations / mine.wall_s) / (theirs.operations / theirs.wall_s)
            for mine, theirs in pairs
            if theirs.operations
        ]

    @property
    def operations(self) -> int:
        """The number of successful operations in all rounds."""
        return sum(round_.done.operations for round_ in self.rounds)

    @property
    def failures(self) -> Counter[str]:
        """The number of failures by reason, including those of the warm-up."""
        return sum((Counter(round_.done.failures) for round_ in self.rounds), Counter(self.warm_up_failures))

    @property
    def latencies(self) -> Histogram:
        """The latency histogram of all rounds together."""
        return sum((round_.done.latencies for round_ in self.rounds), Histogram())

    @property
    def resident_mib(self) -> float | None:
        """The memory of all the server's processes after the last round."""
        return self.rounds[-1].resident_mib


@dataclass(frozen=True)
class ServerSummary:
    """A server in a comparison, with its idle CPU usage in seconds per second (None if unknown).

    at_rest: the total over its processes.
    busiest: the usage of its busiest process.
    elections: the increase of the Raft term during the workloads.
    anonymous_mib: the highest memory usage of all its processes, without mapped files.
    version: the version of a server other than Holdfast.
    first_anonymous_mib: its memory without mapped files after the first workload, before any later one inflates it.
    """

    name: str
    at_rest: float | None
    busiest: float | None = None
    elections: int | None = None
    anonymous_mib: float | None = None
    version: str = ""
    first_anonymous_mib: float | None = None


@dataclass(frozen=True)
class FleetSize:
    """The size of a fleet.

    policies: also the number of applications, since each has one policy.
    names: the number of secrets in the folder that the list workload lists.
    """

    tokens: int
    policies: int
    secrets: int
    names: int

    @property
    def secrets_each(self) -> int:
        """The number of secrets of each application."""
        return max(1, self.secrets // self.policies)

    def describe(self) -> str:
        """Return the size as text for a report."""
        return (
            f"{self.tokens:,} tokens with entities, {self.policies:,} policies, {self.policies * self.secrets_each:,}"
            f" secrets, and a folder of {self.names:,} names"
        )


@dataclass(frozen=True)
class FleetConditions:
    """The options of a fleet run that its report states."""

    part: str
    size: FleetSize
    nodes: int
    workers: int
    vault_mode: bool


@dataclass(frozen=True)
class Comparison:
    """The results of workloads on servers. `commit` identifies the runner and `holdfast`; it is empty outside a
    checkout. `aborted` has the error of each workload that could not be completed.
    """

    began: str
    commit: str
    machine: Machine
    plan: Plan
    servers: Sequence[ServerSummary]
    series: Sequence[Series]
    aborted: Mapping[str, str] = field(default_factory=dict)
    fleet: FleetConditions | None = None
    calls: Mapping[str, float] = field(default_factory=dict)
    """The first server's Python calls outside Raft, for each kind of request."""

    def of(self, workload: str, server: str) -> Series | None:
        """Return the series of a workload on a server, or None if it was not measured."""
        return next((series for series in self.series if (series.workload, series.server) == (workload, server)), None)

    def at_rest(self, server: str) -> float:
        """Return a server's idle CPU usage in seconds per second."""
        return next((served.at_rest or 0.0 for served in self.servers if served.name == server), 0.0)

    def total(self, server: str, figure: str) -> float | None:
        """Return a server's "failed", "elections" or "anonymous_mib" for the whole run, or None if it is unknown."""
        summary = next((summary for summary in self.servers if summary.name == server), None)
        if summary is None:
            return None
        failed = sum(series.failures.total() for series in self.series if series.server == server)
        if figure == "failed" and self.aborted and not failed:
            return None  # an aborted workload may have had failures
        return {"failed": failed, "elections": summary.elections, "anonymous_mib": summary.anonymous_mib}[figure]

    def pairs(self) -> list[tuple[Series, Series]]:
        """Pair the first server's results for each workload with every other server's results for that workload."""
        first = self.servers[0].name
        return [
            (mine, other) for other in self.series if other.server != first and (mine := self.of(other.workload, first))
        ]

    def workers_ratio(self, workload: str, server: str) -> float | None:
        """Return a server's CPU time per operation with workers, divided by that without them."""
        single = self.of(workload, server)
        parallel = self.of(workload, server + WITH_WORKERS)
        ratios = self.cpu_ratios(parallel, single) if single and parallel else []
        return median(ratios) if ratios else None

    def cpu_ratios(self, one: Series, other: Series, *, without_rest: bool = False) -> list[float]:
        """Return the ratio of CPU time per operation, `one` to `other`, for each pair of corresponding rounds.

        without_rest: subtract each server's idle CPU usage first.
        """
        left, right = (self.at_rest(each.server) if without_rest else 0.0 for each in (one, other))
        pairs = zip(one.rounds, other.rounds, strict=True)
        both = ((mine.cpu_us(left), theirs.cpu_us(right)) for mine, theirs in pairs)
        return [mine / theirs for mine, theirs in both if mine and theirs]


@dataclass(frozen=True)
class Step:
    """The results for one cluster size. Memory, disk and CPU time are totals over all nodes.

    load_s, load_cpu_s: the wall time and CPU time to load the secrets.
    restart_s: the time until all nodes serve requests after a restart.
    """

    secrets: int
    load_s: float
    load_cpu_s: float
    resident_mib: float
    disk_mib: float
    restart_s: float
    snapshot_s: float
    snapshot_mib: float
    series: Sequence[Series]
    idle_cores: float | None = None

    def p95_ms(self, workload: str) -> float:
        """Return the p95 latency of a workload at this size."""
        return next(series.latencies.percentile_ms(0.95) for series in self.series if series.workload == workload)


@dataclass(frozen=True)
class Scale:
    """The results for clusters with different numbers of secrets."""

    began: str
    commit: str
    machine: Machine
    nodes: int
    steps: Sequence[Step]

    def figure(self, name: str) -> float | None:
        """Return the largest secret count for "secrets", or a workload's p95 ratio of largest to smallest cluster."""
        few, many = self.steps[0], self.steps[-1]
        if name == "secrets":
            return float(many.secrets)
        measured = many is not few and all(
            any(series.workload == name for series in step.series) for step in (few, many)
        )
        return many.p95_ms(name) / few.p95_ms(name) if measured else None


@dataclass(frozen=True)
class Record:
    """The contents of a benchmark results file."""

    comparison: Comparison | None = None
    scale: Scale | None = None


def to_json(record: object) -> bytes:
    """Encode a record, or other data that contains results, as JSON."""
    return msgspec.json.encode(record, enc_hook=_encode_hook)


def from_json(data: bytes) -> Record:
    """Decode the output of `to_json`. Raises ValueError."""
    return decode(data, Record)


def decode[T](data: bytes, kind: type[T]) -> T:
    """Decode the output of `to_json` as this type. Raises ValueError."""
    return msgspec.json.decode(data, type=kind, dec_hook=_decode_hook)


def _encode_hook(value: Any) -> Any:
    if isinstance(value, Histogram):
        return value.buckets()
    raise NotImplementedError


def _decode_hook(kind: type, value: Any) -> Any:
    if kind is Histogram:
        return Histogram.from_buckets(value)
    raise NotImplementedError
