"""Lets a periodic task visit every existing record of a folder once, for example to index it."""

from collections.abc import Callable

from holdfast.core.plugin.internal.contract import StorageView

PAGE = 200
_COMPLETE = b"/"


async def backfill(view: StorageView, folder: str, cursor_path: str, visit: Callable[[str], None]) -> bool:
    """Pass the next page of names to `visit`, and return whether there were any."""
    cursor = await view.get(cursor_path)
    if cursor == _COMPLETE:
        return False
    names = await view.list(folder, after=(cursor or b"").decode(), limit=PAGE)
    for name in names:
        visit(name)
    if names or cursor:
        view.put(cursor_path, names[-1].encode() if len(names) >= PAGE else _COMPLETE)
    return bool(names)
