"""What a cluster's replication role means for its requests."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Protocol

from holdfast.storage.keys import KeyClass


class Primary(Protocol):
    """The primary cluster, as the leader of a performance secondary sees it."""

    @property
    def reachable(self) -> bool:
        """Whether this secondary is currently receiving changes from its primary."""
        ...

    @property
    def accepts_writes(self) -> bool:
        """False if the primary is known to be fenced, or at a lower feature level."""
        ...

    @property
    def is_filtered(self) -> bool:
        """False if this secondary certainly has no paths filter."""
        ...

    async def catch_up(self, *, timeout_s: float, mount: bytes = b"") -> None:
        """Wait until this node has every write that the primary acknowledged before the call. Raise Unavailable, and
        FailedPrecondition if the paths filter excludes the mount with this physical prefix."""
        ...


@dataclass(frozen=True, kw_only=True)
class ClusterRole:
    """The checks that a role adds. The defaults are those of a cluster without replication."""

    check_serving: Callable[[], None] | None = None
    """On a secondary: raises while the cluster serves no requests. Node operations, such as promotion, are exempt."""
    check_tokens: Callable[[], None] | None = None
    """Raises while the token data is unusable for node operations."""
    check_retry: Callable[[int], None] | None = None
    """Given the age of a retry in milliseconds, raises if the outcome of the first attempt may have been lost."""
    primary: Primary | None = None
    """None unless the cluster is a performance secondary."""
    gaps: frozenset[bytes] = frozenset()
    """The physical prefixes of the mounts that a filtered secondary had no data for when it was promoted."""
    own_state: object = None
    """Only for comparison. It stays equal when nothing changed but what this cluster knows about the others."""

    @property
    def is_secondary(self) -> bool:
        """Whether the cluster is a DR or performance secondary."""
        return self.check_serving is not None or self.primary is not None


NO_REPLICATION = ClusterRole()


def has_shared_key(keys: Iterable[bytes]) -> bool:
    """Return whether one of these storage keys names a record that only the primary can commit."""
    return any(key.startswith(KeyClass.SHARED.value) for key in keys)
