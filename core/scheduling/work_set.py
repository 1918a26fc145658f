"""Tracks which mounts or namespaces may have background work, so that a job does not poll the idle ones."""

from collections.abc import Collection, Hashable, Sequence

from holdfast.cluster.raft.consensus import Consensus
from holdfast.storage.keys import ancestors_of
from holdfast.storage.transaction import Transaction


class WorkSet[T: Hashable]:
    """Tracks which mounts or namespaces (items) may have background work.

    An item is active until its storage folders are found empty, and again after any write below them.
    """

    def __init__(self, consensus: Consensus) -> None:
        self._active: dict[T, None] = {}
        self._idle: dict[T, Sequence[bytes]] = {}
        self._by_folder: dict[bytes, T] = {}
        consensus.subscribe(self._applied)

    @property
    def active(self) -> list[T]:
        """The mounts or namespaces that may have background work."""
        return list(self._active)

    def replace(self, items: Collection[T]) -> None:
        """Replace the tracked mounts or namespaces. New ones are assumed to have background work."""
        for item in self._idle.keys() - items:
            self._activate(item)
        self._active = {item: None for item in items if item not in self._idle}

    async def is_idle(self, txn: Transaction, item: T, folders: Sequence[str]) -> bool:
        """Return whether a mount's or namespace's work folders are all empty, and if so, mark it as idle.

        folders: full storage paths.
        """
        if item not in self._active:
            return True
        del self._active[item]
        self._idle[item] = ()
        try:
            keys = self._idle[item] = [txn.physical(folder) for folder in folders]
            self._by_folder.update(dict.fromkeys(keys, item))  # watch before reading
            for folder in folders:
                if await txn.list(folder, limit=1):
                    self._activate(item)
                    break
        except BaseException:
            self._activate(item)
            raise
        return item not in self._active

    def _activate(self, item: T) -> None:
        if item in self._idle:
            for key in self._idle.pop(item):
                self._by_folder.pop(key, None)
            self._active[item] = None

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        if self._by_folder:
            for key in changed:
                for folder in self._by_folder.keys() & ancestors_of(key):
                    if (item := self._by_folder.get(folder)) is not None:
                        self._activate(item)
