"""Recursive listing of a storage view, a page at a time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence

from holdfast.core.plugin.contract import StorageView
from holdfast.core.plugin.names import BATCH, read_page, scan

PAGE = 1000


async def walk(view: StorageView, path: str, *, after: str = "", limit: int = PAGE) -> Sequence[str]:
    """Return up to `limit` record paths at any depth below `path`, relative to it.

    The order is stable and depth-first, not alphabetical; `after` is the last path of the previous page. The result
    shows only committed state and is not a precondition. The cost depends on the page size and the tree's depth, not on
    its size. Records created or deleted between pages may be missed; all others appear once.
    """
    return (await read_page(scan_tree(view, path, after), limit)).keys


async def scan_tree(view: StorageView, path: str, after: str = "") -> AsyncGenerator[str, None]:
    """Yield the path of every record at any depth below `path`, in the order of `walk`, starting after `after`."""
    count = 0
    async for name in _descend(view, path.strip("/"), after):
        yield name
        count += 1
        if count % BATCH == 0:  # `scan` never yields to the event loop in a tree of small folders
            await asyncio.sleep(0)


async def _descend(view: StorageView, folder: str, after: str) -> AsyncGenerator[str, None]:
    prefix = f"{folder}/" if folder else ""
    head, _, rest = after.partition("/")
    if head:
        # The previous page ended at the record of this name, or below it: the rest of that subtree comes first.
        async for below in _descend(view, prefix + head, rest):
            yield f"{head}/{below}"
    async for name in scan(view, folder, head):
        if name.endswith("/"):
            async for below in _descend(view, prefix + name.removesuffix("/"), ""):
                yield name + below
        else:
            yield name
