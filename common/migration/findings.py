"""What a rehearsal, a preflight, an import, a verification or a rollback reports."""

import enum
from dataclasses import dataclass


class Severity(enum.StrEnum):
    """How a finding affects the result."""

    NOTE = "note"
    """Nothing is missing, or the omission is documented."""
    LEFT_OUT = "left_out"
    """An object was not imported."""
    WITHHELD = "withheld"
    """The destination cannot enforce a restriction, so an object that it applies to was left out or disabled."""
    DIFFERENT = "different"
    """An object differs between Vault and the cluster, or could not be compared."""
    NOT_CARRIED = "not_carried"
    """An object was not copied back to Vault."""
    OPEN = "open"
    """After the rollback, Vault allows more than Holdfast did."""
    OVERWRITTEN = "overwritten"
    """The rollback discards data that only Vault has."""
    FAILED = "failed"
    """The rollback is incomplete, or a rehearsal's import cannot finish."""
    UNVERIFIED = "unverified"
    """The rehearsal cannot tell. The operator must test it."""
    ACCEPTED = "accepted"
    """The operator has accepted a difference that the rehearsal found."""


@dataclass(frozen=True, order=True)
class Finding:
    """Something that the operator must know. No field contains a secret value."""

    severity: Severity
    kind: str
    name: str
    """An object's name begins with its namespace and mount path."""
    reason: str
    case: str = ""
    """What accepts this finding, if anything: a value of the rollback's `-accept`, or a rehearsal's ID."""
    fix: str = ""
    count: int = 1
    """The number of affected objects or requests."""
    examples: tuple[str, ...] = ()

    def as_json(self) -> dict[str, str]:
        """Return the finding as an import prints and stores it."""
        return {"severity": self.severity.value, "kind": self.kind, "name": self.name, "reason": self.reason}
