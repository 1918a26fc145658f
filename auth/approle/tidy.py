"""Removes expired secret IDs and those of deleted roles.

They are already unusable, but machines that get a new secret ID at every start leave millions behind.
"""

from __future__ import annotations

from datetime import datetime

from holdfast.auth.approle.records import Role, load_secret_id, remove
from holdfast.core.plugin import StorageView

PAGE = 200
"""How many secret IDs and roles one tidy step examines."""

_PLACE = "tidied"


async def tidy(view: StorageView, now: datetime) -> tuple[int, bool]:
    """Tidy the next page. Returns the number of secret IDs removed, and whether more remain to be examined."""
    begun = await view.get(_PLACE)
    uuid, _, after = (begun or b"").decode().partition("/")
    uuid = uuid or await _role_after(view, "")
    removed, left = 0, PAGE
    while uuid and left > 0:
        with view.listings(checked=False):
            names = await view.list(f"secret/{uuid}/id", after=after, limit=left)
        gone = await view.get(f"owner/{uuid}") is None
        for hashed in names:
            secret = await load_secret_id(view, Role(uuid=uuid, role_id=""), hashed)
            if secret is not None and (gone or secret.ended(now)):
                await remove(view, uuid, hashed, secret)
                removed += 1
        if len(names) >= left:
            after = names[-1]
        else:
            uuid, after = await _role_after(view, uuid), ""
        left -= len(names) + 1
    if uuid:
        view.put(_PLACE, f"{uuid}/{after}".encode())
    elif begun is not None:
        view.delete(_PLACE)
    return removed, bool(uuid)


async def _role_after(view: StorageView, uuid: str) -> str:
    """Return the UUID of the next role that has secret IDs, or "" at the end."""
    with view.listings(checked=False):
        folders = await view.list("secret", after=f"{uuid}/" if uuid else "", limit=1)
    return folders[0].removesuffix("/") if folders else ""
