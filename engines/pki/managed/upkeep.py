"""The periodic task that moves earlier versions to their own records, and deletes those of purged certificates."""

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.backfill import backfill
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.pki.managed import store


async def run_upkeep_step(context: PeriodicContext, view: StorageView) -> bool:
    """Handle one page of versions, and return whether there was work."""
    for folder, work in ((store.PURGED, _delete_page), (store.MOVING, _move_page)):
        async for name in scan(view, folder):
            if await context.attempt(f"{folder}/{name}", work, view, name):
                return True
    return await backfill(view, store.FOLDER, "managed-backfill", lambda name: view.put(f"{store.MOVING}/{name}", b""))


async def _move_page(view: StorageView, name: str) -> bool:
    managed = await store.find(view, name)
    if managed is None or not await store.move_versions(view, name, managed):
        view.delete(f"{store.MOVING}/{name}")
    return True


async def _delete_page(view: StorageView, certificate_id: str) -> bool:
    marker = f"{store.PURGED}/{certificate_id}"
    if await view.get(marker) is None:  # as a precondition, because a restore may reuse the id once it is gone
        return False
    folders = (f"{store.KEYS}/{certificate_id}", f"{store.VERSIONS}/{certificate_id}")
    paths = [f"{folder}/{number}" for folder in folders for number in await view.list(folder, limit=store.PAGE)]
    for path in paths or [marker]:
        view.delete(path)
    return True
