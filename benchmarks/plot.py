"""Plots a comparison: CPU time per workload, latency percentiles up to p99.99, and p95 against offered load."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from holdfast.benchmarks.record import Comparison
from holdfast.benchmarks.wire.contract import NotInstalled

_SHARES = [share for nines in range(1, 5) for share in (1 - 10**-nines, 1 - 10**-nines / 2)]
_SHARES = [0.0, 0.25, 0.5, 0.75, *_SHARES]
_INCHES = (15, 6)
_SUSTAINED = 0.9
"""A server that completes less than this share of the offered load is overloaded."""


def _import_pyplot() -> Any:
    try:
        import matplotlib as mpl
    except ImportError:
        raise NotInstalled("plotting requires the package matplotlib: pip install 'holdfast-secrets[bench]'") from None
    mpl.use("agg")
    from matplotlib import pyplot as plt

    return plt


def draw_offered_load(run: Comparison, rates: Mapping[str, int], file: Path) -> None:
    """Write an SVG of each server's p95 at the rates of the given workloads. Raises NotInstalled."""
    plt = _import_pyplot()
    figure, axes = plt.subplots(figsize=(7, 3.8), layout="constrained")
    overloaded = []
    for server in run.servers:
        points = []
        for workload, rate in rates.items():
            if (series := run.of(workload, server.name)) and series.operations:
                points.append((rate, series.latencies.percentile_ms(0.95)))
                if series.per_second < _SUSTAINED * rate:
                    overloaded.append(points[-1])
        if points:
            axes.plot(*zip(*points, strict=True), marker="o", label=f"{server.name} {server.version}".strip())
    if overloaded:
        axes.plot(*zip(*overloaded, strict=True), "kx", markersize=11, label="overloaded: a lower bound")
    axes.set(xscale="log", yscale="log", xlabel="offered load, requests a second", ylabel="p95 latency, ms")
    axes.set_title(f"The fleet mix, with all nodes and the load generator on {run.machine.cores} cores")
    axes.set_xticks(list(rates.values()), [f"{rate:,}" for rate in rates.values()])
    axes.set_xticks([], minor=True)
    axes.yaxis.set_major_formatter("{x:,g}")
    axes.grid(alpha=0.3)
    axes.legend()
    with plt.rc_context({"svg.fonttype": "none", "svg.hashsalt": "holdfast"}):  # equal results give an equal file
        figure.savefig(file, metadata={"Date": None})
    plt.close(figure)


def draw(found: Comparison, file: Path) -> None:
    """Write a PNG. Raises NotInstalled."""
    plt = _import_pyplot()
    figure, (left, right) = plt.subplots(1, 2, figsize=_INCHES, layout="constrained")
    _cpu(left, found)
    _latencies(right, found)
    figure.savefig(file, dpi=110)
    plt.close(figure)


def _cpu(axes: Any, found: Comparison) -> None:
    """Draw a group of bars for each workload, with one bar per server."""
    workloads = list(dict.fromkeys(series.workload for series in found.series))
    width = 0.8 / len(found.servers)
    for position, server in enumerate(found.servers):
        measured = [
            (at, series.cpu_us()) for at, name in enumerate(workloads) if (series := found.of(name, server.name))
        ]
        bars = [(at, cpu_us) for at, cpu_us in measured if cpu_us]
        axes.bar([at + position * width for at, _ in bars], [cpu_us for _, cpu_us in bars], width, label=server.name)
    axes.set_xticks([at + 0.4 - width / 2 for at in range(len(workloads))], workloads, rotation=30, ha="right")
    axes.set(yscale="log", ylabel="server CPU time of an operation, µs, all nodes")
    axes.legend()


def _latencies(axes: Any, found: Comparison) -> None:
    """Draw the latency percentiles on an axis that expands the tail."""
    at = [1 / (1 - share) for share in _SHARES]
    for series in found.series:
        latencies = series.latencies
        if series.operations:
            axes.plot(
                at, [latencies.percentile_ms(share) for share in _SHARES], label=f"{series.workload}, {series.server}"
            )
    ticks = [0.5, 0.9, 0.99, 0.999, 0.9999]
    axes.set(xscale="log", yscale="log", xlabel="percentile", ylabel="latency, ms")
    axes.set_xticks([1 / (1 - share) for share in ticks], [f"{share * 100:g}" for share in ticks])
    axes.legend(fontsize="small")
