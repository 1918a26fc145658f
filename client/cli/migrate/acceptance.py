"""The flag `-accepted`, and its effect on the results of an import and a verification."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import click

from holdfast.client.cli.output.formats import plain
from holdfast.client.migration.accepted import difference_id, finding_id, read_accepted
from holdfast.common.migration.findings import Finding, Severity

accepted_option = click.option(
    "--accepted",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="File with the accepted lines of a rehearsal's differences.txt. Only other differences are a failure.",
)


class Acceptance:
    """Selects what an operator has not accepted. Without a file, that is everything. Raises LocalError."""

    def __init__(self, file: Path | None) -> None:
        self._file = file
        self._ids = read_accepted(file)
        self._new: dict[str, dict[str, str]] = {}

    def select_findings(self, findings: Iterable[Finding]) -> list[Finding]:
        """Return the findings of an import that are neither notes nor accepted."""
        problems = (item for item in findings if item.severity is not Severity.NOTE)
        return [item for item in problems if self._is_new(finding_id(item), "import", item)]

    def select_differences(self, differences: Iterable[Finding]) -> list[Finding]:
        """Return the differences of a verification that are not accepted."""
        return [item for item in differences if self._is_new(difference_id(item), "verification", item)]

    def describe(self) -> tuple[dict[str, Any], list[str]]:
        """Return what was selected, with its IDs, as JSON fields and as paragraphs. Without a file, both are empty."""
        from holdfast.client.cli.migrate.output import LINES_MAX

        if self._file is None:
            return {}, []
        new = list(self._new.values())
        lines = [f"Not accepted in {self._file}: {len(new):,}" if new else "Every difference is accepted."]
        lines += (f"  {format_line(**item)}" for item in new[:LINES_MAX])
        if len(new) > LINES_MAX:
            lines.append(f"  and {len(new) - LINES_MAX:,} more (use -format=json to list all)")
        return {"not_accepted": new}, ["\n".join(lines)]

    def _is_new(self, id_: str, check: str, item: Finding) -> bool:
        if id_ not in self._ids:
            subject = f"{item.kind} {item.name}".strip()
            self._new.setdefault(id_, {"id": id_, "check": check, "subject": subject, "problem": item.reason})
        return id_ not in self._ids


def format_line(id: str, check: str, subject: str, problem: str) -> str:  # noqa: A002 - as in the JSON output
    """Return the line that accepts a difference."""
    return f"{id}  {check}: {one_line(f'{subject}: {problem}')}"


def one_line(text: str) -> str:
    """Escape control characters and line breaks, so that a name cannot add an ID to a file of differences."""
    return "\\n".join(plain(text).splitlines())
