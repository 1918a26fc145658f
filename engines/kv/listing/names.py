"""Secret lists: one level or recursive, and optionally filtered by the caller's permissions."""

import enum
from collections.abc import AsyncGenerator
from functools import partial
from typing import NamedTuple

from holdfast.core.plugin import HandlerContext, Operation, Response, StorageView
from holdfast.core.plugin.effects import Check, Effect
from holdfast.core.plugin.internal.context import EntryFilter
from holdfast.core.plugin.names import scan, scan_sorted, select_names, select_page
from holdfast.core.plugin.walking import scan_tree
from holdfast.proto.errors import NotFound

_CACHED_FOLDERS_MAX = 1024


class _Folder(enum.IntEnum):
    """How much a caller may learn about the names in a folder. The members are ordered from least to most access."""

    RESTRICTED = enum.auto()
    """The caller may learn no names in the folder, because a policy rule denies listing it."""
    UNLISTABLE = enum.auto()
    """The caller cannot list the folder. Only the flat lists of AWS and Azure show the secrets that it may read."""
    LISTABLE = enum.auto()


class _Listing(NamedTuple):
    """What the lists of a folder and of its ancestors reveal."""

    access: _Folder
    """The least among the folder and its ancestors."""
    filters: tuple[tuple[str, EntryFilter], ...]
    """The policies' list filters that a name in the folder must pass, each with the folder whose list it filters.

    They are the folder's own and, unless those of its ancestors show the folder, theirs."""

    async def shows(self, name: str) -> bool:
        for folder, shows in self.filters:
            if not await shows(name.removeprefix(folder)):
                return False
        return True


class NameFilter:
    """Decides which names a recursive list may reveal to a caller that is allowed to list the request's folder.

    Names are relative to the request's folder.
    reads: the path prefix at which secrets are read, such as "data/".
    lists: the operation that policies are checked for when a subfolder is listed.
    """

    def __init__(self, ctx: HandlerContext, reads: str, lists: Effect) -> None:
        self._ctx = ctx
        self._reads = reads
        self._lists = lists
        self._folders: dict[str, _Listing] = {}

    async def reveals(self, name: str) -> bool:
        """Return whether the caller could find the name by listing each folder."""
        listing = await self._listing(_parent(name))
        return listing.access is _Folder.LISTABLE and await listing.shows(name)

    async def is_restricted(self, name: str) -> bool:
        """Return whether a rule denies listing one of the folders that lead to the name, or a list filter hides it."""
        listing = await self._listing(_parent(name))
        return listing.access is _Folder.RESTRICTED or not await listing.shows(name)

    async def has_list_filter(self) -> bool:
        """Return whether a policy filters the list of the request's folder."""
        return bool((await self._listing("")).filters)

    async def find_list_filter(self, folder: str) -> EntryFilter | None:
        """Return the filter that a policy puts on the list of a folder, if any."""
        return await self._ctx.find_list_filter(self._lists.path({"path": self.path(folder)}))

    async def may_use(self, name: str) -> bool:
        """Return whether the caller may read the secret or, for a folder, list it."""
        if name.endswith("/"):
            return await self._ctx.permits(self._lists, {"path": self.path(name)}, Check.GRANTED)
        return await self._ctx.allows(Operation.READ, self._reads + self.path(name))

    def path(self, name: str) -> str:
        """Return a name's path relative to the mount."""
        return f"{self._ctx.fields['path'].removesuffix('/')}/{name}".removeprefix("/")

    async def _listing(self, name: str) -> _Listing:
        """Return what is revealed in a folder, after checking each folder that leads to it."""
        if (listing := self._folders.get(name)) is not None:
            return listing
        if (listing := self._folders.get("")) is None:
            listing = self._folders[""] = _Listing(_Folder.LISTABLE, await self._own_filter(""))
        end = 0
        while end < len(name) and listing.access is not _Folder.RESTRICTED:
            end = name.index("/", end) + 1
            listing = self._folders.get(name[:end]) or await self._check_folder(name[:end], listing)
        return listing

    async def _check_folder(self, name: str, parent: _Listing) -> _Listing:
        if not await self._ctx.permits(self._lists, {"path": self.path(name)}):
            listing = _Listing(_Folder.RESTRICTED, ())
        elif not await self.may_use(name):
            listing = _Listing(_Folder.UNLISTABLE, parent.filters)
        elif await parent.shows(name):
            listing = _Listing(parent.access, await self._own_filter(name))
        else:
            listing = _Listing(_Folder.UNLISTABLE, parent.filters + await self._own_filter(name))
        if len(self._folders) >= _CACHED_FOLDERS_MAX:
            self._folders.clear()
        self._folders[name] = listing
        return listing

    async def _own_filter(self, folder: str) -> tuple[tuple[str, EntryFilter], ...]:
        shows = await self.find_list_filter(folder)
        return () if shows is None else ((folder, shows),)


def _parent(name: str) -> str:
    """Return the folder that contains a secret or a folder, with its trailing slash; "" at the top."""
    return name[: name.removesuffix("/").rfind("/") + 1]


def _storage_folder(ctx: HandlerContext) -> str:
    return f"meta/{ctx.fields['path']}".removesuffix("/")


class Lister:
    """A handler that lists the names directly below a path or, with `recursive`, the secret paths at any depth that
    `NameFilter` reveals.

    With `filtered`, it omits names that the caller can neither read nor list. With `filtered` or `more`, the response's
    `more` says whether another page follows. reads, lists: see `NameFilter`.
    """

    def __init__(self, reads: str, lists: Effect) -> None:
        self._reads = reads
        self._lists = lists

    async def __call__(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return one page of names. Raise NotFound if an unfiltered list is empty."""
        filtered = ctx.data["filtered"]
        name_filter = self.name_filter(ctx)
        has_list_filter = await name_filter.has_list_filter()
        if filtered or ctx.data["recursive"] or has_list_filter or await self.omits_names(ctx, view):
            page = await select_page(ctx, partial(self._visible, ctx, view, name_filter), presorted=True)
        else:
            page = await select_names(ctx, view, _storage_folder(ctx))
        if not (page.keys or ctx.data["after"] or filtered):
            raise NotFound("nothing is stored below this path")
        facts = {"more": page.more} if filtered or ctx.data["more"] else {}
        if has_list_filter and ctx.data["more"]:  # whether it hid a name stays unknown
            facts["has_list_filter"] = True
        return Response(data={"keys": page.keys, **facts})

    def names(self, ctx: HandlerContext, view: StorageView, after: str) -> AsyncGenerator[str]:
        """Yield the names that follow `after` in the order of the request's protocol, without checking permissions."""
        folder = _storage_folder(ctx)
        if ctx.data["recursive"]:
            prefixes = ctx.data.get("prefixes") or ("",)
            return scan_tree(view, folder, after, alphabetical=ctx.sorted_lists, prefixes=prefixes)
        return (scan_sorted if ctx.sorted_lists else scan)(view, folder, after)

    async def omits_names(self, ctx: HandlerContext, view: StorageView) -> bool:  # noqa: ARG002
        """Return whether `names` may omit a stored name."""
        return False

    def name_filter(self, ctx: HandlerContext) -> NameFilter:
        """Return the filter for one request."""
        return NameFilter(ctx, self._reads, self._lists)

    async def _visible(
        self, ctx: HandlerContext, view: StorageView, names: NameFilter, after: str
    ) -> AsyncGenerator[str]:
        async for name in self.names(ctx, view, after):
            if await names.reveals(name) and (not ctx.data["filtered"] or await names.may_use(name)):
                yield name
