"""Deletes the records of tokens that have expired or lost an ancestor. Such tokens are already rejected."""

from collections.abc import Container, Sequence
from datetime import datetime

from holdfast.core.plugin import StorageView
from holdfast.core.scheduling.throttle import throttle
from holdfast.core.tokens import store
from holdfast.core.tokens.store import AuthenticatedToken
from holdfast.storage.inconsistency import (
    isolated,
)

PAGE = 200
"""The number of tokens examined per request."""


async def sweep_page(view: StorageView, now: datetime, *, mounted: Container[str], after: str = "") -> tuple[int, str]:
    """Delete the invalid tokens in the next page. Return their number and the next cursor, which is "" at the end."""
    hashes, cursor = await page(view, after)
    return len(await sweep(view, hashes, now, mounted=mounted)), cursor


async def page(view: StorageView, after: str) -> tuple[Sequence[str], str]:
    """Return the hashes in the next page and the next cursor, which is "" at the end."""
    with view.listings(checked=False):
        hashes = await view.list("id", after=after, limit=PAGE)
    return hashes, hashes[-1] if len(hashes) >= PAGE else ""


async def sweep(view: StorageView, hashes: Sequence[str], now: datetime, *, mounted: Container[str]) -> list[str]:
    """Delete the invalid tokens among `hashes` and return their hashes."""
    removed = []
    for index, name in enumerate(hashes, 1):
        await throttle(index)
        async with isolated(view):
            entry = await store.entry_at(view, name)
            if entry is not None and not await store.is_valid(view, entry, now, mounted):
                ending = await store.classify_ending(view, entry, mounted)
                await store.revoke(view, AuthenticatedToken(name, entry), ending)
                removed.append(name)
    return removed
