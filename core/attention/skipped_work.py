"""The stored list of items that periodic tasks are skipping, from which every node reports them."""

from collections.abc import AsyncIterator

import msgspec

from holdfast.core.plugin import StorageView, records
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject

PREFIX = "local/periodic"
NAME = "skipped"


class SkippedItem(msgspec.Struct, frozen=True):
    """An item whose last attempt failed."""

    path: str
    """From the root namespace. It is the mount's path if the whole step failed."""
    error: str


class SkippedItems(msgspec.Struct, frozen=True, kw_only=True):
    """The record, which exists only while it has items."""

    format: int = 1
    items: tuple[SkippedItem, ...] = ()


async def _inspect(_context: AttentionContext, view: StorageView, _name: str) -> AsyncIterator[Item]:
    for item in (await records.find(view, NAME, SkippedItems) or SkippedItems()).items:
        yield Item(Subject.listed(Kind.TASK, item.path), Reason.SKIPPED, last_error=item.error)


CHECK = RecordCheck(NAME, _inspect)
