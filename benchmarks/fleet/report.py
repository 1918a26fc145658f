"""Formats a fleet run as a section of the results page."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median

from holdfast.benchmarks import targets
from holdfast.benchmarks.fleet.population import TARGET_NODES, TARGET_SIZE, FleetSize
from holdfast.benchmarks.fleet.workloads import WORKLOADS
from holdfast.benchmarks.record import Comparison, Series
from holdfast.benchmarks.report import format_commit, format_failures, format_whole
from holdfast.benchmarks.results_page import FLEET_HEADING
from holdfast.benchmarks.servers.holdfast import WITH_WORKERS


def markdown(run: Comparison, size: FleetSize, nodes: int, verdicts: Sequence[targets.Verdict]) -> str:
    """Return the section: the conditions, a row for each workload, a row for each server, and the targets."""
    plan, names = run.plan, [server.name for server in run.servers]
    columns = [f"{name} {column}" for name in names for column in ("CPU µs", "per second", "p99 ms")]
    for name in names[1:]:
        columns += [f"CPU time relative to {name} (min, max)", "with background work"]
    versions = "".join(f", with {server.name} {server.version}" for server in run.servers if server.version)
    workloads = list(dict.fromkeys(series.workload for series in run.series))
    return "\n".join(
        [
            FLEET_HEADING,
            "",
            f"Written by `holdfast-bench fleet`: {size.describe()}.",
            f"Each cluster has {nodes} nodes, TLS and a file audit device, and is called through Vault's HTTP API.",
            f"{plan.in_flight} requests in flight, {plan.rounds} rounds of {plan.seconds:g} s, alternating servers.",
            "CPU time is per operation, for all nodes: the median of the rounds.",
            "*with background work*: the ratio of the totals, including CPU time during the other servers' rounds.",
            f"Machine, shared by the servers and the load generator: {run.machine.text()}.",
            f"Measured {run.began} at commit {format_commit(run.commit)}{versions}.",
            *_warnings(run, size, nodes),
            "",
            *_table(["workload", *columns, "description"], [_workload_row(run, name) for name in workloads]),
            "",
            *_table(
                ["server", "operations", "failed requests", "elections", "MiB of all nodes, without mapped files"],
                [_server_row(run, name) for name in names],
            ),
            *_workers_section(run, workloads),
            *format_failures(run),
            "",
            targets.markdown(verdicts),
        ]
    )


def _warnings(run: Comparison, size: FleetSize, nodes: int) -> list[str]:
    """Return a paragraph for each reason why the run cannot confirm the targets."""
    warnings = [f"**{workload} was aborted:** {error}" for workload, error in run.aborted.items()]
    if (size, nodes) != (TARGET_SIZE, TARGET_NODES):
        warnings.append(f"**The targets apply to another size:** {TARGET_NODES} nodes, {TARGET_SIZE.describe()}.")
    if run.machine.shared:
        warnings.append("**The machine was busy before the run**, so even the ratios are less reliable.")
    return [line for warning in warnings for line in ("", warning)]


def _table(columns: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    return [f"| {' | '.join(cells)} |" for cells in (columns, ["---"] * len(columns), *rows)]


def _workload_row(run: Comparison, workload: str) -> list[str]:
    first, *others = (run.of(workload, server.name) for server in run.servers)
    figures = [cell for series in (first, *others) for cell in _figures(series)]
    ratios = [cell for other in others for cell in _ratios(run, first, other)]
    return [workload, *figures, *ratios, WORKLOADS[workload].summary]


def _ratios(run: Comparison, first: Series | None, other: Series | None) -> list[str]:
    """Return the median CPU time ratio with its range, and the ratio that includes background work."""
    if first is None or other is None or not (ratios := run.cpu_ratios(first, other)):
        return ["-"] * 2
    total = f"{first.total_cpu_us / other.total_cpu_us:.2f}" if first.total_cpu_us and other.total_cpu_us else "-"
    return [f"**{median(ratios):.2f}** ({min(ratios):.2f}, {max(ratios):.2f})", total]


def _workers_section(run: Comparison, workloads: Sequence[str]) -> list[str]:
    """Return a table of the main event loop's CPU time with and without worker processes, and of the total CPU time
    that the workers add. Return no lines for a run without workers.
    """
    single, parallel = run.servers[0].name, run.servers[-1].name
    if not parallel.endswith(WITH_WORKERS):
        return []
    rows = []
    for workload in workloads:
        without, with_workers = run.of(workload, single), run.of(workload, parallel)
        if without and with_workers and (ratios := run.cpu_ratios(with_workers, without)):
            loops = [f"{format_whole(each.loop_us)} ({each.loop_share or 0:.0%})" for each in (without, with_workers)]
            rows.append(
                [workload, *loops, f"{median(ratios) - 1:+.0%} ({min(ratios) - 1:+.0%}, {max(ratios) - 1:+.0%})"]
            )
    columns = [f"{name}: main loop µs (share of its node)" for name in (single, parallel)]
    return ["", *_table(["workload", *columns, "CPU time added by workers (min, max)"], rows)]


def _figures(series: Series | None) -> list[str]:
    if series is None or not series.operations:
        return ["-"] * 3
    rate = f"{series.per_second:,.0f}" if series.per_second >= 10 else f"{series.per_second:.2f}"
    return [format_whole(series.cpu_us()), rate, f"{series.latencies.percentile_ms(0.99):,.1f}"]


def _server_row(run: Comparison, name: str) -> list[str]:
    operations = sum(series.operations for series in run.series if series.server == name)
    return [name, f"{operations:,}", *(format_whole(run.total(name, figure)) for figure in targets.RUN_FIGURES)]
