"""Sweeping up: records of tokens that have ended, themselves or by one above them. They are refused all the same."""

from __future__ import annotations

from collections.abc import Container, Sequence
from datetime import datetime

from holdfast.core.background.throttle import make_way
from holdfast.core.plugin import StorageView
from holdfast.core.tokens import store
from holdfast.core.tokens.store import Known

PAGE = 200
"""How many tokens one request looks at."""


async def sweep_page(view: StorageView, now: datetime, *, mounted: Container[str], after: str = "") -> tuple[int, str]:
    """Remove what has ended among the next PAGE tokens: (how many were removed, where to go on; empty at the end)."""
    hashes, go_on = await page(view, after)
    return len(await sweep(view, hashes, now, mounted=mounted)), go_on


async def page(view: StorageView, after: str) -> tuple[Sequence[str], str]:
    """The hashes of the next PAGE tokens, and where to go on; empty at the end."""
    hashes = await view.list("id", after=after, limit=PAGE)
    return hashes, hashes[-1] if len(hashes) >= PAGE else ""


async def sweep(view: StorageView, hashes: Sequence[str], now: datetime, *, mounted: Container[str]) -> list[str]:
    """Remove what has ended among some tokens; returns which."""
    removed = []
    for turn, name in enumerate(hashes, 1):
        await make_way(turn)
        entry = await store.entry_at(view, name)
        if entry is not None and not await store.upheld(view, entry, now, mounted):
            await store.revoke(view, Known(name, entry))
            removed.append(name)
    return removed
