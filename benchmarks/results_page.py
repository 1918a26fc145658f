"""The results page. A run replaces its own sections, and the opening is derived from all sections."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from holdfast.benchmarks import targets

TITLE = "# Results of the benchmarks"
PLOT = "p95-by-load.svg"

BUSY = "**The machine was busy, so these figures must not be published.**"
OTHER_CONDITIONS = "**The targets apply to other conditions.**"
WARNINGS = (BUSY, OTHER_CONDITIONS)
"""The page's first line repeats each of these that a section contains."""

_SECTION = re.compile(r"^## ([^\n]+)\n.*?(?=^## |\Z)", re.MULTILINE | re.DOTALL)
_FIRST_SECTION = "Fleet"
_INTRODUCTION = (
    "A figure with a baseline is a ratio to that server in the same run. Each section states its machine, commit and\n"
    "conditions. [Benchmarks](../docs/development/benchmarks.md) explains the workloads and how to repeat a run."
)


def write(path: Path, text: str, all_targets: Sequence[targets.Target]) -> None:
    """Replace or add the sections in `text`, keep the others, and rewrite the opening."""
    existing = _split(path.read_text() if path.exists() else "")
    written = _split(text)
    titles = [*(title for title in written if title not in existing), *existing]
    titles.sort(key=lambda title: title != _FIRST_SECTION)
    sections = {title: written.get(title) or existing[title] for title in titles}
    paragraphs = [
        " ".join(warning for warning in WARNINGS if any(warning in section for section in sections.values())),
        TITLE,
        _summarize(sections, all_targets),
        f"![p95 latency of the fleet mix against offered load]({PLOT})" if path.with_name(PLOT).exists() else "",
        _INTRODUCTION,
        *sections.values(),
    ]
    path.write_text("\n\n".join(filter(None, paragraphs)) + "\n")


def _split(text: str) -> dict[str, str]:
    return {match[1]: match[0].strip() for match in _SECTION.finditer(text)}


def _summarize(sections: dict[str, str], all_targets: Sequence[targets.Target]) -> str:
    """Return a table with each headline target's row, from the first section that has one."""
    lines = [line for section in sections.values() for line in section.splitlines()]
    rows = []
    for target in all_targets:
        if target.headline:
            missing = targets.format_row(targets.Verdict(target, "-"))
            rows.append(next((line for line in lines if line.startswith(f"| {target.name} |")), missing))
    return "\n".join([targets.TABLE_HEAD, *rows]) if rows else ""
