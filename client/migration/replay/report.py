"""The result of a replay. Its strings can come from the log, so they must be escaped for display."""

from dataclasses import asdict, dataclass, field
from typing import Any

DENIED, UNSUPPORTED, ALLOWED, UNKNOWN = KINDS = "denied", "unsupported", "allowed", "unknown"

UNREADABLE_MAX = 100
"""The number of unreadable lines that a report names. It counts all."""


@dataclass(frozen=True, kw_only=True)
class RequestGroup:
    """The requests of one application that have another result than in Vault, for one cause."""

    kind: str
    """What Holdfast does: one of KINDS. Vault denied the requests that are "allowed", and served the others."""
    application: str
    cause: str
    detail: str
    fix: str
    operation: str
    route: str
    mount: str
    """With its namespace; empty if the cluster has none for the requests."""
    rule: str
    """The path of the policy rule that decides, if there is one."""
    requests: int
    paths: tuple[str, ...]
    """Examples, with their namespaces."""
    first_time: str
    last_time: str

    @property
    def key(self) -> str:
        """Identifies the finding across replays of different logs and snapshots."""
        detail = "" if self.cause == "path" else self.detail  # it can quote a path, which varies with the requests
        request = " ".join(filter(None, (self.operation, self.mount, self.route)))
        return ": ".join(filter(None, (self.kind, self.application, request, self.cause, self.rule, detail)))


@dataclass(frozen=True)
class Unreadable:
    """A line that was not replayed. Line 0 stands for the file as a whole."""

    file: str
    line: int
    reason: str


@dataclass(kw_only=True)
class Report:
    """The findings of a replay, and how much it covered."""

    findings: list[RequestGroup] = field(default_factory=list)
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

    covered_mounts: int = 0
    is_recognized: bool = False
    """A logged token or mount has the accessor of one in the cluster."""
    batch_applications: list[str] = field(default_factory=list)
    """The applications that used batch tokens. Their requests were decided as if they had logged in again."""

    @property
    def defect(self) -> str:
        """Why the logs cannot show that applications will keep working, or "" if they can."""
        if self.unreadable_count > self.entries:
            return "most lines cannot be read"
        if not self.covered_mounts:
            return "the logs contain no served request for any imported mount"
        if not self.is_recognized:
            return "no logged token or mount is in the snapshot, so the logs may be from another Vault"
        return ""

    @property
    def differences(self) -> list[RequestGroup]:
        """The findings that are certain."""
        return [finding for finding in self.findings if finding.kind != UNKNOWN]

    @property
    def unknowns(self) -> list[RequestGroup]:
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
        return {**asdict(self), "findings": findings, "defect": self.defect}
