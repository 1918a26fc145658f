"""Keeps large folders sorted for periodic tasks, which would otherwise decrypt a whole time index in each period."""

from collections.abc import Sequence

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.background.mount_index import MountIndex
from holdfast.storage.barrier import Barrier
from holdfast.storage.folder_cache import FolderCache
from holdfast.storage.transaction import Reader, Transaction


class SortedFolders:
    """Call `MountIndex.tables` before using it: that detects a restore or a new leader term."""

    def __init__(self, consensus: Consensus, index: MountIndex) -> None:
        self._consensus = consensus
        self._cache = FolderCache()
        consensus.subscribe(lambda _revision, changed: self._cache.applied(changed))
        index.on_clear(self._cache.clear)

    def transaction(self, barrier: Barrier) -> Transaction:
        """Begin a transaction whose `sorted_names` are cached. Its records are not."""
        return _SortingTransaction(self._consensus, barrier, self._cache)


class _SortingTransaction(Transaction):
    def __init__(self, reader: Reader, barrier: Barrier, folders: FolderCache) -> None:
        super().__init__(reader, barrier)
        self._folders = folders

    async def sorted_names(self, path: str) -> Sequence[str] | None:
        if self._checks_listings:
            return None
        self._listed = True
        return await self._folders.names(self._reader, self._barrier, self.physical(path.removesuffix("/")))
