"""What a migration shows: a line of progress while it runs, and its report."""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

from holdfast.client.cli.output import plain, table
from holdfast.client.migration.run import Entry, Report
from holdfast.client.migration.target import Outcome

LINES_MAX = 100
"""How many things of one kind a table names; JSON has all."""


class ProgressLine:
    """One line on standard error: written over on a terminal, else repeated every ten seconds."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._terminal = sys.stderr.isatty()
        self._every_s = 0.2 if self._terminal else 10.0
        self._last = self._clock()
        self._shown = False

    def show(self, doing: str, done: int, total: int) -> None:
        """See Progress."""
        self.say(f"{doing} {done:,} of {total:,} secrets")

    def say(self, text: str) -> None:
        """Show a text, unless another one was shown a moment ago."""
        now = self._clock()
        if now - self._last < self._every_s:
            return
        self._last, self._shown = now, True
        print(f"\r\x1b[K{text}" if self._terminal else text, end="" if self._terminal else "\n", file=sys.stderr)
        sys.stderr.flush()

    def end(self) -> None:
        """Take the line away."""
        if self._terminal and self._shown:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)


def as_json(report: Report) -> dict[str, Any]:
    """The whole report."""
    return {
        "complete": report.complete,
        "dry_run": report.dry_run,
        "counts": {f"{kind} {outcome}": count for (kind, outcome), count in sorted(_counts(report).items())},
        "entries": [_entry(entry) for entry in report.entries],
        "unverified": [_entry(entry) for entry in report.unverified],
        "left_out": [{"name": left.name, "reason": left.reason} for left in report.inventory.left_out],
    }


def as_text(report: Report) -> str:
    """What a person wants to know of it."""
    rows = [(kind, outcome, f"{count:,}") for (kind, outcome), count in sorted(_counts(report).items())]
    parts = [table(("Kind", "Would Be" if report.dry_run else "Outcome", "Count"), rows)] if rows else []
    if report.dry_run:
        parts.append(_named("To do", [e for e in report.entries if e.good and e.outcome is not Outcome.SAME]))
    else:
        parts.append(_named("To know", [entry for entry in report.entries if entry.good and entry.note]))
    parts.append(_named("Not copied", [entry for entry in report.entries if not entry.good]))
    parts.append(_named("Changed meanwhile: run this again", report.unverified))
    if report.inventory.left_out:
        lines = [f"  {plain(left.name)}: {plain(left.reason)}" for left in report.inventory.left_out]
        parts.append("\n".join(["Left to you", *lines]))
    if not report.entries:
        parts.append("The source has nothing that was selected, or the token may not list it.")
    elif report.complete:
        parts.append("Nothing was changed." if report.dry_run else "Everything was compared and is the same.")
    return "\n\n".join(part for part in parts if part)


def _named(title: str, entries: Sequence[Entry]) -> str:
    if not entries:
        return ""
    lines = [
        f"  {entry.kind} {plain(entry.name)}: {entry.outcome}{': ' * bool(entry.note)}{plain(entry.note)}"
        for entry in entries[:LINES_MAX]
    ]
    if len(entries) > LINES_MAX:
        lines.append(f"  and {len(entries) - LINES_MAX:,} more, which -format=json names")
    return "\n".join([title, *lines])


def _counts(report: Report) -> Counter[tuple[str, str]]:
    return Counter((entry.kind, entry.outcome.value) for entry in report.entries)


def _entry(entry: Entry) -> dict[str, str]:
    return {"kind": entry.kind, "name": entry.name, "outcome": entry.outcome.value, "note": entry.note}
