"""`make bench-consensus`: the consensus module alone, as three processes with mutual TLS and synced RocksDB journals.

There is no gRPC, value encryption or policy check, so the results are an upper bound for request performance. The load
runs in the event loop of the target node, like a gateway. Failover is timed from kill -9 to the first write that a
surviving node acknowledges to a writer that retries without backoff.
"""

import dataclasses
import json
import os
import statistics
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from holdfast.benchmarks.consensus_processes import Group, Worker, WorkerLost
from holdfast.benchmarks.machine import Machine, describe
from holdfast.benchmarks.percentiles import Figures, Target, figures, table, targets_table

NODES = 3
MIB = 1024 * 1024
FILL_VALUE_BYTES = 16 * 1024
FILL_AT_ONCE = 32
AWAY_S = 6.0
"""How long a member must be out of contact before Raft log compaction ignores it, in seconds.

The limit is five seconds (cluster/raft/timing.py).
"""

SMALL_LOG_TAIL = 100
IDLE_S = 3.0
FRONT_S = 0.0003
"""The CPU seconds spent before each write to simulate the API gateway. They are subtracted from the measured CPU time.
"""

PROBE_S = 30.0
SNAPSHOT_S = 300.0
"""The timeout for installing a snapshot."""

SPARE_TRANSFERS = 3
"""How many snapshot transfers are repeated because they ended before a write was measured, as on a busy machine."""


@dataclass(frozen=True)
class Plan:
    """The benchmark's parameters.

    concurrency: the number of writers or readers in the concurrent runs.
    foreground: the number of writers during a snapshot transfer.
    state_mib: the size of the transferred state.
    snapshots: the number of snapshot transfers.
    """

    operations: int
    seconds: float
    concurrency: int
    value_bytes: int
    kills: int
    foreground: int
    state_mib: int
    snapshots: int


@dataclass(frozen=True)
class Results:
    """The benchmark's results.

    idle_percent, write_cpu_us: as returned by `cpu`.
    failovers_s: the failover time after each kill.
    snapshots_s: the time to send and install each snapshot.
    """

    idle_percent: float
    write_cpu_us: float
    runs: list[Figures]
    failovers_s: list[float]
    snapshots_s: list[float]
    targets: list[Target]


@click.command("consensus")
@click.option(
    "-operations", "--operations", default=2000, show_default=True, help="The number of writes in the sequential run."
)
@click.option(
    "-seconds", "--seconds", default=5.0, show_default=True, help="The duration of each concurrent run, in seconds."
)
@click.option(
    "-at-once",
    "--at-once",
    "concurrency",
    default=100,
    show_default=True,
    help="The number of writers and readers in the concurrent runs.",
)
@click.option(
    "-value-bytes", "--value-bytes", default=256, show_default=True, help="The size of each written value, in bytes."
)
@click.option("-kills", "--kills", default=10, show_default=True, help="How many times the leader is killed.")
@click.option(
    "-foreground", "--foreground", default=8, show_default=True, help="The number of writers while a snapshot is sent."
)
@click.option(
    "-state-mib",
    "--state-mib",
    default=64,
    show_default=True,
    help="The size of the state that is sent as a snapshot, in MiB.",
)
@click.option("-snapshots", "--snapshots", default=3, show_default=True, help="How many snapshots are sent.")
@click.option(
    "-directory",
    "--directory",
    type=click.Path(file_okay=False, exists=True, path_type=Path),
    help="The folder for the nodes' data. Default: the system's temporary folder.",
)
@click.option("-format", "--format", "output", type=click.Choice(["table", "json"]), default="table", show_default=True)
def consensus(directory: Path | None, output: str, **plan: Any) -> None:
    """Measure the consensus module: writes, reads, failover, and writes while a snapshot is sent.

    \b
    Examples:
      python -m holdfast.benchmarks consensus
      python -m holdfast.benchmarks consensus -kills=20 -format=json
    """
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-", dir=directory) as folder:
        try:
            machine, results = measure(Path(folder), Plan(**plan))
        except WorkerLost as error:
            raise click.ClickException(str(error)) from None
    print(as_json(machine, results) if output == "json" else as_text(machine, results))


def measure(folder: Path, plan: Plan) -> tuple[Machine, Results]:
    """Run all measurements on clusters created in `folder`."""
    machine = describe(folder)
    with Group(folder / "steady", NODES) as group:
        runs = steady(group, plan)
        idle_percent, write_cpu_us = cpu(group, plan)
        failovers_s = failover(group, plan)
    with Group(folder / "snapshot", NODES, log_tail=SMALL_LOG_TAIL) as group:
        around, snapshots_s = snapshot(group, plan)
    machine = dataclasses.replace(machine, load_after=os.getloadavg()[0])
    return machine, Results(
        idle_percent, write_cpu_us, runs + around, failovers_s, snapshots_s, targets(runs, failovers_s, around)
    )


def targets(runs: Sequence[Figures], failovers_s: Sequence[float], around: Sequence[Figures]) -> list[Target]:
    """Pair each benchmark result with its performance target, if it has one.

    around: the write runs without and during a snapshot transfer.
    """
    sequential, concurrent, read = runs[0], runs[1], runs[2]
    without, during = around
    return [
        Target(f"{concurrent.name}, per second", concurrent.per_second, 15_000, more_is_better=True),
        Target(f"{sequential.name}, p50, ms", sequential.p50_ms, 2.0, more_is_better=False),
        Target(f"{read.name}, per second", read.per_second, 50_000, more_is_better=True),
        Target("failover, median, s", statistics.median(failovers_s), 0.6, more_is_better=False),
        Target(
            "p95 of writes while a snapshot is sent : without",
            during.p95_ms / without.p95_ms,
            2.0,
            more_is_better=False,
        ),
    ]


def steady(group: Group, plan: Plan) -> list[Figures]:
    """Measure sequential and concurrent writes, and reads on the leader and on a follower."""
    leader = group.wait_for_leader()
    leader.ask("write", concurrency=10, operations=1000, value_bytes=plan.value_bytes)  # warm-up
    many = f"{plan.concurrency} concurrent"
    runs = [
        _run("write, one at a time", leader, "write", plan, concurrency=1, operations=plan.operations),
        _run(f"write, {many}", leader, "write", plan, concurrency=plan.concurrency, seconds=plan.seconds),
        _run(f"read index, {many}", leader, "read", plan, concurrency=plan.concurrency, seconds=plan.seconds),
        _run("read index, one at a time", leader, "read", plan, concurrency=1, operations=plan.operations),
    ]
    follower = group.others(group.wait_for_leader())[0]
    runs.append(
        _run(
            f"read index, {many}, follower", follower, "read", plan, concurrency=plan.concurrency, seconds=plan.seconds
        )
    )
    return runs


def cpu(group: Group, plan: Plan) -> tuple[float, float]:
    """Return the CPU usage of an idle node, in percent of a core, and the CPU microseconds per write on all nodes.

    The writes are concurrent and spread over event loop iterations, as a gateway would spread them.
    """

    def spent_s() -> float:
        return sum(float(worker.ask("cpu")["cpu_s"]) for worker in group.workers)

    leader = group.wait_for_leader()
    before_s = spent_s()
    time.sleep(IDLE_S)
    idle_s = spent_s() - before_s
    run = leader.ask(
        "write", concurrency=plan.concurrency, seconds=plan.seconds, value_bytes=plan.value_bytes, front_s=FRONT_S
    )
    busy_s, writes = spent_s() - before_s - idle_s, len(run["samples"])
    write_s = busy_s / writes - FRONT_S if writes else float("nan")
    return 100 * idle_s / IDLE_S / len(group.workers), 1e6 * write_s


def failover(group: Group, plan: Plan) -> list[float]:
    """Kill the leader under load repeatedly, and return the seconds from each kill to the next acknowledged write."""
    durations_s = []
    for _ in range(plan.kills):
        leader = group.wait_for_leader()
        leader.send("write", concurrency=plan.foreground, seconds=60, value_bytes=plan.value_bytes)
        time.sleep(0.3)
        killed_at_s = time.monotonic()
        leader.kill()
        survivors = group.others(leader)
        for worker in survivors:
            worker.send("probe", seconds=PROBE_S, gone=leader.node_id)
        answers = [response for worker in survivors if (response := _probed(worker)) is not None]
        if not answers:
            raise WorkerLost(f"no node accepted a write within {PROBE_S:.0f} s after the leader was killed")
        durations_s.append(min(answers) - killed_at_s)
        leader.start()
    return durations_s


def _probed(worker: Worker) -> float | None:
    response: float | None = worker.receive(PROBE_S)["acknowledged_at_s"]
    return response


def snapshot(group: Group, plan: Plan) -> tuple[list[Figures], list[float]]:
    """Measure writes alternately without and during a snapshot transfer to a restarted member.

    Returns the two runs, and the time to send and install each snapshot.
    """
    leader = group.wait_for_leader()
    fills = max(1, plan.state_mib * MIB // FILL_VALUE_BYTES)
    leader.ask("write", operations=fills, concurrency=FILL_AT_ONCE, value_bytes=FILL_VALUE_BYTES, keys=fills)
    foreground = {"concurrency": plan.foreground, "value_bytes": plan.value_bytes}
    without, during, took = _Run(), _Run(), list[float]()
    transfers = 0
    while len(took) < plan.snapshots:
        if (transfers := transfers + 1) > plan.snapshots + SPARE_TRANSFERS:
            raise WorkerLost("the snapshots were installed before a write could be measured. Increase -state-mib.")
        without.add(leader.ask("write", seconds=plan.seconds, **foreground))
        away = group.others(leader)[0]
        away.kill()
        leader.ask("write", concurrency=1, seconds=AWAY_S)
        leader.ask("write", operations=2000, **foreground)  # the log is trimmed to its tail
        away.start()
        if (took_s := _while_sent(leader, away, foreground, during)) is not None:
            took.append(took_s)
        group.wait_for_leader()
    without.add(leader.ask("write", seconds=plan.seconds, **foreground))
    name = f"write, {plan.foreground} concurrent"
    return [without.figures(f"{name}, no snapshot"), during.figures(f"{name}, snapshot sent")], took


def _while_sent(leader: Worker, away: Worker, foreground: Mapping[str, float], run: _Run) -> float | None:
    """Measure writes into `run` until the restarted node `away` has installed its snapshot.

    Return the seconds since its restart, or None if no write finished in that time.
    """
    deadline, responses = time.monotonic() + SNAPSHOT_S, []
    while (installed := _installed(away)) is None:
        responses.append(leader.ask("write", seconds=0.5, **foreground))
        if time.monotonic() > deadline:
            raise WorkerLost(f"no snapshot was installed within {SNAPSHOT_S:.0f} s")
    if not any(ended <= installed for response in responses for ended, _ in response["samples"]):
        return None
    for response in responses:
        run.add(response)
    run.cut(installed)
    return installed - away.started_at_s


class _Run:
    """The latency samples of one measurement, accumulated over several commands to the worker processes."""

    def __init__(self) -> None:
        self._samples: list[tuple[float, float]] = []
        self._failures = 0
        self._wall_s = 0.0

    def add(self, response: dict[str, Any]) -> None:
        self._samples += [(ended, latency) for ended, latency in response["samples"]]
        self._failures += response["failures"]
        self._wall_s += response["wall_s"]

    def cut(self, at_s: float) -> None:
        """Discard the samples that finished after `at_s`."""
        self._wall_s -= max(0.0, self._samples[-1][0] - at_s)
        self._samples = [sample for sample in self._samples if sample[0] <= at_s]

    def figures(self, name: str) -> Figures:
        return figures(name, [latency for _, latency in self._samples], self._failures, self._wall_s)


def _installed(worker: Worker) -> float | None:
    return next((at for at, event in worker.ask("events")["events"] if event == "snapshot_installed"), None)


def _run(name: str, worker: Worker, do: str, plan: Plan, **order: float) -> Figures:
    run = _Run()
    run.add(worker.ask(do, value_bytes=plan.value_bytes, **order))
    return run.figures(name)


def as_json(machine: Machine, results: Results) -> str:
    """Format the results as JSON. Fields in seconds end in `_s`, fields in milliseconds in `_ms`."""
    document = {"machine": dataclasses.asdict(machine), **dataclasses.asdict(results)}
    document["targets"] = [{**dataclasses.asdict(target), "ratio": target.ratio} for target in results.targets]
    return json.dumps(document)


def as_text(machine: Machine, results: Results) -> str:
    """Format the results as text tables."""
    ordered = sorted(results.failovers_s)
    median_s = statistics.median(ordered)
    return "\n".join(
        [
            machine.text(),
            "",
            table(results.runs),
            "",
            f"CPU time: idle node {results.idle_percent:.1f} % of a core, write {results.write_cpu_us:.0f} us on all",
            "",
            f"failover, {len(ordered)} kills: min {ordered[0]:.2f}, median {median_s:.2f}, max {ordered[-1]:.2f} s",
            "snapshots sent and installed in " + ", ".join(f"{took:.1f} s" for took in results.snapshots_s),
            "",
            targets_table(results.targets),
        ]
    )
