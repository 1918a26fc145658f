"""The README's table of performance: three common loads, and the headline workload that compares worst with Vault."""

import re

from holdfast.benchmarks import summary
from holdfast.benchmarks.results_page import Section

MARKED = re.compile(r"(?<=<!-- performance -->\n).*?(?=<!-- end of performance -->)", re.DOTALL)
"""The generated part of the README."""

_COMMON = ("get-fleet", "get-fleet-100", "put-200")


def format_performance(headline: Section) -> str:
    """Return the table, from the first section of the measurements file."""
    medians = {name: ratios[0] for name in summary.LABELS if (ratios := summary.find_ratios(headline, name))}
    others = sorted((name for name in medians if name not in _COMMON), key=lambda name: float(medians[name]))
    rows = [f"| {summary.LABELS[name]} | {medians[name]} |" for name in (*_COMMON, *others[-1:]) if name in medians]
    if not rows:
        return "The headline figures beside Vault have not been measured."
    return "\n".join(["| workload | Holdfast's CPU time, divided by Vault's |", "|---|---|", *rows])
