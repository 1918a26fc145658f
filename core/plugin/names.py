"""Listing: the complete list when a request has no `limit`, otherwise one page of it.

Storage returns names in the order of their ciphertext, a page at a time. `scan` and `all_names` hide those pages, and
`select_names` and `select_page` apply a request's `after` and `limit`. All of them yield to the event loop as they go.

Vault's API gets alphabetical pages, so that any key of any list is a valid `after`; the other protocols get storage
order. Both cost only what they return, because a node caches large folders in alphabetical order
(`storage/folder_cache.py`). The router adds paging to handlers that declare none (`plugin/helpers/pagination.py`). What
a LIST handler reads is not validated (`Transaction.unchecked`), or a long list would never finish on a busy cluster.
"""

import asyncio
import heapq
from bisect import bisect_right
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any

from holdfast.core.plugin.fields import INTEGER_MAX, Field, Integer
from holdfast.core.plugin.forms import After
from holdfast.core.plugin.internal.contract import HandlerContext, StorageView
from holdfast.proto.errors import NotFound

BATCH = 100
"""How many names are read, or processed, in one turn of the event loop."""

_SORT_RUN = 5000
"""How many names are sorted in one turn of the event loop."""


@dataclass(frozen=True, kw_only=True)
class Limit(Integer):
    """The `limit` of a list. 0 or less means the same as leaving it out."""

    minimum: int = -INTEGER_MAX

    def read(self, value: Any, name: str) -> Any:
        """Return a positive int, or the default."""
        limit = super().read(value, name)
        return limit if limit > 0 else self.default

    def schema(self) -> dict[str, Any]:
        return {"type": "integer"}


PAGING: Mapping[str, Field] = {
    "after": After("The last key of the previous page."),
    "limit": Limit("The maximum number of keys to return. If omitted, 0 or negative, all keys are returned."),
}
"""The parameters of a LIST operation."""


Source = Callable[[str], AsyncGenerator[str]]
"""Yields the keys of a list in storage order, starting after the given key ("" for the beginning)."""


@dataclass(frozen=True)
class Page:
    """The keys that a request selects. more: whether other keys follow; the last key is then the next `after`."""

    keys: list[str]
    more: bool = False

    @property
    def warnings(self) -> tuple[str, ...]:
        """The warnings of the response. Released clients parse this text."""
        return (f'there may be more: go on with after="{self.keys[-1]}"',) if self.more else ()


async def scan(view: StorageView, folder: str, after: str = "") -> AsyncGenerator[str]:
    """Yield every name directly below a folder, in storage order. A name that exists throughout is yielded once."""
    while True:
        names = await view.list(folder, after=after, limit=BATCH)
        for name in names:
            yield name
        if len(names) < BATCH:
            return
        after = names[-1]
        await asyncio.sleep(0)


async def all_names(view: StorageView, folder: str) -> list[str]:
    """Return every name directly below a folder, in alphabetical order."""
    return list(await sorted_names(view, folder))


async def sorted_names(view: StorageView, folder: str) -> Sequence[str]:
    """Return the sorted names directly below a folder, without copying the list.

    A request's storage view has large folders cached; other views are scanned.
    """
    cached = getattr(view, "sorted_names", None)
    names: Sequence[str] | None = None if cached is None else await cached(folder)
    return await _sort(scan(view, folder)) if names is None else names


async def scan_sorted(view: StorageView, folder: str, after: str = "") -> AsyncGenerator[str]:
    """Yield the names directly below a folder that sort after `after`, in alphabetical order."""
    names = await sorted_names(view, folder)
    async for index in paced(range(bisect_right(names, after), len(names))):
        yield names[index]


async def paced[T](items: Iterable[T]) -> AsyncGenerator[T]:
    """Yield the items, and let the event loop run between batches: for loops that read a record per key."""
    for count, item in enumerate(items, 1):
        yield item
        if count % BATCH == 0:
            await asyncio.sleep(0)


async def select_names(ctx: HandlerContext, view: StorageView, folder: str) -> Page:
    """Select a page of the names in one folder, like `select_page`.

    For a large folder, an alphabetical page is cut from the cached result of `sorted_names`, which avoids a scan of the
    folder for every page.
    """
    after, limit = ctx.data["after"] or "", ctx.data["limit"]
    if not ctx.sorted_lists:
        return await read_page(scan(view, folder, after), limit)
    names = await sorted_names(view, folder)
    start = bisect_right(names, after)
    end = len(names) if limit is None else start + limit
    return Page(list(names[start:end]), more=end < len(names))


async def select_page(ctx: HandlerContext, source: Source, *, presorted: bool = False) -> Page:
    """Apply the request's `after` and `limit`: in alphabetical order if `ctx.sorted_lists`, otherwise in storage order.

    presorted: the source itself yields its keys in alphabetical order whenever `ctx.sorted_lists` is set. Without this
        guarantee, each alphabetical page requires reading and sorting the whole source.
    """
    after, limit = ctx.data["after"] or "", ctx.data["limit"]
    if not ctx.sorted_lists:
        return await read_page(source(after), limit)
    if presorted:
        page = await read_page(source(after), limit)
        keys = page.keys[:limit]  # "a" and "a/" are separate positions in this order
        return Page(keys, more=page.more or len(keys) < len(page.keys))
    keys = await _sort(key async for key in source("") if key > after)
    return Page(keys) if limit is None else Page(keys[:limit], more=len(keys) > limit)


async def read_page(keys: AsyncGenerator[str], limit: int | None) -> Page:
    """Read up to `limit` keys, or all of them if it is None.

    A record "a" and a folder "a/" have the same position in storage order, so a page never ends between them and may
    hold one key more than `limit`.
    """
    page: list[str] = []
    async with aclosing(keys):
        async for key in keys:
            if limit is not None and len(page) >= limit and key != f"{page[-1]}/":
                return Page(page, more=True)
            page.append(key)
    return Page(page)


async def names_in(ctx: HandlerContext, view: StorageView, folder: str) -> tuple[list[str], tuple[str, ...]]:
    """Return the names in a folder that the request selects, and the response's warnings. A complete list is in
    alphabetical order. Raises NotFound if there are no names."""
    if ctx.data["limit"] is None and not ctx.data["after"]:
        page = Page(await all_names(view, folder))
    else:
        page = await select_names(ctx, view, folder)
    if not page.keys:
        raise NotFound("no entries found")
    return page.keys, page.warnings


async def _sort(keys: AsyncIterable[str]) -> list[str]:
    """A merge sort, because one call of `sorted` would block the event loop for a second per million keys."""
    runs: list[list[str]] = [[]]
    async for key in keys:
        if len(runs[-1]) == _SORT_RUN:
            runs[-1].sort()
            runs.append([])
        runs[-1].append(key)
    runs[-1].sort()
    return runs[0] if len(runs) == 1 else [key async for key in paced(heapq.merge(*runs))]
