"""The report and the exit code of `holdfast migrate vault-snapshot`."""

from collections.abc import Sequence
from typing import Any

from holdfast.client.cli.migrate.output import LINES_MAX
from holdfast.client.cli.output.formats import plain, table
from holdfast.client.migration.snapshot.report import Finding, Report, Severity

EXIT_LEFT_OUT = 3
EXIT_WITHHELD = 4

_TITLES = {
    Severity.NOTE: "Notes",
    Severity.LEFT_OUT: "Not imported",
    Severity.WITHHELD: "Left out or disabled, because a restriction cannot be imported",
}


def exit_code(report: Report) -> int:
    """Return the exit code for the most severe finding."""
    if report.select(Severity.WITHHELD):
        return EXIT_WITHHELD
    return EXIT_LEFT_OUT if report.select(Severity.LEFT_OUT) else 0


def as_json(report: Report) -> dict[str, Any]:
    """Return the full report as JSON data."""
    return {
        "complete": exit_code(report) == 0,
        "dry_run": report.dry_run,
        "snapshot": {"digest": report.digest, "raft_index": report.raft_index},
        "source_version": str(report.version),
        "records": report.records,
        "imported": dict(sorted(report.imported.items())),
        "findings": [finding.as_json() for finding in report.findings],
    }


def describe_origin(raft_index: int) -> str:
    """Return the words that follow "Snapshot". Vault has a Raft index only with Raft storage."""
    return f"at Raft index {raft_index:,}" if raft_index else "of Consul storage"


def as_text(report: Report) -> str:
    """Format the report as a text summary."""
    rows = [(kind, f"{count:,}") for kind, count in sorted(report.imported.items())]
    records = ", ".join(f"{count:,} {state}" for state, count in report.records.items())
    parts = [
        f"Snapshot {describe_origin(report.raft_index)}. Records: {records}. Source: {report.version}.",
        table(("Kind", "To Import" if report.dry_run else "Imported"), rows) if rows else "",
        *(_format_section(title, report.select(severity)) for severity, title in _TITLES.items()),
        _conclude(report),
    ]
    return "\n\n".join(part for part in parts if part)


def _format_section(title: str, findings: Sequence[Finding]) -> str:
    if not findings:
        return ""
    lines = [f"  {plain(f'{item.kind} {item.name}'.strip())}: {plain(item.reason)}" for item in findings[:LINES_MAX]]
    if len(findings) > LINES_MAX:
        lines.append(f"  and {len(findings) - LINES_MAX:,} more (use -format=json to list all)")
    return "\n".join([title, *lines])


def _conclude(report: Report) -> str:
    if report.dry_run:
        return (
            "Dry run: nothing was changed. This report is incomplete, because only a node can tell which objects it"
            " rejects. Run `holdfast migrate rehearse` with this snapshot for all findings of the import."
        )
    result = "The import finished without the objects listed above." if exit_code(report) else "The import is complete."
    return f"{result} The cluster changes nothing in external systems until you activate it."
