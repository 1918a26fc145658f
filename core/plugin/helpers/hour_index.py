"""An index of deadlines: `<folder>/<hour>/<name>` schedules an object in that hour since the Unix epoch.

The object's own record decides when it is due. An entry in another hour is moved when its hour comes.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import datetime

from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.names import scan, sorted_names
from holdfast.core.plugin.periodic import PeriodicContext


def entry_at(folder: str, moment: datetime, name: str) -> str:
    """Return the path of the entry that schedules an object."""
    return f"{folder}/{int(moment.timestamp()) // 3600}/{name}"


async def due_entries(view: StorageView, folder: str, now: datetime) -> AsyncIterator[tuple[str, str]]:
    """Yield the path and name of each entry up to the current hour, the oldest first."""
    for hour in sorted(int(name.rstrip("/")) for name in await sorted_names(view, folder)):
        if hour * 3600 > now.timestamp():
            return
        async for name in scan(view, f"{folder}/{hour}"):
            yield f"{folder}/{hour}/{name}", name


def correct_entry(view: StorageView, entry: str, due: datetime | None) -> bool:
    """Move an entry to the hour of `due`, or delete it if nothing is due. Return whether it was misplaced."""
    folder, _, name = entry.split("/")
    correct = None if due is None else entry_at(folder, due, name)
    if entry == correct:
        return False
    view.delete(entry)
    if correct is not None:
        view.put(correct, b"")
    return True


async def review_entries(
    context: PeriodicContext, view: StorageView, folder: str, find_due: Callable[[str], Awaitable[datetime | None]]
) -> bool:
    """Bring forward the entries of objects that are due although their hour is not. Return whether work is ready."""

    async def correct(entry: str) -> bool:
        hour, _, name = entry.partition("/")
        if int(hour) * 3600 <= context.now.timestamp():
            return False
        due = await find_due(name)
        return due is not None and due <= context.now and correct_entry(view, f"{folder}/{entry}", due)

    return await context.review(view, folder, correct)
