"""The report of `holdfast migrate rehearse` as text and JSON, and its files."""

from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

import holdfast
from holdfast.client.cli.migrate.acceptance import format_line, one_line
from holdfast.client.cli.migrate.output import LINES_MAX
from holdfast.client.cli.migrate.rehearsal_html import as_html
from holdfast.client.cli.migrate.snapshot_output import describe_origin
from holdfast.client.cli.output.formats import table, to_json
from holdfast.client.local_errors import LocalError
from holdfast.client.migration.rehearsal.coverage import COLUMNS, Application, Status
from holdfast.client.migration.rehearsal.report import EXAMPLES_MAX, LEVELS, TITLES, Report
from holdfast.common.migration.findings import Finding, Severity

DIFFERENCES_FILE = "differences.txt"

_DIFFERENCES_HEADER = (
    "# The differences that the rehearsal found. To accept one, copy its line to the file that you pass as -accepted.\n"
    "# Only the ID at the start of a line counts, so you can add your reason after it.\n"
)


def as_json(report: Report) -> dict[str, Any]:
    """Return the full report as JSON data."""
    return {
        "ready": report.is_ready,
        "verdict": report.verdict,
        "version": holdfast.__version__,
        "snapshot": {"digest": report.digest, "raft_index": report.raft_index},
        "applications": [_describe_application(application) for application in report.applications],
        "roles": [
            {"path": path, "status": status.value, "reason": reason}
            for path, (status, reason) in sorted(report.roles.items())
        ],
        "checks": [asdict(check) | {"seconds": round(check.seconds, 3)} for check in report.checks],
        "findings": [_describe_finding(finding) for finding in report.select(*TITLES)],
        "unused_accepted_ids": report.unused_ids,
    }


def as_text(report: Report, findings_max: int | None = LINES_MAX) -> str:
    """Format the report, with the most severe findings and the verdict last, where a terminal shows them."""
    rows = [(check.name, f"{check.seconds:.1f} s", check.summary) for check in report.checks]
    parts = [
        f"Rehearsal of the snapshot {describe_origin(report.raft_index)}",
        _format_applications(report.applications, findings_max),
        table(("Check", "Time", "Examined"), rows),
        f"Accepted IDs that match nothing: {', '.join(report.unused_ids)}" if report.unused_ids else "",
        *(_format_section(TITLES[level], report.select(level), findings_max) for level in reversed(TITLES)),
        report.verdict,
    ]
    return "\n\n".join(filter(None, parts))


def write_files(report: Report, folder: Path) -> None:
    """Write the report in every format. Raises LocalError."""
    differences = [f"{_format_line(finding)}\n" for finding in report.select(Severity.DIFFERENT)]
    files = {
        "report.html": as_html(report),
        "report.json": f"{to_json(as_json(report))}\n",
        "report.txt": f"{as_text(report, None)}\n",
        DIFFERENCES_FILE: _DIFFERENCES_HEADER + "".join(differences),
    }
    for name, text in files.items():
        try:
            (folder / name).touch(mode=0o600)
            (folder / name).write_text(text, encoding="utf-8", errors="backslashreplace")
        except OSError as error:
            raise LocalError(f"cannot write {folder / name}: {error.strerror}.", field="report") from None


def _describe_finding(finding: Finding) -> dict[str, Any]:
    return {
        "id": finding.case,
        "check": finding.kind,
        "level": LEVELS[finding.severity],
        "subject": finding.name,
        "problem": finding.reason,
        "fix": finding.fix,
        "count": finding.count,
        "examples": list(finding.examples),
    }


def _describe_application(application: Application) -> dict[str, Any]:
    requests = [
        {
            "operation": route.operation,
            "mount": route.mount,
            "route": route.route,
            "status": route.outcome.status.value,
            "reason": route.outcome.reason,
            "count": group.count,
            "paths": sorted(group.paths),
        }
        for route, group in sorted(application.requests.items())
    ]
    counts = {status.value: application.count(status) for status in Status}
    return {"name": application.name, "status": application.status.value, **counts, "requests": requests}


def _format_applications(applications: Sequence[Application], rows_max: int | None) -> str:
    rows = [tuple(map(one_line, application.row)) for application in applications[:rows_max]]
    text = table(COLUMNS, rows) if rows else ""
    if len(rows) < len(applications):
        text += f"\nand {len(applications) - len(rows):,} more (use -report or -format=json to list all)"
    return text


def _format_section(title: str, findings: Sequence[Finding], findings_max: int | None) -> str:
    shown, lines = findings[:findings_max], [title]
    for finding in shown:
        lines.append(f"  {_format_line(finding)}")
        if finding.examples or finding.count > 1:
            examples = finding.examples if findings_max is None else finding.examples[:EXAMPLES_MAX]
            more = ["..."] if examples and len(examples) < finding.count else []
            lines.append(f"      Affected: {finding.count:,}. {one_line(', '.join((*examples, *more)))}".rstrip())
        if finding.fix and finding.severity is not Severity.ACCEPTED:
            lines.append(f"      {one_line(finding.fix)}")
    if len(shown) < len(findings):
        lines.append(f"  and {len(findings) - len(shown):,} more (use -report or -format=json to list all)")
    return "\n".join(lines) if findings else ""


def _format_line(finding: Finding) -> str:
    return format_line(finding.case, finding.kind, finding.name, finding.reason)
