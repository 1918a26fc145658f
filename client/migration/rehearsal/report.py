"""The result of a rehearsal: the findings of all checks, and the verdict.

A finding's `kind` is the name of its check, and its `case` is the ID that accepts it.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from holdfast.client.migration.rehearsal.coverage import Application, Outcome, Status
from holdfast.common.migration.findings import Finding, Severity

EXAMPLES_MAX = 5

TITLES = {
    Severity.FAILED: "Problems that stop the import",
    Severity.DIFFERENT: "Differences to fix or accept",
    Severity.UNVERIFIED: "Unverified",
    Severity.ACCEPTED: "Accepted differences",
    Severity.NOTE: "Notes",
}
"""The severities that a rehearsal uses, from the most to the least severe."""

LEVELS = {severity: severity.value for severity in TITLES} | {
    Severity.FAILED: "blocker",
    Severity.DIFFERENT: "difference",
}
"""Their names in the report's files."""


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
            if (first := self._findings.get(finding.case)) is not None:
                examples = tuple(dict.fromkeys((*first.examples, *finding.examples)))[:EXAMPLES_MAX]
                self._findings[finding.case] = replace(first, count=first.count + finding.count, examples=examples)
            elif finding.case in self.accepted and finding.severity is Severity.DIFFERENT:
                self._findings[finding.case] = replace(finding, severity=Severity.ACCEPTED)
            else:
                self._findings[finding.case] = finding

    def select(self, *levels: Severity) -> list[Finding]:
        """Return the findings of some levels, in the order of the levels and then of the checks."""
        order = {check.name: position for position, check in enumerate(self.checks)}
        chosen = (finding for finding in self._findings.values() if finding.severity in levels)
        return sorted(chosen, key=lambda f: (levels.index(f.severity), order.get(f.kind, 0), f.name, f.case))

    @property
    def is_ready(self) -> bool:
        """Whether the import finishes, and every difference is accepted."""
        return not self.select(Severity.FAILED, Severity.DIFFERENT)

    @property
    def unused_ids(self) -> list[str]:
        """The accepted IDs that match no finding."""
        return sorted(self.accepted - self._findings.keys())

    @property
    def verdict(self) -> str:
        """The conclusion, and how much it rests on."""
        blockers, differences, unverified, accepted = (
            len(self.select(level))
            for level in (Severity.FAILED, Severity.DIFFERENT, Severity.UNVERIFIED, Severity.ACCEPTED)
        )
        if blockers:
            return "Not ready: the import cannot finish, so the remaining checks did not run."
        counts = f"Accepted: {accepted:,}. Unverified: {unverified:,}."
        if differences:
            return f"Not ready. Differences to fix or accept: {differences:,}. {counts}"
        statuses = Counter(application.status for application in self.applications)
        scope = ", ".join(f"{one.label}: {statuses[one]:,}" for one in Status if one is not Status.DIFFERENT)
        return f"Ready, as far as checked. Applications {scope}. {counts}"
