"""Formats a fleet run as a section of the results page."""

from __future__ import annotations

from collections.abc import Sequence

from holdfast.benchmarks import report, targets
from holdfast.benchmarks.fleet.population import TARGET_NODES, TARGET_SIZE, FleetSize
from holdfast.benchmarks.record import Comparison
from holdfast.benchmarks.results_page import FLEET_HEADING


def markdown(run: Comparison, size: FleetSize, nodes: int, verdicts: Sequence[targets.Verdict]) -> str:
    """Return the section: the size of the fleet, then the report."""
    lines = [FLEET_HEADING, ""]
    if (size, nodes) != (TARGET_SIZE, TARGET_NODES):
        lines += [f"**The targets apply to another size:** {TARGET_NODES} nodes, {TARGET_SIZE.describe()}.", ""]
    lines += [
        f"Written by `holdfast-bench fleet`: {size.describe()}.",
        f"Each cluster has {nodes} nodes, TLS and a file audit device.",
    ]
    return "\n".join([*lines, report.markdown(run, verdicts)])
