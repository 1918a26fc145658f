"""Formats a fleet run as a section of the measurements file."""

from collections.abc import Sequence
from pathlib import Path

from holdfast.benchmarks import plot, report, results_page, targets
from holdfast.benchmarks.fleet.parts import PARTS, ROUNDS
from holdfast.benchmarks.fleet.population import TARGET_NODES
from holdfast.benchmarks.fleet.workloads import FIXED_RATES
from holdfast.benchmarks.record import Comparison


def markdown(run: Comparison, verdicts: Sequence[targets.Verdict]) -> str:
    """Return the section, with its title."""
    assert run.fleet is not None
    return f"## {PARTS[run.fleet.part].title}\n\n{format_body(run, verdicts, f'fleet --part {run.fleet.part}')}"


def format_body(run: Comparison, verdicts: Sequence[targets.Verdict], command: str) -> str:
    """Return the command and the conditions of the fleet, then the report."""
    fleet = run.fleet
    assert fleet is not None
    part = PARTS[fleet.part]
    lines = []
    is_short = run.plan.rounds < ROUNDS or run.plan.seconds < part.seconds
    if is_short or not fleet.vault_mode or (fleet.size, fleet.nodes) != (part.size, TARGET_NODES):
        conditions = f"{TARGET_NODES} nodes, Vault mode, {ROUNDS} rounds of {part.seconds:g} s, {part.size.describe()}"
        lines += [f"{results_page.OTHER_CONDITIONS} They are defined for {conditions}.", ""]
    mode = "on" if fleet.vault_mode else "off"
    lines += [
        f"Written by `holdfast-bench {command}`: {fleet.size.describe()}.",
        f"Each cluster has {fleet.nodes} nodes, TLS and a file audit device. Vault mode is {mode}.",
    ]
    if fleet.workers:
        lines.append(f"A node with workers has {fleet.workers} of them.")
    return "\n".join([*lines, report.markdown(run, verdicts)])


def write(page_file: Path, run: Comparison, verdicts: Sequence[targets.Verdict]) -> None:
    """Replace the run's section of the file, and the plot if that belongs to the section."""
    assert run.fleet is not None
    if FIXED_RATES.keys() & PARTS[run.fleet.part].workloads.keys():
        plot_file = page_file.with_name(results_page.PLOT)
        if any(series.workload in FIXED_RATES for series in run.series):
            plot.draw_offered_load(run, FIXED_RATES, plot_file)
        else:
            plot_file.unlink(missing_ok=True)
    results_page.write(page_file, markdown(run, verdicts))
