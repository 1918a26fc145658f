"""What an engine sees of the request's transaction: its own subtree."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from holdfast.storage.feature_level import FeatureLevel
    from holdfast.storage.transaction import Transaction

T = TypeVar("T")

_KEPT_BYTES_MAX = 1024
"""How large an engine's record may be for what it says to be kept: there may be millions of them, and thousands are."""


class View:
    """A subtree as its own tree: the StorageView that an engine is given. Paths are relative to the prefix and, having
    no ".." and no empty segment, cannot leave it."""

    __slots__ = ("_prefix", "_transaction")

    def __init__(self, transaction: Transaction, prefix: str) -> None:
        self._transaction = transaction
        self._prefix = prefix.removesuffix("/")

    @property
    def prefix(self) -> str:
        """The path of the subtree."""
        return self._prefix

    def get(self, path: str) -> Coroutine[Any, Any, bytes | None]:
        """See Transaction."""
        return self._transaction.get(f"{self._prefix}/{path}")  # not awaited here: most reads do little else

    def parsed(self, path: str, parse: Callable[[bytes | None], T]) -> Coroutine[Any, Any, T]:
        """See StorageView."""
        return self._transaction.parsed(f"{self._prefix}/{path}", parse, bytes_max=_KEPT_BYTES_MAX)

    def put(self, path: str, value: bytes) -> None:
        """See Transaction."""
        self._transaction.put(self._absolute(path), value)

    def delete(self, path: str) -> None:
        """See Transaction."""
        self._transaction.delete(self._absolute(path))

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        """See Transaction. The empty path lists the view's root."""
        return await self._transaction.list(self._absolute(path) if path else self._prefix, after=after, limit=limit)

    async def feature_level(self) -> FeatureLevel:
        """Which formats may be written."""
        return await self._transaction.feature_level()

    def __repr__(self) -> str:
        return f"<View of {self._transaction!r}>"

    def _absolute(self, path: str) -> str:
        return f"{self._prefix}/{path}"
