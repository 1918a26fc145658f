"""Finds the secrets whose recovery window has ended, and whose records await their purge. Lists omit them."""

from datetime import datetime

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.helpers.hour_index import due_entries
from holdfast.core.plugin.walking import scan_tree
from holdfast.engines.kv.records import PURGE, decode_secret

EXAMINED_MAX = 100
"""How many due purges a list examines. With more, it examines the names that it returns instead."""


async def may_have_overdue(view: StorageView, folder: str, now: datetime) -> bool:
    """Return False if no secret below a folder is overdue, so that its list need not read any secret."""
    examined = 0
    async for entry, _ in due_entries(view, PURGE, now):
        examined += 1
        path = (await view.get(entry) or b"").decode()
        if examined > EXAMINED_MAX or (path and path.startswith(folder) and await is_overdue(view, path, now)):
            return True
    return False


async def is_overdue(view: StorageView, path: str, now: datetime) -> bool:
    """Return whether a secret is overdue or, for a path that ends in "/", every secret below it."""
    if not path.endswith("/"):
        try:
            secret = decode_secret(await view.get(f"meta/{path}"))
        except BadRecord:  # its read reports it, and the folder stays listable
            return False
        return secret is not None and secret.gone(now)
    async for name in scan_tree(view, f"meta/{path}"):
        if not await is_overdue(view, path + name, now):
            return False
    return True
