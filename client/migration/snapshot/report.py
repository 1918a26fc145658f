"""The result of an import: what was imported, and what was not and why."""

from collections import Counter
from dataclasses import dataclass, field

from holdfast.common.migration.findings import Finding, Severity
from holdfast.common.migration.versions import Version

__all__ = ["ENDED_TOKEN", "Finding", "Report", "Severity"]

ENDED_TOKEN = "ended token"  # noqa: S105
"""The kind of the note about a token that is valid in Vault, but ends with the import because its user was deleted."""


@dataclass
class Report:
    """The outcome of an import or a dry run.

    imported: the number of objects of each kind.
    records: the number of source records that were "translated", "irrelevant" and "unknown".
    """

    dry_run: bool
    digest: str
    raft_index: int
    imported: Counter[str] = field(default_factory=Counter)
    findings: list[Finding] = field(default_factory=list)
    records: dict[str, int] = field(default_factory=dict)
    _failed: set[tuple[str, str]] = field(default_factory=set, repr=False)
    version: Version = field(default=Version(()), kw_only=True)
    """That of the source."""

    def add(self, severity: Severity, kind: str, name: str, reason: str) -> None:
        """Record a finding."""
        self.findings.append(Finding(severity, kind, name, reason))
        if severity is not Severity.NOTE:
            self._failed.add((kind, name))

    def has_failed(self, kind: str, name: str) -> bool:
        """Return whether an object was left out or withheld."""
        return (kind, name) in self._failed

    def select_absences(self) -> list[Finding]:
        """Return the findings that tell a verification or a rollback why the cluster differs from Vault."""
        return [item for item in self.findings if item.severity is not Severity.NOTE or item.kind == ENDED_TOKEN]

    def select(self, severity: Severity) -> list[Finding]:
        """Return the findings of one severity."""
        return [finding for finding in self.findings if finding.severity is severity]
