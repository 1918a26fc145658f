"""A secrets engine's view of the request's transaction: its own subtree."""

from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any

from holdfast.storage.paths import local_path

if TYPE_CHECKING:
    from holdfast.storage.feature_level import FeatureLevel
    from holdfast.storage.transaction import Transaction


CACHED_BYTES_MAX = 1024
"""The maximum size of an engine record whose parsed value is cached, because thousands of them are cached."""


class View:
    """A subtree of a Transaction, with the same methods: the StorageView that an engine receives.

    Paths are relative to the prefix. They cannot contain ".." or an empty segment, so they cannot escape it.
    """

    __slots__ = ("_prefix", "_transaction")

    def __init__(self, transaction: Transaction, prefix: str) -> None:
        self._transaction = transaction
        self._prefix = prefix.removesuffix("/")

    @property
    def prefix(self) -> str:
        """The path of the subtree."""
        return self._prefix

    async def restore_id(self) -> bytes:
        """Return the ID of the last snapshot restore, or empty bytes."""
        return await self._transaction.restore_id()

    def get(self, path: str) -> Coroutine[Any, Any, bytes | None]:
        return self._transaction.get(f"{self._prefix}/{path}")  # not awaited here, to save a coroutine

    def probe(self, path: str) -> Coroutine[Any, Any, bool]:
        return self._transaction.probe(f"{self._prefix}/{path}")

    def parsed[T](self, path: str, parse: Callable[[bytes | None], T]) -> Coroutine[Any, Any, T]:
        return self._transaction.parsed(f"{self._prefix}/{path}", parse, bytes_max=CACHED_BYTES_MAX)

    def put(self, path: str, value: bytes) -> None:
        self._transaction.put(self._absolute(path), value)

    def delete(self, path: str) -> None:
        self._transaction.delete(self._absolute(path))

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        """List like `Transaction.list`. The empty path lists the view's root."""
        return await self._transaction.list(self._absolute(path) if path else self._prefix, after=after, limit=limit)

    async def is_full(self, path: str, limit: int) -> bool:
        """Count like `Transaction.is_full`. The empty path is the view's root."""
        return await self._transaction.is_full(self._absolute(path) if path else self._prefix, limit)

    def listings(self, *, checked: bool) -> AbstractContextManager[None]:
        """Set whether listings become preconditions within a block, like `Transaction.listings`."""
        return self._transaction.listings(checked=checked)

    async def sorted_names(self, path: str) -> Sequence[str] | None:
        """List like `Transaction.sorted_names`. The empty path lists the view's root."""
        return await self._transaction.sorted_names(self._absolute(path) if path else self._prefix)

    def local(self) -> View:
        """Return the subtree of the same name that is not replicated to performance secondaries."""
        return self if self._prefix.startswith("local/") else View(self._transaction, local_path(self._prefix))

    async def feature_level(self) -> FeatureLevel:
        """Return the feature level, which determines the formats that may be written."""
        return await self._transaction.feature_level()

    def __repr__(self) -> str:
        return f"<View of {self._transaction!r}>"

    def _absolute(self, path: str) -> str:
        return f"{self._prefix}/{path}"


def transaction_of(view: View) -> Transaction:
    """Return the transaction of a view. This is not a method, because it is not for plugins."""
    return view._transaction  # noqa: SLF001
