"""`holdfast-bench scale`: compares a cluster of 10,000 secrets with a much larger one."""

import time
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from random import Random

import click

from holdfast.benchmarks import record, sample_secrets
from holdfast.benchmarks.compare import Say, compare, fill, fill_in_bulk
from holdfast.benchmarks.processes import cpu_s, resident_mib
from holdfast.benchmarks.record import Scale, Step
from holdfast.benchmarks.runner import open_runner, print_progress
from holdfast.benchmarks.servers.contract import Calls, Server
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.benchmarks.wire.contract import Call
from holdfast.benchmarks.workloads.contract import Plan, Workload
from holdfast.benchmarks.workloads.streams import stream


def markdown(found: Scale) -> str:
    """Return the machine, the date and the table."""
    return f"Machine: {found.machine.text()}.\nMeasured {found.began}, {found.nodes} nodes.\n{format_body(found)}"


def format_body(found: Scale) -> str:
    """Return a table with a row for each metric and a column for each number of secrets."""
    compared = len(found.steps) > 1
    head = [f"{step.secrets:,} secrets" for step in found.steps] + ["ratio"] * compared
    lines = [
        "*first get*: a read of a secret that is not cached yet.",
        ("*get*, *put*: repeated reads and writes of 1,000 secrets. *list*: all pages of a folder of 10,000 names."),
        "",
        f"| | {' | '.join(head)} |",
        "|---" * (1 + len(head)) + "|",
    ]
    rows = [_figures(step) for step in found.steps]
    for name, first in rows[0].items():
        cells = [f"{row[name]:,.1f}" for row in rows]
        if compared:
            cells.append(f"{rows[-1][name] / first:.2f}" if first else "-")
        lines.append(f"| {name} | {' | '.join(cells)} |")
    failed = sum(series.failures.total() for step in found.steps for series in step.series)
    return "\n".join([*lines, "", f"Failed requests: {failed}."])


def _figures(step: Step) -> dict[str, float]:
    return {
        "written per second while loading": step.secrets / step.load_s,
        "CPU µs per write while loading, all nodes": step.load_cpu_s / step.secrets * 1e6,
        "memory of all nodes, MiB": step.resident_mib,
        **({} if step.idle_cores is None else {"idle CPU time of all nodes, % of a core": step.idle_cores * 100}),
        "disk of all nodes, MiB": step.disk_mib,
        "restart of all nodes until they serve, s": step.restart_s,
        "snapshot saved, s": step.snapshot_s,
        "snapshot, MiB": step.snapshot_mib,
        **{f"{name}, p95 ms": step.p95_ms(name) for name in dict.fromkeys(series.workload for series in step.series)},
    }


FIRST = 10_000
"""The number of secrets in the small cluster that larger ones are compared with."""

_ONCE, _AGAIN = 500, 1000
"""The number of secrets that each round reads cold, and the size of the hot set that all rounds read and write."""

_PROGRESS = 5000

_IDLE_S, _IDLE_CPU, _REST_S_MAX = 3, 0.15, 600
"""The nodes are idle once they use less than 0.15 cores in total for three seconds. The timeout is ten minutes."""


@click.command()
@click.option(
    "--secrets", default=FIRST, show_default=True, type=click.IntRange(FIRST), help="The final number of secrets."
)
@click.option("--nodes", default=3, show_default=True, help="The number of nodes in the cluster.")
@click.option(
    "--seconds",
    default=3.0,
    show_default=True,
    help="The duration in seconds of each of the three rounds of get, put and list.",
)
@click.option(
    "--in-flight",
    default=16,
    show_default=True,
    help="The number of in-flight requests in the get, put and list rounds.",
)
@click.option(
    "--loading", default=64, show_default=True, help="The number of concurrent writes while secrets are loaded."
)
@click.option(
    "--batch",
    default=250,
    show_default=True,
    type=click.IntRange(1, 500),
    help="The number of secrets per request while loading; 1 for ordinary writes.",
)
@click.option("--json", "json_file", type=click.Path(path_type=Path), help="Save the results to this file.")
@click.option("--directory", type=click.Path(path_type=Path, exists=True), help="The folder for the nodes' data.")
def scale(
    secrets: int,
    nodes: int,
    seconds: float,
    in_flight: int,
    loading: int,
    batch: int,
    json_file: Path | None,
    directory: Path | None,
) -> None:
    """Load many secrets into a cluster, and compare its resource usage and latency with a cluster of 10,000 secrets.

    \b
    Examples:
      holdfast-bench scale --secrets 100000
      holdfast-bench scale --secrets 1000000 --directory /var/tmp --json scale.json
    """
    plan = Plan(3, seconds, 1.0, in_flight, 0.0, 8, 1)
    with open_runner(directory) as runner:
        clusters = {count: runner.start(partial(StartedHoldfast, nodes=nodes)) for count in sorted({FIRST, secrets})}
        for count, cluster in clusters.items():
            cluster.name = f"{count:,} secrets"
        steps = _measure_clusters(clusters, (loading, batch), plan, print_progress)
        result = Scale(runner.began, runner.commit, runner.describe_machine(), nodes, steps)
    if json_file is not None:
        json_file.write_bytes(record.to_json(record.Record(scale=result)))
    click.echo(markdown(result))


def _measure_clusters(
    clusters: Mapping[int, StartedHoldfast], loading: tuple[int, int], plan: Plan, say: Say
) -> list[Step]:
    """Load each cluster with its number of secrets, then measure the clusters in alternating rounds.

    loading: the number of concurrent writes, and the number of secrets per write.
    """
    loads = [_load(cluster, secrets, loading, say) for secrets, cluster in clusters.items()]
    say("waiting for the nodes to finish compaction")
    _wait_until_idle(clusters.values())
    servers = list(clusters.values())
    series = [result for workload in _workloads(clusters) for result in compare(servers, workload, plan, say)]
    say("measuring the idle nodes")
    idle_cores = _measure_idle_cores(clusters, 20 * plan.seconds)
    steps = []
    for (secrets, cluster), (load_s, load_cpu_s) in zip(clusters.items(), loads, strict=True):
        say(f"{cluster.name}: a snapshot")
        snapshot_s, snapshot_mib = cluster.save_snapshot()
        resident = resident_mib(cluster.pids())
        say(f"{cluster.name}: a restart of all nodes")
        restart_s = cluster.restart()
        steps.append(
            Step(
                secrets=secrets,
                load_s=load_s,
                load_cpu_s=load_cpu_s,
                resident_mib=resident,
                disk_mib=cluster.disk_mib(),
                restart_s=restart_s,
                snapshot_s=snapshot_s,
                snapshot_mib=snapshot_mib,
                series=[result for result in series if result.server == cluster.name],
                idle_cores=idle_cores[secrets],
            )
        )
    return steps


def _measure_idle_cores(clusters: Mapping[int, StartedHoldfast], seconds: float) -> dict[int, float]:
    before_s = {secrets: cpu_s(cluster.pids()) for secrets, cluster in clusters.items()}
    time.sleep(seconds)
    return {secrets: (cpu_s(cluster.pids()) - before_s[secrets]) / seconds for secrets, cluster in clusters.items()}


def _load(cluster: StartedHoldfast, secrets: int, loading: tuple[int, int], say: Say) -> tuple[float, float]:
    """Load the secrets, and return the elapsed seconds and the nodes' CPU seconds."""
    pids, (concurrency, batch) = cluster.pids(), loading
    began, cpu_began = time.perf_counter(), cpu_s(pids)
    for first in range(0, secrets, _PROGRESS):
        part = range(first, min(first + _PROGRESS, secrets))
        if batch > 1:
            fill_in_bulk(cluster, part, batch)
        else:
            fill(cluster, part, concurrency)
        took = time.perf_counter() - began
        left_s = (secrets - part.stop) * took / part.stop
        say(f"{part.stop:,} secrets are written, {part.stop / took:,.0f} a second; {left_s / 60:.0f} minutes left")
    return time.perf_counter() - began, cpu_s(pids) - cpu_began


def _wait_until_idle(clusters: Iterable[StartedHoldfast]) -> None:
    """Wait for compaction after the bulk load to finish. A production cluster compacts gradually."""
    pids, began = [pid for cluster in clusters for pid in cluster.pids()], time.perf_counter()
    idle = 0
    while idle < _IDLE_S and time.perf_counter() - began < _REST_S_MAX:
        before = cpu_s(pids)
        time.sleep(1)
        idle = idle + 1 if cpu_s(pids) - before < _IDLE_CPU else 0


def _workloads(servers: Mapping[int, Server]) -> Sequence[Workload]:
    """Return workloads that access secrets across the whole store and list a folder of equal size on each server.

    servers: keyed by their number of secrets.
    """
    samples = {id(server.calls): Random(secrets).sample(range(secrets), FIRST) for secrets, server in servers.items()}
    unread = {calls: iter(sample[_AGAIN:]) for calls, sample in samples.items()}

    def first_gets(calls: Calls, _chance: Random) -> Sequence[Call]:
        return [calls.get(number) for number in islice(unread[id(calls)], _ONCE)]

    def lists(calls: Calls, _chance: Random) -> Sequence[Call]:
        return [calls.list(sample_secrets.folder(0), sample_secrets.IN_A_FOLDER)]

    return (
        stream("first get", "", first_gets, once=True),
        stream("get", "", lambda calls, _: [calls.get(number) for number in samples[id(calls)][:_AGAIN]]),
        stream("put", "", lambda calls, _: [calls.put(number) for number in samples[id(calls)][:_AGAIN]]),
        stream("list", "", lists, concurrency_max=2),
    )
