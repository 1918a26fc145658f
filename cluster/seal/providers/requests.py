"""The messages between a node and a provider's worker process.

The worker reads one msgpack request from standard input and writes one msgpack response to standard output.
"""

from collections.abc import Collection
from typing import Literal, Protocol

import msgspec

from holdfast.cluster.seal.providers.contract import Binding, Health, ProviderError
from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.storage.redacted import Redacted

ProviderOperation = Literal["wrap", "unwrap", "compare_version"]

OUTDATED = b"outdated"
"""The result of `compare_version` if the key has a new version. Otherwise the result is empty."""


class ProviderRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A request for one call to an auto-unseal provider.

    `spent` is the digest of a rejected credential that must not be sent again, and `seconds` is the timeout.
    """

    name: str
    type: str
    parameters: dict[str, str]
    credentials: Credentials
    operation: ProviderOperation
    data: bytes
    binding: Binding
    spent: str = ""
    seconds: float = 0.0
    address_file: str = ""
    """Where the workers remember the addresses of their servers."""

    def __repr__(self) -> str:
        return f"<ProviderRequest {self.operation} by {self.name}>"


class ProviderResponse(Redacted, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The worker's response. On failure `data` is None, and the other fields describe the ProviderError."""

    data: bytes | None = None
    health: Health = Health.UNCHECKED
    message: str = ""
    spent: str = ""

    def result(self) -> bytes:
        """Return the data, or raise the ProviderError."""
        if self.data is None:
            raise ProviderError(self.health, self.message, spent=self.spent)
        return self.data


class ProviderCalls(Protocol):
    """Executes provider calls. Implemented by `ProviderProcesses` and by test doubles."""

    async def run(self, order: ProviderRequest) -> bytes:
        """Return the wrapped or unwrapped data, within a deadline. Raises ProviderError."""
        ...

    def keep(self, names: Collection[str]) -> None:
        """Discard the state of all auto-unseal providers except the given ones."""
        ...
