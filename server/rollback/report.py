"""The result of a rollback or its preview. It has names of objects and parameters, but never a value."""

import math
from collections import Counter
from dataclasses import asdict, dataclass, field
from shlex import quote
from typing import Any

from holdfast.common.migration.findings import Finding, Severity

__all__ = ["Change", "Finding", "Report", "Severity"]

_LINES_MAX = 100
_WRITE_S = 0.02
"""The assumed duration of a write to Vault, with the read that checks it."""
_TITLES = {
    Severity.NOTE: "Notes",
    Severity.NOT_CARRIED: "Not carried",
    Severity.WITHHELD: "Disabled in Vault, because it cannot enforce a restriction",
    Severity.OPEN: "Vault allows more than Holdfast did",
    Severity.OVERWRITTEN: "Data that only Vault has is lost",
    Severity.FAILED: "Failed",
}
_EXIT_CODES = {Severity.WITHHELD: 4, Severity.OPEN: 4, Severity.OVERWRITTEN: 3, Severity.NOT_CARRIED: 3}
_EXIT_INCOMPLETE = 2


@dataclass(frozen=True, order=True)
class Change:
    """A change to Vault."""

    action: str
    kind: str
    name: str


@dataclass
class Report:
    """The changes and findings of one pass over a snapshot."""

    dry_run: bool
    snapshot_time: str
    already_complete: bool = False
    accepted: frozenset[str] = frozenset()
    """The cases that the operator has accepted."""
    changes: set[Change] = field(default_factory=set)
    findings: set[Finding] = field(default_factory=set)
    groups: dict[str, str] = field(default_factory=dict)
    """For some cases, the name that accepts all those with the same cause."""
    backup: str = ""
    """The file with the backup of Vault, if the rollback needs one."""
    writes: int = 0
    """The number of requests that change Vault. A preview's is approximate."""
    duration_s: float = 0
    conclusion: str = ""
    """The last paragraph of a pass that precedes Vault's start."""

    @property
    def estimated_s(self) -> int:
        """For a preview, how long the command takes to compare, to compare again, and to write in sequence."""
        return math.ceil(2 * self.duration_s + self.writes * _WRITE_S)

    @property
    def needs_review(self) -> bool:
        """Whether something is disabled or fails."""
        return bool(self.select(Severity.WITHHELD) or self.select(Severity.FAILED))

    def is_accepted(self, case: str) -> bool:
        """Return whether the operator has accepted a case or its group."""
        return case in self.accepted or self.groups.get(case) in self.accepted

    @property
    def names_to_accept(self) -> list[str]:
        """The fewest values of `-accept` that cover the remaining cases."""
        return sorted({self.groups.get(case, case) for case in self.unaccepted})

    def select(self, severity: Severity) -> list[Finding]:
        """Return the findings of one severity, in order."""
        return sorted(finding for finding in self.findings if finding.severity is severity)

    @property
    def unaccepted(self) -> list[str]:
        """The cases that the operator has yet to accept."""
        return sorted(
            {finding.case for finding in self.findings if finding.case and not self.is_accepted(finding.case)}
        )

    @property
    def is_incomplete(self) -> bool:
        """Whether clients must not use Vault yet."""
        return bool(self.select(Severity.FAILED) or self.unaccepted)

    @property
    def exit_code(self) -> int:
        """The exit code for the most severe finding."""
        if self.is_incomplete:
            return _EXIT_INCOMPLETE
        return next((code for severity, code in _EXIT_CODES.items() if self.select(severity)), 0)

    def as_json(self) -> dict[str, Any]:
        """Return the full report as JSON data."""
        return {
            "dry_run": self.dry_run,
            "already_complete": self.already_complete,
            "snapshot_time": self.snapshot_time,
            "changes": [asdict(change) for change in sorted(self.changes)],
            "vault_backup": self.backup,
            "writes": self.writes,
            "estimated_seconds": self.estimated_s if self.dry_run and not self.conclusion else None,
            "conclusion": self._conclude(),
            "unaccepted": self.unaccepted,
            "findings": [finding.as_json() | {"case": finding.case} for finding in sorted(self.findings)],
        }

    def as_text(self) -> str:
        """Format the report. It counts the changes, and lists the updates, the removals and the findings."""
        counts = Counter((change.action, change.kind) for change in self.changes)
        removals = sorted(change for change in self.changes if change.action == "delete")
        updates = sorted(change for change in self.changes if change.action == "update")
        parts = [
            f"Holdfast snapshot of {self.snapshot_time}.",
            _section("Changes", [f"{action} {kind}: {count:,}" for (action, kind), count in sorted(counts.items())]),
            _section("Updates", [f"{change.kind} {change.name}" for change in updates]),
            _section("Deletions", [f"{change.kind} {change.name}" for change in removals]),
            *(
                _section(title, [f"{f'{item.kind} {item.name}'.strip()}: {item.reason}" for item in self.select(level)])
                for level, title in _TITLES.items()
            ),
            _section("Correct each case in Vault, or accept it", [f"-accept={quote(c)}" for c in self.names_to_accept]),
            _section("Backup of Vault, before its storage is written", [self.backup] if self.backup else []),
            self._conclude(),
        ]
        return "\n\n".join(filter(None, parts))

    def _conclude(self) -> str:
        if self.conclusion:
            return self.conclusion
        if self.already_complete:
            return "Nothing was changed: this rollback is already complete, and Vault may have newer data."
        if self.dry_run:
            return (
                f"Estimated duration: {self.estimated_s:,} s, with about {self.writes:,} writes to Vault.\n"
                "Preview: nothing was changed. The rollback also reports the objects that Vault rejects."
            )
        if self.is_incomplete:
            return "The rollback is incomplete. Correct what failed, and run the command again before you switch."
        return "The rollback is complete."


def _section(title: str, lines: list[str]) -> str:
    shown = ["  " + "".join(c if c.isprintable() else "?" for c in line) for line in lines[:_LINES_MAX]]
    if len(lines) > _LINES_MAX:
        shown.append(f"  and {len(lines) - _LINES_MAX:,} more (use -format=json to list all)")
    return "\n".join([title, *shown]) if shown else ""
