"""A secrets engine whose writes depend on the listing of one folder."""

import asyncio
from collections.abc import Sequence

from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.names import all_names
from holdfast.proto.errors import FailedPrecondition


class FolderEngine:
    """`add/<name>` stores an item, and `limited/<name>` does so if there is room. `total` stores how many there are."""

    type = "folder"
    help = "Items in a folder."

    def __init__(self, *, limit: int = 100, turns: int = 0, delay_s: float = 0) -> None:
        self._limit = limit
        self._turns = turns
        self._delay_s = delay_s
        self.evaluations = 0
        """How often `total` was evaluated. Each evaluation sleeps `turns` times for `delay_s`."""

    def paths(self) -> Sequence[PathSpec]:
        handlers = {"add/{name}": self._add, "limited/{name}": self._limited, "total": self._total}
        paths = [
            PathSpec(pattern, {Operation.UPDATE: OperationSpec(handler, "Write.")}, "A write.")
            for pattern, handler in handlers.items()
        ]
        return [*paths, PathSpec("items", {Operation.READ: OperationSpec(self._items, "Read.")}, "The items.")]

    async def _add(self, ctx: HandlerContext, view: StorageView) -> Response:
        view.put(f"item/{ctx.fields['name']}", b"")
        return Response()

    async def _limited(self, ctx: HandlerContext, view: StorageView) -> Response:
        if await view.is_full("item", self._limit):
            raise FailedPrecondition("the folder is full")
        return await self._add(ctx, view)

    async def _total(self, _ctx: HandlerContext, view: StorageView) -> Response:
        self.evaluations += 1
        total = len(await all_names(view, "item"))
        for _ in range(self._turns):
            await asyncio.sleep(self._delay_s)
        view.put("total", b"%d" % total)
        return Response(data={"total": total})

    async def _items(self, _ctx: HandlerContext, view: StorageView) -> Response:
        return Response(data={"names": await all_names(view, "item")})
