"""Keeps a copy, move or restore from sending secrets to a cluster that their mount is not replicated to."""

from collections.abc import Callable
from typing import NamedTuple

from holdfast.core.mounts.scope import Scope
from holdfast.engines.kv.bulk import KvMount
from holdfast.proto.errors import FailedPrecondition


class MountLocation(NamedTuple):
    """What a paths filter selects a mount by. path: from the root namespace. prefix: that of its storage."""

    path: str
    prefix: str
    is_local: bool = False
    is_disabled: bool = False


CheckReplication = Callable[[MountLocation, MountLocation], None]
"""Raises FailedPrecondition if a cluster may receive the second mount although it is denied the first."""


def check_confinement(
    check_replication: CheckReplication, scope: Scope, source: KvMount, destination: KvMount, *, is_disabled: bool
) -> None:
    """Raise FailedPrecondition if the destination mount reaches a cluster that the source mount must not reach.

    is_disabled: whether the source exists only in a snapshot.
    """
    old, new = source.entry, destination.entry
    if old.uuid == new.uuid or (old.local and new.local):
        return
    if old.local:
        raise FailedPrecondition(
            "the source is a local mount, whose secrets must stay in this cluster: use a local mount as the destination"
        )
    check_replication(
        MountLocation(scope.path + source.path, old.records(scope), is_disabled=is_disabled),
        MountLocation(scope.path + destination.path, new.records(scope), is_local=new.local),
    )
