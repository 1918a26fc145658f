"""Lists of secrets: one level or recursive, unfiltered or only what the caller may see."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from functools import partial

from holdfast.core.plugin import HandlerContext, Operation, Response, StorageView
from holdfast.core.plugin.names import scan, select_page
from holdfast.core.plugin.walking import scan_tree
from holdfast.proto.errors import NotFound


class Lister:
    """Lists the names directly below the path, or with `recursive` the paths of all secrets at any depth. With
    `filtered`, only those that the caller may read or list. With `filtered` or `more`, the response's `more` says
    whether another page follows.

    sees, lists: the prefix of a secret's path for reading and for listing ("data/", "metadata/")."""

    def __init__(self, sees: str, lists: str) -> None:
        self._sees = sees
        self._lists = lists

    async def __call__(self, ctx: HandlerContext, view: StorageView) -> Response:
        """See Handler. Raises NotFound if an unfiltered list is empty."""
        filtered = ctx.data["filtered"]
        page = await select_page(ctx, partial(self._visible if filtered else self.names, ctx, view))
        if not (page.keys or ctx.data["after"] or filtered):
            raise NotFound("nothing is stored below this path")
        return Response(data={"keys": page.keys} | ({"more": page.more} if filtered or ctx.data["more"] else {}))

    def names(self, ctx: HandlerContext, view: StorageView, after: str) -> AsyncGenerator[str, None]:
        """Yield the names that follow `after` in storage order, visible or not."""
        folder = f"meta/{ctx.fields['path']}".removesuffix("/")
        return (scan_tree if ctx.data["recursive"] else scan)(view, folder, after)

    async def _visible(self, ctx: HandlerContext, view: StorageView, after: str) -> AsyncGenerator[str, None]:
        async for name in self.names(ctx, view, after):
            if await self.may_see(ctx, name):
                yield name

    async def may_see(self, ctx: HandlerContext, name: str) -> bool:
        """Whether the caller may read a secret, or list below a name."""
        path = "/".join(part for part in (ctx.fields["path"].removesuffix("/"), name) if part)
        if name.endswith("/"):
            return await ctx.allows(Operation.LIST, self._lists + path)
        return await ctx.allows(Operation.READ, self._sees + path)
