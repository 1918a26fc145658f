"""Remembers which queues are empty, because listing one skips the tombstones of all its former entries."""

from collections.abc import Sequence

from holdfast.storage.keys import KeyClass
from holdfast.storage.transaction import Transaction

_CLUSTER = KeyClass.CLUSTER.value


class EmptyFolders:
    """Lists folders. Its owner passes every commit to `applied`, and calls `clear` in each new term."""

    def __init__(self) -> None:
        self._is_empty: dict[bytes, bool] = {}
        """By storage key. False while the folder is being listed."""
        self._lengths: set[int] = set()

    async def list(self, txn: Transaction, path: str, *, after: str = "", limit: int) -> Sequence[str]:
        """List a folder that the transaction has not changed."""
        folder = txn.physical(path)
        self._lengths.add(len(folder))
        if self._is_empty.setdefault(folder, False):
            return ()
        names = await txn.list(path, after=after, limit=limit)
        if not names and not after and folder in self._is_empty:
            self._is_empty[folder] = True
        return names

    def applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        """Forget the folders that a commit changed. A restore names only the cluster's own records."""
        for key in changed if self._is_empty else ():
            if key.startswith(_CLUSTER):
                self.clear()
            for length in self._lengths:
                self._is_empty.pop(key[:length], None)

    def clear(self) -> None:
        """Forget all folders."""
        self._is_empty.clear()
