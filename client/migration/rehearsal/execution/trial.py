"""What the use of one role or key needs: its mount, Vault's lifetimes, and a way to send requests."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, NamedTuple

from holdfast.client.migration.rehearsal.execution.api import Api
from holdfast.client.migration.snapshot.fields import to_seconds
from holdfast.client.migration.snapshot.layout import Mount, Namespace

NAME = "holdfast-rehearsal"
"""Names what a trial creates on the node."""

_VAULT_TTL_S = 768 * 3600
_ROUNDING_S = 2


def now() -> float:
    """Return the Unix time. The node has the same clock."""
    return datetime.now(UTC).timestamp()


class Skipped(Exception):
    """The role or key cannot be used here. The message says why."""


class Mismatch(NamedTuple):
    """A result that Vault would not give. It quotes nothing that the node has issued."""

    aspect: str
    """What differs. It is part of the finding's ID, so it must not vary between rehearsals."""
    problem: str


class SystemSettings(NamedTuple):
    """The settings of Vault's configuration that affect credentials. Each is 0 or empty if it is not set."""

    default_ttl_s: int = 0
    max_ttl_s: int = 0
    api_addr: str = ""


@dataclass(frozen=True)
class Trial:
    """The use of one role or key. Paths are relative to its mount."""

    api: Api
    system: SystemSettings
    namespace: Namespace
    mount: Mount
    name: str
    stored: Mapping[str, Any] = field(repr=False)
    """Vault's record of the role or key."""
    started_at: float = field(default_factory=now)

    @property
    def prefix(self) -> str:
        """The mount's path, with its namespace."""
        return self.namespace.path + self.mount.api_path

    @property
    def max_ttl_s(self) -> int:
        """The mount's effective maximum TTL in Vault."""
        return self._tuned("max_lease_ttl") or self.system.max_ttl_s or _VAULT_TTL_S

    @property
    def default_ttl_s(self) -> int:
        """The mount's effective default TTL in Vault."""
        return self._tuned("default_lease_ttl") or self.system.default_ttl_s or _VAULT_TTL_S

    def read(self, path: str) -> Any:
        """Return the data of a read."""
        return self.api.send("GET", self.prefix + path)["data"]

    def write(self, path: str, /, **data: Any) -> Any:
        """Return the whole response to a write."""
        return self.api.send("POST", self.prefix + path, data)

    def check_lifetime(self, credential: str, actual_s: float, expected_s: float) -> Iterator[Mismatch]:
        """Compare lifetimes. They may differ by the time that the trial has taken."""
        if abs(actual_s - expected_s) > now() - self.started_at + _ROUNDING_S:
            problem = f"{credential} lasts {_describe(actual_s)}, but {_describe(expected_s)} in Vault"
            yield Mismatch("lifetime", problem)

    def _tuned(self, setting: str) -> int:
        return to_seconds((self.mount.entry.get("config") or {}).get(setting) or 0)


def _describe(seconds: float) -> str:
    return f"{seconds / 3600:,.1f} hours" if seconds > 2 * 3600 else f"{seconds:,.0f} seconds"
