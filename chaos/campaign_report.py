"""Generates the results page of a campaign, such as `RESULTS.md`: what ran, on which machine, and the verdicts."""

from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from holdfast.chaos import report
from holdfast.chaos.campaign import Campaign
from holdfast.chaos.outcome import Outcome, Result


def page(campaign: Campaign, outcomes: Sequence[Outcome]) -> str:
    """Render the page as Markdown."""
    scenarios = [outcome for outcome in outcomes if not outcome.caught_by]
    checks = [outcome for outcome in outcomes if outcome.caught_by]
    commands = campaign.command.replace(f" {Path.home()}/", " ~/").split("; ")
    parts = [
        "# Results of the chaos harness",
        "Written by `holdfast-chaos results` from the reports of:",
        "\n".join(f"    {command}" for command in commands),
        "\n".join(
            [
                f"- seed: {campaign.seed}",
                f"- commit: {campaign.commit}",
                f"- machine: {campaign.machine}",
                f"- began: {campaign.began}; took {campaign.elapsed_s / 60:.1f} minutes, {campaign.jobs} at a time",
                f"- {count_results(outcomes)}",
            ]
        ),
    ]
    if scenarios:
        parts.append(
            "## Scenarios\nTimes are real seconds. *unavailable*: the longest time without a successful"
            " write. *to seal*: from a fault until a running node sealed itself. *to serve*: from the"
            " end of the last fault to the first successful write.\n\n" + report.table(scenarios)
        )
    if checks:
        parts.append(
            "## Self-checks\nNodes run with a known bug. A self-check passes if every required checker"
            " detects it.\n\n" + self_check_table(checks)
        )
    failed = [outcome for outcome in outcomes if outcome.result is not Result.PASS]
    if failed:
        lines = [f"- {outcome.scenario}: {reason}" for outcome in failed for reason in report.failure_reasons(outcome)]
        parts.append("## What did not pass, and why\n" + "\n".join(line.replace("\n", " ") for line in lines))
    return "\n\n".join(parts) + "\n"


def count_results(outcomes: Sequence[Outcome]) -> str:
    """Summarize the number of runs per result."""
    counts = Counter(outcome.result for outcome in outcomes)
    return ", ".join(f"{counts[result]} {result}" for result in Result if counts[result]) or "nothing was run"


def self_check_table(checks: Sequence[Outcome]) -> str:
    """Render a Markdown table with one row per self-check: a run with an injected bug that checkers must detect."""
    rows = [["self-check", "must detect", "detected by", "verdict"]]
    for check in checks:
        detected_by = [judgement.checker for judgement in check.judgements if judgement.ok is False]
        rows.append([check.scenario, ", ".join(check.caught_by), ", ".join(detected_by) or "-", str(check.result)])
    return report.aligned(rows)
