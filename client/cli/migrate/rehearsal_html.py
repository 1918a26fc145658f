"""The report of `holdfast migrate rehearse` as one HTML page, without scripts or external resources."""

import html
from collections.abc import Iterable, Sequence

import holdfast
from holdfast.client.cli.migrate.snapshot_output import describe_origin
from holdfast.client.cli.output.formats import plain
from holdfast.client.migration.rehearsal.coverage import COLUMNS, Application
from holdfast.client.migration.rehearsal.report import EXAMPLES_MAX, LEVELS, TITLES, Report
from holdfast.common.migration.findings import Finding, Severity

_STYLE = """
:root { color-scheme: light dark; --line: #8884; --good: #2e8b57; --bad: #d04437; --unsure: #c98a12; }
body { font: 15px/1.45 system-ui, sans-serif; max-width: 70rem; margin: 2rem auto; padding: 0 1rem; }
h1 { font-size: 1.5rem; margin-bottom: 0; } h2 { font-size: 1.15rem; margin-top: 2rem; }
p, h3 { margin: .25rem 0; overflow-wrap: anywhere; } h3 { font-size: 1rem; }
code, small { opacity: .75; overflow-wrap: anywhere; } article > code { float: right; margin-left: 1rem; }
table { border-collapse: collapse; width: 100%; }
th, td { text-align: left; padding: .3rem 1rem .3rem 0; border-bottom: 1px solid var(--line); vertical-align: top; }
td:nth-child(2) { white-space: nowrap; }
article, .verdict { border-left: 4px solid var(--color, var(--line)); padding: .4rem .9rem; margin: .6rem 0; }
article { background: #8881; break-inside: avoid; } ul { margin: .25rem 0; overflow-wrap: anywhere; }
.verdict { font-size: 1.2rem; font-weight: 600; margin: 1.2rem 0; padding: .8rem .9rem; background: #8882; }
.ready, .accepted { --color: var(--good); } .blocker, .difference { --color: var(--bad); }
.unverified { --color: var(--unsure); }
"""

_PAGE = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>Migration rehearsal</title>
<style>{style}</style>
<h1>Migration rehearsal</h1>
<small>Holdfast {version}. Snapshot {origin}, with the digest {digest}.</small>
<p class="verdict {state}">{verdict}</p>
<table><tr><th>{columns}</tr>
{applications}</table>
<h2>Checks</h2>
<table><tr><th>Check<th>Time<th>Examined</tr>
{checks}</table>
{sections}
</html>
"""


def as_html(report: Report) -> str:
    """Return the page."""
    checks = (f"<tr><td>{c.name}<td>{c.seconds:.1f} s<td>{_escape(c.summary)}</tr>\n" for c in report.checks)
    sections = [_format_section(level, findings) for level in TITLES if (findings := report.select(level))]
    if report.unused_ids:
        sections.append(f"<h2>Accepted IDs that match nothing</h2>{_format_list(report.unused_ids)}")
    return _PAGE.format(
        style=_STYLE,
        version=holdfast.__version__,
        origin=describe_origin(report.raft_index),
        digest=_escape(report.digest),
        state="ready" if report.is_ready else "difference",
        verdict=report.verdict,
        columns="<th>".join(COLUMNS),
        applications="".join(map(_format_application, report.applications)),
        checks="".join(checks),
        sections="\n".join(sections),
    )


def _format_application(application: Application) -> str:
    name, *cells = map(_escape, application.row)
    requests = [
        f"{route.operation} {min(group.paths)} ({group.count:,}): {route.outcome.status.label}"
        + (route.outcome.reason and f"; {route.outcome.reason}")
        for route, group in sorted(application.requests.items())
    ]
    details = _format_list(requests or ["The logs contain no login with this role."])
    return f"<tr><td><details><summary>{name}</summary>{details}</details><td>{'<td>'.join(cells)}</tr>\n"


def _format_section(level: Severity, findings: Sequence[Finding]) -> str:
    articles = "\n".join(map(_format_finding, findings))
    return f'<section class="{LEVELS[level]}"><h2>{TITLES[level]} ({len(findings):,})</h2>\n{articles}</section>'


def _format_finding(finding: Finding) -> str:
    parts = [f"<code>{finding.kind} {finding.case}</code><h3>{_escape(finding.name)}</h3>"]
    parts.append(f"<p>{_escape(finding.reason)}</p>")
    if finding.fix:
        parts.append(f"<p><b>What to do:</b> {_escape(finding.fix)}</p>")
    if finding.examples:
        summary = f"<summary>Affected: {finding.count:,}</summary>"
        state = " open" if len(finding.examples) <= EXAMPLES_MAX else ""
        parts.append(f"<details{state}>{summary}{_format_list(finding.examples)}</details>")
    elif finding.count > 1:
        parts.append(f"<p>Affected: {finding.count:,}</p>")
    return f"<article>{''.join(parts)}</article>"


def _format_list(items: Iterable[str]) -> str:
    return f"<ul>{''.join(f'<li>{_escape(item)}</li>' for item in items)}</ul>"


def _escape(text: str) -> str:
    return html.escape(plain(text))
