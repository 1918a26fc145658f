"""Removes expired secret IDs and those of deleted roles.

They are already unusable, but machines that get a new secret ID at every start leave millions behind.
"""

from datetime import datetime

from holdfast.auth.approle.records import Role, load_secret_id, remove
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.internal.endings import Ending
from holdfast.core.plugin.local_storage import local_storage
from holdfast.core.plugin.periodic import Attempt, run_directly

PAGE = 200
"""How many secret IDs and roles one tidy step examines."""

_PLACE = "tidied"


async def tidy(view: StorageView, now: datetime, attempt: Attempt = run_directly) -> tuple[int, bool]:
    """Tidy the next page: the replicated secret IDs first, then the local ones.

    Returns the number of secret IDs removed, and whether more remain to be examined.
    """
    local = local_storage(view)
    if local is not view and await local.get(_PLACE) is not None:
        return await tidy_local(view, now, attempt)
    removed, more = await _tidy_page(view, now, attempt, is_local=False)
    if more or local is view:
        return removed, more
    removed_locally, more = await tidy_local(view, now, attempt)
    return removed + removed_locally, more


async def tidy_local(view: StorageView, now: datetime, attempt: Attempt = run_directly) -> tuple[int, bool]:
    """Tidy the next page of the local secret IDs, like `tidy`."""
    return await _tidy_page(view, now, attempt, is_local=True)


async def _tidy_page(view: StorageView, now: datetime, attempt: Attempt, *, is_local: bool) -> tuple[int, bool]:
    storage = local_storage(view) if is_local else view
    begun = await storage.get(_PLACE)
    uuid, _, after = (begun or b"").decode().partition("/")
    uuid = uuid or await _role_after(storage, "")
    removed, left = 0, PAGE
    while uuid and left > 0:
        with storage.listings(checked=False):
            names = await storage.list(f"secret/{uuid}/id", after=after, limit=left)
        role = Role(uuid=uuid, role_id="", local_secret_ids=is_local)
        for hashed in names:
            if await attempt(f"secret/{uuid}/{hashed[:8]}", _remove_ended, view, role, hashed, now):
                removed += 1
        if len(names) >= left:
            after = names[-1]
        else:
            uuid, after = await _role_after(storage, uuid), ""
        left -= len(names) + 1
    if uuid:
        storage.put(_PLACE, f"{uuid}/{after}".encode())
    elif begun is not None:
        storage.delete(_PLACE)
    return removed, bool(uuid)


async def _remove_ended(view: StorageView, role: Role, hashed: str, now: datetime) -> bool:
    """Remove a secret ID if it has expired or its role is deleted."""
    is_orphan = await view.get(f"owner/{role.uuid}") is None
    secret = await load_secret_id(view, role, hashed)
    if secret is None or not (is_orphan or secret.ended(now)):
        return False
    await remove(view, role, hashed, secret, Ending.REVOCATION if is_orphan else Ending.EXPIRY)
    return True


async def _role_after(view: StorageView, uuid: str) -> str:
    """Return the UUID of the next role that has secret IDs, or "" at the end."""
    with view.listings(checked=False):
        folders = await view.list("secret", after=f"{uuid}/" if uuid else "", limit=1)
    return folders[0].removesuffix("/") if folders else ""
