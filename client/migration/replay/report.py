"""The result of a replay. Its strings can come from the log, so they must be escaped for display."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from typing import Any

DENIED, UNSUPPORTED, ALLOWED, UNKNOWN = KINDS = "denied", "unsupported", "allowed", "unknown"

UNREADABLE_MAX = 100
"""The number of unreadable lines that a report names. It counts all."""


@dataclass(frozen=True, kw_only=True)
class Finding:
    """The requests of one application that have another result than in Vault, for one cause."""

    kind: str
    """What Holdfast does: one of KINDS. Vault denied the requests that are "allowed", and served the others."""
    application: str
    cause: str
    detail: str
    fix: str
    operation: str
    route: str
    requests: int
    paths: tuple[str, ...]
    """Examples, with their namespaces."""
    first_time: str
    last_time: str

    @property
    def key(self) -> str:
        """Identifies the finding across replays of different logs and snapshots."""
        return f"{self.kind}: {self.application}: {self.operation} {self.route}: {self.cause}"


@dataclass(frozen=True)
class Unreadable:
    """A line that was not replayed. Line 0 stands for the file as a whole."""

    file: str
    line: int
    reason: str


@dataclass(kw_only=True)
class Report:
    """The findings of a replay, and how much it covered."""

    findings: list[Finding] = field(default_factory=list)
    entries: int = 0
    requests: int = 0
    """A request usually has two entries. It counts as `same`, as `not_compared`, or in one finding."""
    same: int = 0
    not_compared: int = 0
    """Requests whose result depended on a credential that the log lacks, such as failed logins, and help requests."""
    stored_token_requests: int = 0
    """Requests that were decided with the imported token, and not with the entry's policies and entity."""
    decisions: int = 0
    """The number of distinct requests that the cluster decided."""
    first_time: str = ""
    last_time: str = ""
    unreadable: list[Unreadable] = field(default_factory=list)
    unreadable_count: int = 0
    uncovered_mounts: list[str] = field(default_factory=list)
    uncovered_roles: list[str] = field(default_factory=list)
    """The roles, users and named keys that no request used, in the mounts that were covered."""

    @property
    def differences(self) -> list[Finding]:
        """The findings that are certain."""
        return [finding for finding in self.findings if finding.kind != UNKNOWN]

    @property
    def unknowns(self) -> list[Finding]:
        """The findings about requests whose result cannot be determined."""
        return [finding for finding in self.findings if finding.kind == UNKNOWN]

    def note_unreadable(self, file: str, line: int, reason: str) -> None:
        """Count a line that cannot be read, and name it unless many are named already."""
        self.unreadable_count += 1
        if len(self.unreadable) < UNREADABLE_MAX or not line:
            self.unreadable.append(Unreadable(file, line, reason))

    def as_json(self) -> dict[str, Any]:
        """Return the report as JSON data."""
        findings = [{**asdict(one), "paths": list(one.paths), "key": one.key} for one in self.findings]
        return {**asdict(self), "findings": findings}
