"""Secret lists: one level or recursive, and optionally filtered by the caller's permissions."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from functools import partial

from holdfast.core.plugin import HandlerContext, Operation, Response, StorageView
from holdfast.core.plugin.names import scan, select_page
from holdfast.core.plugin.walking import scan_tree
from holdfast.proto.errors import NotFound


class Lister:
    """A handler that lists the names directly below a path or, with `recursive`, all secret paths at any depth.

    With `filtered`, it omits names that the caller can neither read nor list. With `filtered` or `more`, the response's
    `more` says whether another page follows.

    sees, lists: the path prefixes for read and list permission checks ("data/", "metadata/").
    """

    def __init__(self, sees: str, lists: str) -> None:
        self._sees = sees
        self._lists = lists

    async def __call__(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return one page of names. Raise NotFound if an unfiltered list is empty."""
        filtered = ctx.data["filtered"]
        page = await select_page(ctx, partial(self._visible if filtered else self.names, ctx, view))
        if not (page.keys or ctx.data["after"] or filtered):
            raise NotFound("nothing is stored below this path")
        return Response(data={"keys": page.keys} | ({"more": page.more} if filtered or ctx.data["more"] else {}))

    def names(self, ctx: HandlerContext, view: StorageView, after: str) -> AsyncGenerator[str, None]:
        """Yield the names that follow `after` in storage order, without checking permissions."""
        folder = f"meta/{ctx.fields['path']}".removesuffix("/")
        return (scan_tree if ctx.data["recursive"] else scan)(view, folder, after)

    async def _visible(self, ctx: HandlerContext, view: StorageView, after: str) -> AsyncGenerator[str, None]:
        async for name in self.names(ctx, view, after):
            if await self.may_see(ctx, name):
                yield name

    async def may_see(self, ctx: HandlerContext, name: str) -> bool:
        """Return whether the caller may read the secret or, for a folder, list it."""
        path = "/".join(part for part in (ctx.fields["path"].removesuffix("/"), name) if part)
        if name.endswith("/"):
            return await ctx.allows(Operation.LIST, self._lists + path)
        return await ctx.allows(Operation.READ, self._sees + path)
