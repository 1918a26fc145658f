"""The measurements file: a section of Markdown tables for each benchmark. A run replaces its own section."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

TITLE = "# Measurements"
PLOT = "p95-by-load.svg"
HEADLINE = "Fleet"
"""The title of the first section, which has the headline figures."""

BUSY = "**The machine was busy, so these figures must not be published.**"
OTHER_CONDITIONS = "**The targets apply to other conditions.**"
WARNINGS = (BUSY, OTHER_CONDITIONS)
"""The file's first line repeats each of these that a section contains."""

VAULT_WINS = "Vault did better in:"
"""Introduces a list of `- workload: figures`."""

_SECTION = re.compile(r"^## ([^\n]+)\n.*?(?=^## |\Z)", re.MULTILINE | re.DOTALL)
_INTRODUCTION = (
    "The tables of the published benchmarks; [RESULTS.md](RESULTS.md) is their summary. Each section is one run,\n"
    "with its command, machine, date and commit. A figure with a baseline is a ratio to that server in the same run.\n"
    "[Benchmarks](../docs/development/benchmarks.md) explains the workloads and columns, and how to repeat a run."
)

Row = dict[str, str]
"""The cells of a table's row, by the heading of their column."""


class MeasurementsError(Exception):
    """A measurements file is damaged or incomplete."""


@dataclass(frozen=True)
class Section:
    """The text below a heading of any level, which describes one run."""

    title: str
    text: str
    is_subsection: bool

    @property
    def commit(self) -> str:
        """The abbreviated commit that was measured, or "" if it was not recorded."""
        found = re.search(r"\bcommit `?([0-9a-f]{8})", self.text)
        return found[1] if found else ""

    @property
    def vault_wins(self) -> list[tuple[str, str]]:
        """Each workload in which Vault did better, with the names of the figures."""
        listed = self.text.partition(f"{VAULT_WINS}\n\n")[2].partition("\n\n")[0]
        return re.findall(r"^- (.+): (.+)$", listed, re.MULTILINE)

    def rows(self) -> Iterator[Row]:
        """Yield the rows of all tables. Raises MeasurementsError."""
        for table in re.findall(r"(?:^\|.*\n?)+", self.text, re.MULTILINE):
            lines = table.splitlines()
            if len(lines) < 2 or not re.fullmatch(r"[-:| ]+", lines[1]):
                raise MeasurementsError(f'a table in "{self.title}" has no heading: {lines[0]}')
            headings = _split_cells(lines[0])
            for line in lines[2:]:
                cells = _split_cells(line)
                if len(cells) != len(headings):
                    raise MeasurementsError(f'a row in "{self.title}" does not have {len(headings)} cells: {line}')
                yield dict(zip(headings, cells, strict=True))

    def find_row(self, **cells: str) -> Row:
        """Return the first row that has these cells, or an empty one."""
        return next((row for row in self.rows() if cells.items() <= row.items()), {})


def parse(text: str) -> list[Section]:
    """Return the sections and subsections of a measurements file. Raises MeasurementsError."""
    if re.search(r"^(<{7}|>{7})", text, re.MULTILINE):
        raise MeasurementsError("it has an unresolved merge conflict")
    for title, count in Counter(match[1] for match in _SECTION.finditer(text)).items():
        if count > 1:
            raise MeasurementsError(f'it has {count} sections "{title}"')
    parts = re.split(r"^(#{2,}) (.+)\n", text, flags=re.MULTILINE)
    found = zip(parts[1::3], parts[2::3], parts[3::3], strict=True)
    return [Section(title, body, is_subsection=level != "##") for level, title, body in found]


def list_warnings(text: str) -> str:
    """Return the warnings that a text contains, as one line."""
    return " ".join(warning for warning in WARNINGS if warning in text)


def write(path: Path, text: str) -> None:
    """Replace or add the sections in `text`, keep the others, and rewrite the opening."""
    existing = _split(path.read_text() if path.exists() else "")
    written = _split(text)
    titles = [*(title for title in written if title not in existing), *existing]
    titles.sort(key=lambda title: title != HEADLINE)
    path.write_text(format_file(written.get(title) or existing[title] for title in titles))


def format_file(sections: Iterable[str]) -> str:
    """Return a measurements file with these sections."""
    text = "\n\n".join(sections)
    return "\n\n".join(filter(None, [list_warnings(text), TITLE, _INTRODUCTION, text])) + "\n"


def format_table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a Markdown table."""
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (headings, ["---"] * len(headings), *rows))


def _split_cells(line: str) -> list[str]:
    return [cell.strip() for cell in line.split("|")[1:-1]]


def _split(text: str) -> dict[str, str]:
    return {match[1]: match[0].strip() for match in _SECTION.finditer(text)}
