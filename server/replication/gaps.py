"""Finds the mounts and namespaces that a cluster has no data for.

A paths filter excludes only whole mounts and namespaces. The result therefore includes everything that a filter
withheld from a performance secondary, however the filter changed over time and whichever release the primary ran.
"""

from dataclasses import dataclass

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.background.garbage_collection import scopes_after
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.namespaces.table import NAMESPACES_MAX, TABLE_PATH
from holdfast.core.plugin.names import paced
from holdfast.core.scheduling.throttle import throttle
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

_PATHS_SHOWN_MAX = 20


@dataclass(frozen=True)
class Gaps:
    """The mounts and namespaces for which a promoted cluster has no data, because a paths filter may have withheld it.

    paths: their API paths.
    prefixes: the storage key prefixes whose data other clusters must save before they follow this one. They include the
        tables that name these mounts and namespaces, so that the data stays identifiable if an entry is removed.
    """

    paths: tuple[str, ...]
    prefixes: tuple[bytes, ...]

    def warning(self) -> str:
        """Return the warning for the operator who promoted the cluster."""
        shown = ", ".join(self.paths[:_PATHS_SHOWN_MAX])
        if len(self.paths) > _PATHS_SHOWN_MAX:
            shown += f" and {len(self.paths) - _PATHS_SHOWN_MAX} more"
        return (
            f"This cluster has no data for {shown}, which a paths filter may have excluded. Clusters that have the data"
            " retain it when they follow this one, but stop serving it. To restore it, run `holdfast operator"
            " replication unsent apply -force PATH` at the old primary or at one of its secondaries."
        )


async def find_gaps(consensus: Consensus, barrier: Barrier) -> Gaps:
    """Return the mounts and namespaces for which this cluster has no data."""
    txn = Transaction(consensus, barrier)
    paths: list[str] = []
    prefixes: set[str] = set()
    for turn, scope in enumerate(await scopes_after(txn, None, NAMESPACES_MAX + 1), 1):
        await throttle(turn)
        record = await txn.get(scope.shared(MOUNTS_NAME))
        if record is None:
            paths.append(scope.path)
            prefixes |= {scope.everything[0], TABLE_PATH}
            continue
        async for path, mount in paced(MountTable.decode(record).mounts.items()):
            if not mount.local and not await txn.list(mount.records(scope), limit=1):
                paths.append(scope.path + path)
                prefixes |= {mount.records(scope), scope.shared(MOUNTS_NAME)}
    return Gaps(tuple(sorted(paths)), tuple(sorted(map(barrier.physical, prefixes))))
