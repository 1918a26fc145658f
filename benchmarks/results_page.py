"""The results page, whose Fleet section and other sections are written by different commands."""

from __future__ import annotations

import re
from pathlib import Path

TITLE = "# Results of the benchmarks"
FLEET_HEADING = "## Fleet"

_FLEET_SECTION = re.compile(rf"^{FLEET_HEADING}\n.*?(?=^## |\Z)", re.MULTILINE | re.DOTALL)


def read(path: Path) -> str:
    """Return the text of the page, or only a title if the file does not exist."""
    return path.read_text() if path.exists() else f"{TITLE}\n"


def find_fleet_section(page: str) -> str:
    """Return the Fleet section of a page, or "" if there is none."""
    return match[0] if (match := _FLEET_SECTION.search(page)) else ""


def write(path: Path, page: str, fleet_section: str) -> None:
    """Write the page with `fleet_section` as its first section, in place of any Fleet section that it has."""
    introduction, heading, sections = _FLEET_SECTION.sub("", page).partition("\n## ")
    parts = (introduction.strip(), fleet_section.strip(), (heading + sections).strip())
    path.write_text("\n\n".join(filter(None, parts)) + "\n")
