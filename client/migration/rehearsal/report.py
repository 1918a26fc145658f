"""The result of a rehearsal: the findings of all checks in one form, and the verdict."""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from holdfast.client.migration.rehearsal.coverage import Application, Outcome, Status

EXAMPLES_MAX = 5


class Level(enum.StrEnum):
    """How a finding affects the verdict, from the most to the least severe."""

    BLOCKER = "blocker"
    """The import cannot finish. This cannot be accepted."""
    DIFFERENCE = "difference"
    """Holdfast would not behave as Vault does. The verdict is "not ready" until it is fixed or accepted."""
    UNVERIFIED = "unverified"
    """The rehearsal cannot tell. The operator must test it."""
    ACCEPTED = "accepted"
    NOTE = "note"


TITLES = {
    Level.BLOCKER: "Problems that stop the import",
    Level.DIFFERENCE: "Differences to fix or accept",
    Level.UNVERIFIED: "Unverified",
    Level.ACCEPTED: "Accepted differences",
    Level.NOTE: "Notes",
}


@dataclass(frozen=True)
class Finding:
    """One cause and the objects that it affects. No field contains a secret value."""

    id: str
    check: str
    level: Level
    subject: str
    problem: str
    fix: str = ""
    count: int = 1
    """The number of affected objects or requests."""
    examples: tuple[str, ...] = ()


@dataclass(frozen=True)
class Check:
    """One part of the rehearsal. summary: what it examined, or why it did not run."""

    name: str
    summary: str
    seconds: float


@dataclass
class Report:
    """The outcome of a rehearsal. accepted: the IDs of the differences that the operator has accepted."""

    digest: str
    raft_index: int
    accepted: frozenset[str] = frozenset()
    checks: list[Check] = field(default_factory=list)
    applications: list[Application] = field(default_factory=list)
    roles: dict[str, Outcome] = field(default_factory=dict)
    """Whether each role and key was used, by its path."""
    _findings: dict[str, Finding] = field(default_factory=dict)

    def add(self, findings: Iterable[Finding]) -> None:
        """Record findings. Those with the same ID become one."""
        for finding in findings:
            if (first := self._findings.get(finding.id)) is not None:
                examples = tuple(dict.fromkeys((*first.examples, *finding.examples)))[:EXAMPLES_MAX]
                self._findings[finding.id] = replace(first, count=first.count + finding.count, examples=examples)
            elif finding.id in self.accepted and finding.level is Level.DIFFERENCE:
                self._findings[finding.id] = replace(finding, level=Level.ACCEPTED)
            else:
                self._findings[finding.id] = finding

    def select(self, *levels: Level) -> list[Finding]:
        """Return the findings of some levels, in the order of the levels and then of the checks."""
        order = {check.name: position for position, check in enumerate(self.checks)}
        chosen = (finding for finding in self._findings.values() if finding.level in levels)
        return sorted(chosen, key=lambda f: (levels.index(f.level), order.get(f.check, 0), f.subject, f.id))

    @property
    def is_ready(self) -> bool:
        """Whether the import finishes, and every difference is accepted."""
        return not self.select(Level.BLOCKER, Level.DIFFERENCE)

    @property
    def unused_ids(self) -> list[str]:
        """The accepted IDs that match no finding."""
        return sorted(self.accepted - self._findings.keys())

    @property
    def verdict(self) -> str:
        """The conclusion, and how much it rests on."""
        blockers, differences, unverified, accepted = (
            len(self.select(level)) for level in (Level.BLOCKER, Level.DIFFERENCE, Level.UNVERIFIED, Level.ACCEPTED)
        )
        if blockers:
            return "Not ready: the import cannot finish, so the remaining checks did not run."
        counts = f"Accepted: {accepted:,}. Unverified: {unverified:,}."
        if differences:
            return f"Not ready. Differences to fix or accept: {differences:,}. {counts}"
        statuses = Counter(application.status for application in self.applications)
        scope = ", ".join(f"{one.label}: {statuses[one]:,}" for one in Status if one is not Status.DIFFERENT)
        return f"Ready, as far as checked. Applications {scope}. {counts}"
