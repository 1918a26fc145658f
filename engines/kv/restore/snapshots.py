"""The interface through which a restore reads a KV mount in a cluster snapshot. `server/snapshots/` implements it."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Protocol

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MountTable
from holdfast.core.plugin import FeatureLevel, StorageView
from holdfast.proto.errors import Corruption, FailedPrecondition


class Snapshot(Protocol):
    """A snapshot of this cluster, decrypted for the duration of one request."""

    @property
    def created(self) -> datetime:
        """When the snapshot was taken."""
        ...

    @property
    def feature_level(self) -> FeatureLevel:
        """The cluster's feature level at that time."""
        ...

    @property
    def is_foreign(self) -> bool:
        """Whether another cluster with the same keys took the snapshot, such as this cluster's primary."""
        ...

    async def mounts(self, scope: Scope) -> MountTable | None:
        """Return a namespace's mount table, or None if the namespace did not exist."""
        ...

    def view(self, prefix: str) -> StorageView:
        """Return the records below a storage prefix, for reading."""
        ...

    def close(self) -> None:
        """Discard the snapshot's keys."""
        ...


class Snapshots(Protocol):
    """The snapshots that the leader can read."""

    async def around(self, at: datetime) -> tuple[str, str]:
        """Return the names of the last scheduled snapshot before a time and of the first after it; "" for none."""
        ...

    async def open(self, name: str) -> Snapshot | None:
        """Open a scheduled snapshot by its name, or an uploaded one by its id. Return None while it is being loaded.

        Raises FailedPrecondition if the snapshot is missing, damaged or not from this cluster.
        """
        ...


@contextmanager
def reading_snapshot() -> Iterator[None]:
    """Convert Corruption to FailedPrecondition: a damaged snapshot must not stop the node, as damaged state does."""
    try:
        yield
    except Corruption:
        raise FailedPrecondition("a record in the snapshot cannot be read: use another snapshot") from None
