"""Plots a comparison: CPU time per workload, and latency percentiles up to p99.99."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from holdfast.benchmarks.record import Comparison
from holdfast.benchmarks.wire.contract import NotInstalled

_SHARES = [share for nines in range(1, 5) for share in (1 - 10**-nines, 1 - 10**-nines / 2)]
_SHARES = [0.0, 0.25, 0.5, 0.75, *_SHARES]
_INCHES = (15, 6)


def draw(found: Comparison, file: Path) -> None:
    """Write a PNG. Raises NotInstalled."""
    try:
        import matplotlib as mpl
    except ImportError:
        raise NotInstalled("plotting requires the package matplotlib: pip install 'holdfast-secrets[bench]'") from None
    mpl.use("agg")
    from matplotlib import pyplot as plt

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
