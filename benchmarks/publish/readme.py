"""The README's paragraphs on performance: the headline figures, and where Vault wins."""

import re
from collections.abc import Sequence

from holdfast.benchmarks import summary
from holdfast.benchmarks.results_page import Section

MARKED = re.compile(r"(?<=<!-- performance -->\n).*?(?=<!-- end of performance -->)", re.DOTALL)
"""The generated part of the README."""

_CPU_MEASURE = "CPU time of "
"""Begins the name of a table's row that compares CPU time."""

_OTHER = ""
_CLAIMS = {
    "CPU time": "Vault used less CPU time for",
    "throughput": "Vault had more throughput for",
    _OTHER: "Vault did better in another figure, such as latency, for",
}
"""A workload is named once, with the first of these figures in which Vault did better."""


def format_performance(sections: Sequence[Section]) -> str:
    """Return the text, from the sections of the measurements file."""
    won: dict[str, list[str]] = {figure: [] for figure in _CLAIMS}
    for section in sections:
        for workload, figures in summary.list_vault_wins(section):
            if workload.startswith(_CPU_MEASURE):
                won["CPU time"].append(workload.removeprefix(_CPU_MEASURE))
                continue
            first = next((figure for figure in _CLAIMS if figure in figures.split(", ")), _OTHER)
            won[first].append(workload.partition(": ")[0])
    claims = [f"- {_CLAIMS[figure]}: {'; '.join(dict.fromkeys(names))}." for figure, names in won.items() if names]
    return "\n\n".join(filter(None, [summary.format_opening(sections[0]), "\n".join(claims)]))
