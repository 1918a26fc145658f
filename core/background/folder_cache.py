"""Keeps what a background job has derived from a storage folder, until a record in that folder changes."""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from typing import Any, cast

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.background.mount_index import MountIndex


class FolderCache:
    """Results by folder. Call `MountIndex.tables` before using it: that detects a restore or a new leader term."""

    def __init__(self, consensus: Consensus, index: MountIndex) -> None:
        self._results: dict[bytes, dict[Hashable, Any]] = {}
        self._lengths: set[int] = set()
        """The lengths of the folders' keys, so that the cost of a write does not grow with their number."""
        self._used: set[bytes] = set()
        consensus.subscribe(self._applied)
        index.on_clear(self._results.clear)

    async def get[T](self, folder: bytes, name: Hashable, compute: Callable[[], Awaitable[T]]) -> T:
        """Return a result that depends only on the records below the storage key `folder`."""
        self._lengths.add(len(folder))
        self._used.add(folder)
        results = self._results.setdefault(folder, {})  # a write during `compute` detaches this dictionary
        if name not in results:
            results[name] = await compute()
        return cast("T", results[name])

    def drop_unused(self) -> None:
        """Drop the folders that were not requested since the previous call, such as those of disabled mounts."""
        for folder in self._results.keys() - self._used:
            del self._results[folder]
        self._used.clear()

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        for length in self._lengths:
            for key in changed:
                self._results.pop(key[:length], None)
