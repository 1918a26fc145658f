"""Recursive listing of a storage view, a page at a time."""

import asyncio
from bisect import bisect_right
from collections.abc import AsyncGenerator, Sequence

from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.names import BATCH, read_page, scan, sorted_names

PAGE = 1000


async def walk(view: StorageView, path: str, *, after: str = "", limit: int = PAGE) -> Sequence[str]:
    """Return up to `limit` record paths at any depth below `path`, relative to it.

    The order is stable and depth-first, not alphabetical; `after` is the last path of the previous page. The result
    shows only committed state, like `StorageView.list`. The cost depends on the page size and the tree's depth, not on
    its size. Records created or deleted between pages may be missed; all others appear once.
    """
    return (await read_page(scan_tree(view, path, after), limit)).keys


async def scan_tree(
    view: StorageView, path: str, after: str = "", *, alphabetical: bool = False, prefixes: Sequence[str] = ("",)
) -> AsyncGenerator[str]:
    """Yield the path of every record at any depth below `path`, starting after `after`.

    alphabetical: use alphabetical order instead of the order of `walk`.
    prefixes: yield only the paths that begin with one of these. Folders that cannot contain such paths are not read.
    """
    tree = _Tree(view, path.strip("/"), tuple(prefixes))
    async for name in tree.alphabetical("", after) if alphabetical else tree.stored("", after):
        yield name


class _Tree:
    """One recursive listing. Each `folder` is relative to the root, and is "" or ends in "/"."""

    def __init__(self, view: StorageView, root: str, prefixes: tuple[str, ...]) -> None:
        self._view = view
        self._root = root
        self._prefixes = prefixes
        self._visited = 0

    async def stored(self, folder: str, after: str) -> AsyncGenerator[str]:
        """Yield the paths below a folder in storage order. after: relative to the folder."""
        head, _, rest = after.partition("/")
        if head:
            # The previous page ended at the record of this name, or below it: the rest of that subtree comes first.
            async for path in self.stored(f"{folder}{head}/", rest):
                yield path
        async for name in scan(self._view, self._absolute(folder), head):
            if not await self._visit(folder + name):
                continue
            if name.endswith("/"):
                async for path in self.stored(folder + name, ""):
                    yield path
            else:
                yield folder + name

    async def alphabetical(self, folder: str, after: str) -> AsyncGenerator[str]:
        """Yield the paths below a folder in alphabetical order. after: relative to the folder; it need not exist."""
        names = await sorted_names(self._view, self._absolute(folder))
        start = bisect_right(names, after)
        if start and (previous := names[start - 1]).endswith("/") and after.startswith(previous):
            async for path in self.alphabetical(folder + previous, after.removeprefix(previous)):
                yield path
        for index in range(start, len(names)):
            entry = folder + names[index]
            if not await self._visit(entry):
                continue
            if entry.endswith("/"):
                async for path in self.alphabetical(entry, ""):
                    yield path
            else:
                yield entry

    async def _visit(self, path: str) -> bool:
        """Return whether a record matches the prefixes, or a folder can contain a match."""
        self._visited += 1
        if self._visited % BATCH == 0:  # `scan` never yields to the event loop in a tree of small folders
            await asyncio.sleep(0)
        if path.startswith(self._prefixes):
            return True
        return path.endswith("/") and any(prefix.startswith(path) for prefix in self._prefixes)

    def _absolute(self, folder: str) -> str:
        return f"{self._root}/{folder}".removeprefix("/").removesuffix("/")
