"""The results of calls about auto-unseal providers."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

HEALTHY = "healthy"


@dataclass(frozen=True)
class SealProviderHealth:
    """A provider's health as seen by one node.

    health: "healthy", "unchecked", "unreachable", "timeout", "refused", "wrong_key", "not_configured", "misconfigured"
        or "failed".
    last_check, last_success: None if there was none since the node started.
    development: the provider is for development only, because its key is in the node's own files.
    message: why the provider is unhealthy, or differs from the node's file; empty in a seal status.
    """

    name: str
    type: str
    priority: int
    health: str
    last_check: datetime | None
    last_success: datetime | None
    duration: timedelta
    development: bool = False
    message: str = ""


@dataclass(frozen=True)
class SealProvider:
    """A configured provider. Lower priorities are tried first. `enrolled_by` is the node that wrapped the root key."""

    name: str
    type: str
    priority: int
    parameters: Mapping[str, str]
    enrolled_time: datetime | None
    enrolled_by: str
    development: bool = False


@dataclass(frozen=True)
class MemberSealProviders:
    """One member's view of all providers. `error` says why the member did not respond, and is otherwise empty."""

    node_id: str
    providers: tuple[SealProviderHealth, ...]
    error: str = ""


@dataclass(frozen=True)
class SealProviderList:
    """All providers, in the order in which they are tried, and their health on each member."""

    providers: tuple[SealProvider, ...]
    members: tuple[MemberSealProviders, ...]


@dataclass(frozen=True)
class SealProviderTest:
    """The result of a health check that `node_id` has just run."""

    node_id: str
    provider: SealProviderHealth
