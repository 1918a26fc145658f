"""Where handlers of `identity/` find their namespace's identity store and mounts.

Their view is the core's own part of the namespace, as that of `sys/mounts`: the mount table is in it, and the identity
store below `identity/`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

from holdfast.core.identity.directory import Directory
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.storage.feature_level import FeatureLevel

IDENTITY_NAME = "identity"

T = TypeVar("T")


class _Below:
    """A part of a view, as a view."""

    def __init__(self, view: StorageView, prefix: str) -> None:
        self._view = view
        self._prefix = prefix

    async def get(self, path: str) -> bytes | None:
        return await self._view.get(f"{self._prefix}/{path}")

    async def parsed(self, path: str, parse: Callable[[bytes | None], T]) -> T:
        return await self._view.parsed(f"{self._prefix}/{path}", parse)

    def put(self, path: str, value: bytes) -> None:
        self._view.put(f"{self._prefix}/{path}", value)

    def delete(self, path: str) -> None:
        self._view.delete(f"{self._prefix}/{path}")

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        return await self._view.list(f"{self._prefix}/{path}", after=after, limit=limit)

    async def feature_level(self) -> FeatureLevel:
        return await self._view.feature_level()


def identity_prefix(scope: Scope) -> str:
    """Where the identity store of a namespace is."""
    return scope.shared(IDENTITY_NAME)


def store_of(view: StorageView, name: str = "") -> StorageView:
    """The identity store, or a part of it."""
    return _Below(view, f"{IDENTITY_NAME}/{name}" if name else IDENTITY_NAME)


def directory(view: StorageView) -> Directory:
    """The identity store."""
    return Directory(store_of(view))


async def drop_later(ctx: HandlerContext, view: StorageView, part: str) -> None:
    """Have what is below a part of the identity store removed in the background, as what a disabled mount kept is."""
    table = await mounts(view)
    prefix = f"{identity_prefix(ctx.scope)}/{part}"
    view.put(MOUNTS_NAME, MountTable(table.mounts, (*table.dropping, prefix)).encode())


async def mounts(view: StorageView) -> MountTable:
    """The namespace's mounts."""
    return MountTable.decode(await view.get(MOUNTS_NAME))
