"""Gives the handlers of `identity/` access to their namespace's identity store and mount table.

Like that of `sys/mounts`, their view is the namespace's core prefix, which holds both.
"""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager

from holdfast.core.identity.directory import Directory
from holdfast.core.identity.records import Alias
from holdfast.core.identity.sites import Site, site_of
from holdfast.core.mounts.built_in import TOKEN_PATH, built_in_mounts
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable, encode_next_table, mount_table_in
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.internal.replicas import committed_revision
from holdfast.core.plugin.names import sorted_names
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.view import View, transaction_of

IDENTITY_NAME = "identity"


class _SubView:
    """A view of a sub-prefix of another view."""

    def __init__(self, view: StorageView, prefix: str) -> None:
        self._view = view
        self._prefix = prefix

    async def get(self, path: str) -> bytes | None:
        return await self._view.get(f"{self._prefix}/{path}")

    async def probe(self, path: str) -> bool:
        return await self._view.probe(f"{self._prefix}/{path}")

    async def parsed[T](self, path: str, parse: Callable[[bytes | None], T]) -> T:
        return await self._view.parsed(f"{self._prefix}/{path}", parse)

    def put(self, path: str, value: bytes) -> None:
        self._view.put(f"{self._prefix}/{path}", value)

    def delete(self, path: str) -> None:
        self._view.delete(f"{self._prefix}/{path}")

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        return await self._view.list(f"{self._prefix}/{path}", after=after, limit=limit)

    async def is_full(self, path: str, limit: int) -> bool:
        return await self._view.is_full(f"{self._prefix}/{path}", limit)

    def listings(self, *, checked: bool) -> AbstractContextManager[None]:
        return self._view.listings(checked=checked)

    async def sorted_names(self, path: str) -> Sequence[str]:
        return await sorted_names(self._view, f"{self._prefix}/{path}")

    async def feature_level(self) -> FeatureLevel:
        return await self._view.feature_level()

    async def load_mounts(self) -> MountTable:
        return await mounts(self._view)


def identity_prefix(scope: Scope) -> str:
    """Return the storage prefix of a namespace's identity store."""
    return scope.shared(IDENTITY_NAME)


def store_of(view: StorageView, name: str = "") -> StorageView:
    """Return a view of the identity store, or of one of its sub-prefixes."""
    return _SubView(view, f"{IDENTITY_NAME}/{name}" if name else IDENTITY_NAME)


def directory(view: StorageView) -> Directory:
    """Return the identity store."""
    return Directory(store_of(view), find_revision=lambda path: committed_revision(view, f"{IDENTITY_NAME}/{path}"))


async def directory_for_mount(ctx: HandlerContext, view: StorageView, accessor: str) -> Directory:
    """Return the identity store as this cluster's logins to a mount see it."""
    for mount in (await mounts(view)).mounts.values():
        if mount.local_aliases and mount.accessor == accessor and isinstance(view, View):
            return Directory(store_of(view), await site_of(transaction_of(view), ctx.scope, mount))
    return directory(view)


async def delete_site_records(ctx: HandlerContext, view: StorageView, aliases: Sequence[Alias]) -> None:
    """Delete this cluster's local records of the aliases that a request removes."""
    for alias in aliases:
        if alias.site and isinstance(view, View):
            await Site(transaction_of(view), ctx.scope, alias.site).delete_record(alias)


async def drop_later(ctx: HandlerContext, view: StorageView, part: str) -> None:
    """Schedule a sub-prefix of the identity store for garbage collection, like the data of a disabled mount."""
    table = await mounts(view)
    dropping = (*table.dropping, f"{identity_prefix(ctx.scope)}/{part}")
    if isinstance(view, View):
        view.put(MOUNTS_NAME, await encode_next_table(transaction_of(view), ctx.scope, table.mounts, dropping))
    else:  # there are no revisions outside a node
        view.put(MOUNTS_NAME, MountTable(table.mounts, dropping).encode())


async def alias_mounts(ctx: HandlerContext, view: StorageView) -> MountTable:
    """Return the mounts that an alias can name: the namespace's mount table and the token auth method."""
    tokens = (await built_in_mounts(view, ctx.scope))[TOKEN_PATH]
    return MountTable({**(await mounts(view)).mounts, TOKEN_PATH: tokens})


async def mounts_of_store(store: StorageView) -> MountTable:
    """Return the mount table of an identity store's namespace. store: from `store_of`, or of `identity_prefix`."""
    if isinstance(store, _SubView):
        return await store.load_mounts()
    assert isinstance(store, View), "the other views of an identity store belong to a transaction"
    return await mounts(transaction_of(store).view(store.prefix.removesuffix(f"/{IDENTITY_NAME}")))


async def mounts(view: StorageView) -> MountTable:
    """Return the namespace's mount table."""
    return await mount_table_in(view)
