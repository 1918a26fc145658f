"""Formats a comparison as Markdown."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median

from holdfast.benchmarks.record import Comparison, Series

_COLUMNS = (
    "workload",
    "server",
    "CPU µs",
    "excluding idle",
    "thread µs",
    "p50 ms",
    "p95 ms",
    "p99 ms",
    "per second",
    "failed",
    "MiB",
    "client µs",
)


def markdown(found: Comparison) -> str:
    """Return the comparison as Markdown tables."""
    plan = found.plan
    load = f"{plan.per_second:g} requests due per second" if plan.per_second else f"{plan.in_flight} in flight"
    return "\n".join(
        [
            f"Machine: {found.machine.text()}.",
            f"Measured {found.began} at commit {format_commit(found.commit)}.",
            (
                f"{load} on {plan.connections} connections, {plan.rounds} rounds of {plan.seconds:g} s,"
                " alternating between servers."
            ),
            "",
            (
                "*CPU µs*: CPU time per operation, for all nodes and threads. *excluding idle*: minus the CPU"
                " time that they use"
            ),
            ("without load, which matters more when a busy machine completes fewer operations. *thread µs*: CPU time"),
            (
                "of the busiest thread. For Holdfast that is the event loop of the node that receives the"
                " requests: a million divided"
            ),
            "by this figure is its maximum rate per second. *client µs*: CPU time of the load generator.",
            "",
            f"| {' | '.join(_COLUMNS)} |",
            "|---" * len(_COLUMNS) + "|",
            *(_row(series, found.at_rest(series.server)) for series in found.series),
            *_ratios(found),
            *_at_rest(found),
            *format_failures(found),
        ]
    )


def format_commit(commit: str) -> str:
    """Abbreviate a commit hash."""
    return commit[:12] + (" with changes" if commit.endswith("+") else "") if commit else "unknown"


def _row(one: Series, at_rest: float) -> str:
    latencies = " | ".join(_precise(one.latencies.percentile_ms(share)) for share in (0.5, 0.95, 0.99))
    return (
        f"| {one.workload} | {one.server} | {format_whole(one.cpu_us())} | {format_whole(one.cpu_us(at_rest))} "
        f"| {format_whole(one.thread_us)} | {latencies} "
        f"| {one.per_second:,.0f} | {one.failures.total()} | {format_whole(one.resident_mib)} "
        f"| {one.client_cpu_us:,.0f} |"
    )


def _ratios(found: Comparison) -> list[str]:
    rows = []
    for series, other in found.pairs():
        if ratios := found.cpu_ratios(series, other):
            without_rest = found.cpu_ratios(series, other, without_rest=True)
            rows.append(
                f"| {series.workload}: {series.server} / {other.server} | {_spread(ratios)} | {_spread(without_rest)} |"
            )
    return (
        ["", "| CPU time per operation | ratio (min, max) | excluding idle |", "|---|---|---|", *rows] if rows else []
    )


def _spread(ratios: Sequence[float]) -> str:
    return f"**{median(ratios):.3f}** ({min(ratios):.3f}, {max(ratios):.3f})" if ratios else "-"


def _at_rest(found: Comparison) -> list[str]:
    lines = [f"{server.name} {server.at_rest * 1000:.0f} ms" for server in found.servers if server.at_rest is not None]
    return ["", f"Idle CPU time per second, all nodes: {', '.join(lines)}."] if lines else []


def format_failures(found: Comparison) -> list[str]:
    """Return the lines that list the most common failures."""
    lines = [
        f"- {series.workload}, {series.server}: {count} times: {what}"
        for series in found.series
        for what, count in series.failures.most_common(5)
    ]
    return ["", "Failures:", "", *lines] if lines else []


def _precise(milliseconds: float) -> str:
    return f"{milliseconds:.2f}" if milliseconds >= 0.1 else f"{milliseconds:.4f}"


def format_whole(figure: float | None) -> str:
    """Format a figure as an integer, or as a dash if it is unknown."""
    return "-" if figure is None else f"{figure:,.0f}"
