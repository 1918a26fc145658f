"""What an import, a verification or a rollback reports about one object."""

from __future__ import annotations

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
    """The rollback is incomplete."""


@dataclass(frozen=True, order=True)
class Finding:
    """Something that the operator must know. No field contains a secret value."""

    severity: Severity
    kind: str
    name: str
    """Begins with the object's namespace and mount path."""
    reason: str
    case: str = ""
    """The value of the rollback's `-accept` that this finding needs, if any."""

    def as_json(self) -> dict[str, str]:
        """Return the finding as an import prints and stores it."""
        return {"severity": self.severity.value, "kind": self.kind, "name": self.name, "reason": self.reason}
