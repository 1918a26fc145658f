"""The report of a replay as text, and its exit code."""

import itertools
from collections.abc import Iterator, Sequence

from holdfast.client.cli.migrate.output import LINES_MAX
from holdfast.client.cli.output.formats import plain
from holdfast.client.migration.replay.report import ALLOWED, DENIED, UNKNOWN, UNSUPPORTED, Report, RequestGroup

EXIT_INCOMPLETE, EXIT_DIFFERENT = 3, 4

_HEADINGS = {
    DENIED: "Vault allowed, and Holdfast would deny",
    UNSUPPORTED: "Vault served, and Holdfast would not",
    ALLOWED: "Vault denied, and Holdfast would allow",
    UNKNOWN: "Unknown",
}
_BATCH_TITLE = "Applications that must log in again, because their batch tokens are not imported"


def exit_code(report: Report) -> int:
    """Return the command's exit code."""
    if report.differences:
        return EXIT_DIFFERENT
    return EXIT_INCOMPLETE if report.unknowns or report.unreadable_count or report.defect else 0


def as_text(report: Report) -> str:
    """Return the report for a terminal. No logged text can control the terminal or begin a line."""
    unreadable = [
        f"{item.file}{f':{item.line}' if item.line else ''}: {item.reason}" for item in report.unreadable[:LINES_MAX]
    ]
    sections = [
        *(_format_findings(title, [f for f in report.findings if f.kind == kind]) for kind, title in _HEADINGS.items()),
        _format_list(_BATCH_TITLE, report.batch_applications, len(report.batch_applications)),
        _format_list("Lines that could not be read", unreadable, report.unreadable_count),
        _format_list("Mounts that the log does not cover", report.uncovered_mounts, len(report.uncovered_mounts)),
        _format_list("Roles that the log does not cover", report.uncovered_roles, len(report.uncovered_roles)),
        _format_summary(report),
    ]
    blocks = ("\n".join(map(_escape, lines)) for lines in sections)
    return "\n\n".join(block for block in blocks if block)


def _escape(line: str) -> str:
    return plain(line).replace("\n", "\\n").replace("\t", "\\t")


def _format_findings(title: str, findings: Sequence[RequestGroup]) -> Iterator[str]:
    if findings:
        yield f"{title}:"
    for application, group in itertools.groupby(findings[:LINES_MAX], lambda finding: finding.application):
        yield f"  {application}"
        for finding in group:
            yield f"    {finding.operation} {', '.join(finding.paths)}"
            yield f"      Requests: {finding.requests:,}, the last at {finding.last_time}"
            yield f"      Cause: {finding.detail}"
            yield f"      Fix: {finding.fix}"
    yield from _format_rest(len(findings))


def _format_list(title: str, lines: Sequence[str], count: int) -> Iterator[str]:
    if count:
        yield f"{title} ({count:,}):"
    yield from (f"  {line}" for line in lines[:LINES_MAX])
    yield from _format_rest(count)


def _format_rest(count: int) -> Iterator[str]:
    if count > LINES_MAX:
        yield f"  and {count - LINES_MAX:,} more (see -format=json)"


def _format_summary(report: Report) -> Iterator[str]:
    different, unknown = (sum(one.requests for one in found) for found in (report.differences, report.unknowns))
    yield f"Requests: {report.requests:,}, from {report.first_time} to {report.last_time}"
    yield f"  authorized as in Vault: {report.same:,}"
    yield f"  with another result: {different:,}"
    yield f"  unknown: {unknown:,}"
    yield f"  not compared, such as failed logins: {report.not_compared:,}"
    if report.stored_token_requests:
        yield f"Requests of tokens that the cluster has: {report.stored_token_requests:,}"
    else:
        yield "No logged token is in the cluster, so no renewal was checked."
    if report.defect:
        yield f"The replay is inconclusive: {report.defect}."
    if report.differences:
        yield f"Differences: {len(report.differences):,}"
    elif not report.defect:
        yield "No differences were found."
