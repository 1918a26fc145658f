"""What a history needs from Holdfast or Vault."""

from dataclasses import dataclass, field
from typing import Any, Protocol

from support.fakes.google_cloud import GoogleCloud


@dataclass(frozen=True, kw_only=True)
class Reply:
    """A response, which is true if the request succeeded."""

    error: str = ""
    data: dict[str, Any] = field(default_factory=dict)
    auth: dict[str, Any] = field(default_factory=dict)
    lease_id: str = ""
    warnings: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return not self.error


class Product(Protocol):
    """One server."""

    name: str

    def now(self) -> float:
        """Return the server's Unix time, which its cloud shares."""

    def connect(self, cloud: GoogleCloud, config: dict[str, Any]) -> dict[str, Any]:
        """Return the form of a mount's configuration with which this server reaches the mock."""

    async def send(self, operation: str, path: str, data: dict[str, Any], token: str | None = None) -> Reply:
        """token: by default, the root token."""

    async def restart(self) -> None:
        """Discard all that is not stored."""

    async def wait(self, seconds: float) -> None:
        """Let the background work of this period happen."""
