"""Formats a comparison as Markdown."""

from collections.abc import Sequence
from statistics import median

from holdfast.benchmarks import results_page, targets
from holdfast.benchmarks.record import Comparison, Series, ServerSummary
from holdfast.benchmarks.results_page import Row
from holdfast.benchmarks.servers.contract import WITH_WORKERS

PAIR = "CPU time per operation"
RATIO = "ratio (min, max)"
TOTAL_RATIO = "with background work"
MEMORY = "MiB of all nodes, without mapped files"
"""The headings of columns that the summary reads."""


def markdown(found: Comparison, verdicts: Sequence[targets.Verdict] = ()) -> str:
    """Return the conditions, the targets, and tables of the ratios, the workloads, the workers and the servers."""
    plan = found.plan
    load = f"{plan.per_second:g} requests due per second" if plan.per_second else f"{plan.in_flight} requests in flight"
    versions = "".join(f", with {server.name} {server.version}" for server in found.servers if server.version)
    warnings = [f"**{workload} was aborted:** {error}" for workload, error in found.aborted.items()]
    if found.machine.shared:
        warnings.append(results_page.BUSY)
    return "\n".join(
        [
            f"Machine, shared by the servers and the load generator: {found.machine.text()}.",
            f"Measured {found.began} at commit {format_commit(found.commit)}{versions}.",
            f"{load}, {plan.rounds} rounds of {plan.seconds:g} s, alternating between servers, unless a row differs.",
            "CPU time is per operation, for all nodes, with their idle work: the median of the rounds.",
            *(line for warning in warnings for line in ("", warning)),
            *(["", targets.markdown(verdicts)] if verdicts else []),
            *_table([_ratio_row(found, *pair) for pair in found.pairs()]),
            *_list_vault_advantages(found),
            *_table([_series_row(found, series) for series in found.series]),
            *_table([_workers_row(found, *pair) for pair in _worker_pairs(found)]),
            *_table(
                [{"request": kind, "Python calls outside Raft": f"{calls:.0f}"} for kind, calls in found.calls.items()]
            ),
            *_table([_server_row(found, server) for server in found.servers]),
            *format_failures(found),
        ]
    )


def format_commit(commit: str) -> str:
    """Abbreviate a commit hash."""
    return commit[:12] + (" with changes" if commit.endswith("+") else "") if commit else "unknown"


def format_failures(found: Comparison) -> list[str]:
    """Return the lines that list the most common failures."""
    lines = [
        f"- {series.workload}, {series.server}: {count} times: {what}"
        for series in found.series
        for what, count in series.failures.most_common(5)
    ]
    return ["", "Failures:", "", *lines] if lines else []


def format_whole(figure: float | None) -> str:
    """Format a figure as an integer, or as a dash if it is unknown."""
    return "-" if figure is None else f"{figure:,.0f}"


def _table(rows: Sequence[Row]) -> list[str]:
    """Return a blank line and a table without the columns that have no figures, or nothing if there are no rows."""
    if not rows:
        return []
    columns = [column for column in rows[0] if any(row[column] != "-" for row in rows)]
    return ["", results_page.format_table(columns, ([row[column] for column in columns] for row in rows))]


def _ratio_row(run: Comparison, first: Series, other: Series) -> Row:
    totals, has_idle = (first.total_cpu_us, other.total_cpu_us), run.at_rest(first.server)
    return {
        PAIR: f"{first.workload}: {first.server} / {other.server}",
        RATIO: _format_spread(run.cpu_ratios(first, other)),
        "excluding idle": _format_spread(run.cpu_ratios(first, other, without_rest=True) if has_idle else []),
        TOTAL_RATIO: f"{totals[0] / totals[1]:.3f}" if totals[0] and totals[1] else "-",
    }


def _series_row(run: Comparison, series: Series) -> Row:
    at_rest, rate = run.at_rest(series.server), series.per_second
    latencies = {f"p{share} ms": series.latencies.percentile_ms(share / 100) for share in (50, 95, 99)}
    return {
        "workload": series.workload,
        "server": series.server,
        "CPU µs": format_whole(series.cpu_us()),
        "excluding idle": format_whole(series.cpu_us(at_rest) if at_rest else None),
        "thread µs": format_whole(series.thread_us),
        "main loop µs": format_whole(series.loop_us if series.server.endswith(WITH_WORKERS) else None),
        **{name: _format_ms(ms) for name, ms in latencies.items()},
        "per second": f"{rate:,.0f}" if rate >= 10 else f"{rate:.2f}",
        "failed": str(series.failures.total()),
        "MiB": format_whole(series.resident_mib),
        "client µs": format_whole(series.client_cpu_us),
        "elections": format_whole(series.elections),
        "rounds": str(len(series.rounds)),
        "round s": f"{series.seconds:.1f}",
        "other cores": "-" if series.other_cores is None else f"{series.other_cores:.2f}",
    }


def _list_vault_advantages(run: Comparison) -> list[str]:
    """Return the lines that name each figure in which Vault beat the first server."""
    lines = []
    for first, vault in run.pairs():
        if vault.server != "vault" or not vault.operations:
            continue
        is_better = {
            "CPU time": median(run.cpu_ratios(first, vault) or [0.0]) > 1,
            "p50": vault.latencies.percentile_ms(0.5) < first.latencies.percentile_ms(0.5),
            "p95": vault.latencies.percentile_ms(0.95) < first.latencies.percentile_ms(0.95),
            "throughput": vault.operations > first.operations and vault.per_second > first.per_second,
        }
        if figures := [name for name in is_better if is_better[name]]:
            lines.append(f"- {first.workload}: {', '.join(figures)}")
    lines += _list_memory_advantage(run)
    return ["", results_page.VAULT_WINS, "", *lines] if lines else []


def _list_memory_advantage(run: Comparison) -> list[str]:
    """Return a line if Vault had less memory than the first server, at its highest or after the first workload."""
    own = run.servers[0]
    vault = next((server for server in run.servers if server.name == "vault"), own)
    samples = {
        "highest memory of all nodes": (vault.anonymous_mib, own.anonymous_mib),
        "memory of all nodes after the first workload": (vault.first_anonymous_mib, own.first_anonymous_mib),
    }
    size = f", with {run.fleet.size.secrets:,} secrets" if run.fleet else ""
    for name, (vault_mib, own_mib) in samples.items():
        if vault_mib and own_mib and vault_mib < own_mib:
            return [f"- {name}{size}: Vault's {vault_mib:,.0f} MiB against Holdfast's {own_mib:,.0f} MiB"]
    return []


def _worker_pairs(run: Comparison) -> list[tuple[Series, Series]]:
    return [(each, other) for each in run.series if (other := run.of(each.workload, each.server + WITH_WORKERS))]


def _workers_row(run: Comparison, single: Series, parallel: Series) -> Row:
    added = [ratio - 1 for ratio in run.cpu_ratios(parallel, single)]
    return {
        "with workers": f"{single.workload}: {single.server}",
        "main loop µs, one process": format_whole(single.loop_us),
        "main loop µs, with workers": format_whole(parallel.loop_us),
        "its share of its node": f"{parallel.loop_share or 0:.0%}",
        "its share of the cluster": f"{parallel.cluster_loop_share or 0:.0%}",
        "CPU time added (min, max)": f"{median(added):+.0%} ({min(added):+.0%}, {max(added):+.0%})" if added else "-",
    }


def _server_row(run: Comparison, server: ServerSummary) -> Row:
    name = server.name
    return {
        "server": name,
        "operations": format_whole(sum(series.operations for series in run.series if series.server == name)),
        "failed requests": format_whole(run.total(name, "failed")),
        "elections": format_whole(run.total(name, "elections")),
        MEMORY: format_whole(run.total(name, "anonymous_mib")),
        "the same after the first workload": format_whole(server.first_anonymous_mib),
        "idle CPU ms per second": format_whole(run.at_rest(name) * 1000 or None),
    }


def _format_ms(latency_ms: float) -> str:
    if not latency_ms:
        return "-"
    return f"{latency_ms:.2f}" if latency_ms >= 0.1 else f"{latency_ms:.4f}"


def _format_spread(ratios: Sequence[float]) -> str:
    return f"**{median(ratios):.3f}** ({min(ratios):.3f}, {max(ratios):.3f})" if ratios else "-"
