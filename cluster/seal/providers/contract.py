"""The interface of an auto-unseal provider. A new type needs one module and one entry in `catalogue`.

A provider wraps short secrets under a key that never leaves it. It receives one record's wrapping key, never the root
key (see `envelope`). Its calls block, so they run in a separate process with a deadline (see `processes`).
"""

import enum
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

import msgspec

from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.proto.errors import InvalidArgument

NAME_PATTERN = re.compile(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?")
NAME_RULE = "lower-case letters, digits and inner hyphens, at most 32 characters"

CALL_TIMEOUT_S = 10.0
"""The timeout of one provider call. A process that has to look up names gets twice as long."""

SOCKET_TIMEOUT_S = 4.0
"""The socket timeout for providers that are reached over a network."""


class Health(enum.Enum):
    """The result of this node's last call to a provider.

    - UNCHECKED: not called yet.
    - UNREACHABLE: no response, or a temporary error.
    - TIMEOUT: no response within the deadline.
    - REFUSED: the provider rejected the credentials.
    - WRONG_KEY: the provider's key does not decrypt the wrap.
    - NOT_CONFIGURED: this node's node.yaml has no credentials for the provider.
    - MISCONFIGURED: a file, a library or a parameter on this node is missing or wrong.
    - FAILED: any other error.
    """

    UNCHECKED = "unchecked"
    HEALTHY = "healthy"
    UNREACHABLE = "unreachable"
    TIMEOUT = "timeout"
    REJECTED = "refused"
    WRONG_KEY = "wrong_key"
    NOT_CONFIGURED = "not_configured"
    MISCONFIGURED = "misconfigured"
    FAILED = "failed"


class ProviderError(Exception):
    """A provider failed to wrap or unwrap. Never fatal: a provider's response must not stop a node.

    health: the provider's resulting health.
    message: what happened and what to do. It may include standard names and codes, but never a third-party message,
        which might quote its input.
    spent: the digest of a rejected credential that must not be sent again, or empty.
    """

    def __init__(self, health: Health, message: str, *, spent: str = "") -> None:
        super().__init__(message)
        assert health not in (Health.HEALTHY, Health.UNCHECKED)
        self.health = health
        self.message = message
        self.spent = spent


class Binding(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster and provider that an encrypted root key is bound to. Moved to any other, it does not decrypt."""

    cluster_id: str
    name: str
    type: str

    @property
    def aad(self) -> bytes:
        """The cluster id and the provider's type and name as AEAD associated data, each length-prefixed to be
        unambiguous.
        """
        parts = (self.cluster_id.encode(), self.type.encode(), self.name.encode())
        return b"holdfast/seal/provider/1" + b"".join(len(part).to_bytes(2, "big") + part for part in parts)

    @property
    def context(self) -> dict[str, str]:
        """The cluster id and the provider's type and name as key-value pairs, for providers that log such a context."""
        return {
            "holdfast-cluster-id": self.cluster_id,
            "holdfast-provider": self.name,
            "holdfast-provider-type": self.type,
        }


class Provider(Protocol):
    """One configured provider, for one call."""

    def wrap(self, key: bytes, binding: Binding) -> bytes:
        """Encrypt the 32-byte `key` so that only this provider can decrypt it. Raises ProviderError."""
        ...

    def unwrap(self, blob: bytes, binding: Binding) -> bytes:
        """Decrypt the result of `wrap`.

        Raises ProviderError, with WRONG_KEY if the provider can tell that `blob` does not match this key and binding.
        """
        ...


@runtime_checkable
class VaultKeyProvider(Protocol):
    """A provider that can also decrypt what Vault's seal of the same type encrypted, to import a Vault snapshot."""

    def unwrap_vault_key(self, ciphertext: bytes, key_id: str) -> bytes:
        """Decrypt without a binding. `key_id` is the ID that Vault stored with the ciphertext. Raises ProviderError."""
        ...


@runtime_checkable
class VersionedProvider(Protocol):
    """A provider whose key can be rotated while its parameters stay the same."""

    def is_outdated(self, blob: bytes, binding: Binding) -> bool:
        """Return whether `wrap` would now use another key version than it did for `blob`. Raises ProviderError."""
        ...


PROBE = bytes(32)
"""What a provider wraps to learn its key's current version, which then needs no further permission."""


@dataclass(frozen=True)
class Parameter:
    """A provider's non-secret setting, stored with the encrypted root key. `check` raises ValueError
    if it is invalid.
    """

    name: str
    help: str
    required: bool = False
    default: str = ""
    check: Callable[[str], None] = lambda _: None


PARAMETER_CHARS_MAX = 512


@dataclass(frozen=True)
class ProviderType[C: Credentials]:
    """A type of auto-unseal provider.

    name: the type name that operators use.
    credentials: the schema of its entry in node.yaml.
    open: creates a provider from its parameters, this node's credentials and the digest of a credential that was
        rejected earlier.
    development: whether access to the node's files is enough to unseal.
    versioned: whether `open` returns a VersionedProvider.
    """

    name: str
    help: str
    parameters: Sequence[Parameter]
    credentials: type[C]
    open: Callable[[Mapping[str, str], C, str], Provider]
    development: bool = False
    versioned: bool = False

    def checked(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Validate the parameters and return them with defaults. Raise InvalidArgument naming the invalid one."""
        known = {parameter.name: parameter for parameter in self.parameters}
        for name in settings:
            if name not in known:
                takes = ", ".join(known) or "none"
                raise InvalidArgument(f"{self.name} has no such parameter; it takes: {takes}", field="parameters")
        values: dict[str, str] = {}
        for name, parameter in known.items():
            value = settings.get(name, "") or parameter.default
            if not value:
                if parameter.required:
                    raise InvalidArgument(f"{self.name} needs {name}=: {parameter.help}", field=name)
                continue
            if len(value) > PARAMETER_CHARS_MAX or not value.isprintable():
                raise InvalidArgument(f"{name} must be at most {PARAMETER_CHARS_MAX} printable characters", field=name)
            try:
                parameter.check(value)
            except ValueError as error:
                raise InvalidArgument(f"{name}: {error}", field=name) from None
            values[name] = value
        return values
