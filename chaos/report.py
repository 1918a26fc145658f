"""Renders the Markdown report of a run, and the summary table of several runs."""

from collections.abc import Sequence
from pathlib import Path

from holdfast.chaos.history import NEMESIS, RUNNER, Entry
from holdfast.chaos.live_view import DISPLAYED_EVENTS, format_event
from holdfast.chaos.outcome import HISTORY, Outcome

PAGE = "REPORT.md"
PICTURE = "timeline.png"

COLUMNS = (
    ("operations", "operations"),
    ("unavailable s", "unavailable_s"),
    ("to seal s", "time_to_seal_s"),
    ("to serve s", "time_to_serve_s"),
    ("lost", "lost"),
    ("stale", "stale"),
)
"""(heading, measure) for the summary table's columns between the scenario and the verdict."""


_VERDICT_LABELS = {True: "yes", False: "**NO**", None: "**undecided**"}
_EXPECTED = {True: "**yes (missed the bug)**", False: "no (detected the bug)", None: "**undecided (missed the bug)**"}


def write(outcome: Outcome, entries: Sequence[Entry], folder: Path) -> None:
    """Write REPORT.md to the folder."""
    (folder / PAGE).write_text(page(outcome, entries, picture=(folder / PICTURE).exists()))


def page(outcome: Outcome, entries: Sequence[Entry], *, picture: bool) -> str:
    """Render the report of a run as Markdown."""
    minutes = "" if outcome.minutes is None else f" --minutes {outcome.minutes:g}"
    rerun_command = (
        f"holdfast-chaos run {outcome.scenario} --seed {outcome.seed} --nodes {outcome.nodes}{minutes}"
        f" --time-scale {outcome.time_scale:g}"
    )
    where = (
        f"{outcome.nodes} nodes on the host `{outcome.host or 'none'}`, seed {outcome.seed}, {outcome.elapsed_s:g} s."
    )
    parts = [f"# {outcome.scenario}: {outcome.result}", outcome.summary, f"{where} To rerun: `{rerun_command}`"]
    if outcome.problems:
        parts.append("## Problems\n" + "\n".join(f"- {_line(problem)}" for problem in outcome.problems))
    if outcome.judgements:
        rows = [
            f"| {j.checker} | {(_EXPECTED if j.checker in outcome.caught_by else _VERDICT_LABELS)[j.ok]}"
            f" | {_cell(j.summary)} |"
            for j in outcome.judgements
        ]
        parts.append("## Checkers\n| checker | verdict | |\n|---|---|---|\n" + "\n".join(rows))
        parts += [
            f"### {j.checker}\n```\n{_details(j.details)}\n```" for j in outcome.judgements if not j.ok and j.details
        ]
    if outcome.measures:
        rows = [f"| {name} | {_figure(value)} |" for name, value in outcome.measures.items()]
        parts.append("## Measures\nTimes are real seconds.\n\n| measure | |\n|---|---|\n" + "\n".join(rows))
    if outcome.told:
        parts.append(_incident_section(outcome))
    if picture:
        parts.append(f"## Timeline\n![latency, operations and nodes over time]({PICTURE})")
    events = [entry for entry in entries if entry.process in (NEMESIS, RUNNER) and entry.f in DISPLAYED_EVENTS]
    if events:
        scale = outcome.time_scale
        head = "| s | s of the scenario | |\n|---|---|---|\n" if scale != 1 else "| s | |\n|---|---|\n"
        begin = next((entry.time_s for entry in events if entry.value == "faults"), 0.0)
        lines = [
            f"| {entry.time_s:.1f} | "
            + (f"{(entry.time_s - begin) * scale:.0f} | " if scale != 1 else "")
            + f"{_cell(format_event(entry))} |"
            for entry in events
        ]
        parts.append("## What happened\n" + head + "\n".join(lines))
    parts.append(
        f"`{HISTORY}` is the complete history, and `logs/` has the nodes' logs. The same seed does not repeat"
        " timing-dependent events (elections, the order of responses)."
    )
    return "\n\n".join(parts) + "\n"


def _incident_section(outcome: Outcome) -> str:
    """Render the comparison between the run and the incident that the scenario is modelled on."""
    rows = []
    for row in outcome.told:
        times = [f"{row.scenario_s:.0f}", f"{row.real_s:.1f}"] if row.scenario_s is not None else ["", ""]
        rows.append("| " + " | ".join([row.clock, _cell(row.there), row.here_clock, _cell(row.here), *times]) + " |")
    return (
        f"## {outcome.model}, and this run\n"
        f"{outcome.time_scale:g} seconds of the incident pass in one of the run. The last two columns count from the "
        "first moment of the timeline.\n\n"
        "| there | | here | | s of the incident | real s |\n|---|---|---|---|---|---|\n" + "\n".join(rows)
    )


def table(outcomes: Sequence[Outcome]) -> str:
    """Render an aligned Markdown table with one row per run."""
    rows = [["scenario", *(title for title, _ in COLUMNS), "verdict"]]
    for outcome in outcomes:
        figures = [_figure(outcome.measures.get(measure)) for _, measure in COLUMNS]
        rows.append([outcome.scenario, *figures, str(outcome.result)])
    return aligned(rows)


def aligned(rows: Sequence[Sequence[str]]) -> str:
    """Render an aligned Markdown table. The first row is the header."""
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    lines = [
        "| " + " | ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)) + " |" for row in rows
    ]
    rule = "|" + "|".join("-" * (width + 2) for width in widths) + "|"
    return "\n".join([lines[0], rule, *lines[1:]])


def failure_reasons(outcome: Outcome) -> list[str]:
    """Return the reasons why a run did not pass."""
    if outcome.caught_by:
        return [*outcome.problems, *(f"{checker} did not notice the bug" for checker in outcome.missed)]
    judged = [f"{j.checker}: {j.summary}" for j in outcome.judgements if not j.ok]
    return [*outcome.problems, *judged]


def _figure(value: float | str | None) -> str:
    if value is None:
        return "-"
    return f"{value:.2f}".rstrip("0").rstrip(".") if isinstance(value, float) else str(value)


def _line(text: str) -> str:
    return text.strip().replace("\n", "\n  ")


def _cell(text: str) -> str:
    return text.replace("|", "\\|").replace("\n", " ")


def _details(details: dict[str, object]) -> str:
    return "\n".join(f"{key}: {value}" for key, value in details.items())[:4000]
