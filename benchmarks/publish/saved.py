"""The raw result of a section, as it is stored in the repository. The pages are generated from these files."""

import gzip
from dataclasses import dataclass
from pathlib import Path

from holdfast.benchmarks import record
from holdfast.benchmarks.figures import Row
from holdfast.benchmarks.machine import Machine
from holdfast.benchmarks.publish.sections import Section
from holdfast.benchmarks.record import Comparison, Scale

DIRECTORY = Path("benchmarks/raw")
"""Relative to the checkout."""


@dataclass(frozen=True, kw_only=True)
class Saved:
    """A run of a section. It has one of `comparison`, `scale` and `figures`."""

    command: str
    commit: str
    began: str
    machine: Machine
    comparison: Comparison | None = None
    scale: Scale | None = None
    figures: dict[str, list[Row]] | None = None


def locate(directory: Path, section: Section) -> Path:
    """Return the path of a section's file."""
    return directory / f"{section.name}.json.gz"


def write(directory: Path, section: Section, result: Saved) -> None:
    """Replace a section's file."""
    directory.mkdir(parents=True, exist_ok=True)
    locate(directory, section).write_bytes(gzip.compress(record.to_json(result), mtime=0))


def read(directory: Path, section: Section) -> Saved | None:
    """Return a section's result, or None if it has not been measured."""
    file = locate(directory, section)
    return record.decode(gzip.decompress(file.read_bytes()), Saved) if file.exists() else None
