"""The final report of a migration."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

from holdfast.client.cli.output.formats import plain, table
from holdfast.client.migration.fidelity import CHANGED
from holdfast.client.migration.run import Entry, Report
from holdfast.client.migration.target import Outcome

LINES_MAX = 100
"""The maximum number of entries per section of the text report. JSON output has all entries."""


def as_json(report: Report) -> dict[str, Any]:
    """Return the full report as JSON data."""
    return {
        "complete": report.complete,
        "dry_run": report.dry_run,
        "counts": {f"{kind} {outcome}": count for (kind, outcome), count in sorted(_counts(report).items())},
        "entries": [_entry(entry) for entry in report.entries],
        "unverified": [_entry(entry) for entry in report.unverified],
        "only_in_target": [_entry(entry) for entry in report.extras],
        "left_out": [finding.as_json() for finding in report.inventory.left_out],
    }


def as_text(report: Report) -> str:
    """Format the report as a text summary."""
    rows = [(kind, outcome, f"{count:,}") for (kind, outcome), count in sorted(_counts(report).items())]
    parts = [table(("Kind", "Would Be" if report.dry_run else "Outcome", "Count"), rows)] if rows else []
    if report.dry_run:
        parts.append(
            _format_section("Planned changes", [e for e in report.entries if e.good and e.outcome is not Outcome.SAME])
        )
    else:
        parts.append(_format_section("Notes", [entry for entry in report.entries if entry.good and entry.note]))
    problems = [entry for entry in (*report.entries, *report.extras) if not entry.good]
    extras = [entry for entry in problems if entry.outcome is Outcome.EXTRA]
    parts.append(_format_section("Not copied", [entry for entry in problems if entry.outcome is not Outcome.EXTRA]))
    parts.append(_format_section("Only in the target (remove with -prune, or keep with -exclude)", extras))
    parts.append(
        _format_section("Would be removed" if report.dry_run else "Removed", [e for e in report.extras if e.good])
    )
    parts.append(_format_section("Changed during the migration (run the command again)", report.unverified))
    if report.inventory.left_out:
        lines = [f"  {plain(left.name)}: {plain(left.reason)}" for left in report.inventory.left_out]
        parts.append("\n".join(["Migrate manually", *lines]))
    parts.append(_conclude(report))
    return "\n\n".join(part for part in parts if part)


def _conclude(report: Report) -> str:
    """Return the report's last line, which claims a match only if nothing is missing, extra or left out."""
    if not report.entries:
        return "Nothing in the source matches the selection, or the token cannot list it."
    if report.dry_run:
        return "Nothing was changed."
    if not report.complete:
        return "Incomplete: the target differs from the source. Resolve the items above and run the command again."
    if report.inventory.left_out:
        return 'Everything that was copied is verified. The items under "Migrate manually" remain to be done.'
    if not all(entry.good for entry in report.extras):
        return "Everything that was copied is verified. The target also has secrets that the source does not have."
    if any((entry.outcome is Outcome.SAME and entry.note) or CHANGED in entry.note for entry in report.entries):
        return 'The target matches the source, except as described under "Notes".'
    return "Verified: the target matches the source."


def _format_section(title: str, entries: Sequence[Entry]) -> str:
    if not entries:
        return ""
    lines = [
        f"  {entry.kind} {plain(entry.name)}: {entry.outcome}{': ' * bool(entry.note)}{plain(entry.note)}"
        for entry in entries[:LINES_MAX]
    ]
    if len(entries) > LINES_MAX:
        lines.append(f"  and {len(entries) - LINES_MAX:,} more (use -format=json to list all)")
    return "\n".join([title, *lines])


def _counts(report: Report) -> Counter[tuple[str, str]]:
    return Counter((entry.kind, entry.outcome.value) for entry in (*report.entries, *report.extras))


def _entry(entry: Entry) -> dict[str, str]:
    return {"kind": entry.kind, "name": entry.name, "outcome": entry.outcome.value, "note": entry.note}
