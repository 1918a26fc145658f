"""Selects leases by prefix. A lease is under both its ID and the path that it would have at its mount's last place.

A move changes no lease, so those from before a move are found through the index by mount.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping

from holdfast.core.leases import store, tombstones
from holdfast.core.leases.resolution import is_stored
from holdfast.core.leases.revocation_jobs import Walk
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.names import paced
from holdfast.storage.transaction import Transaction

SEARCHED_MAX = 50_000
"""The number of index entries in which a request looks for leases from before a move, if it may queue instead."""

_PAGE = 100


async def mounts_under(txn: Transaction, prefix: str) -> dict[str, str]:
    """Return the UUID of each mount that a full prefix reaches, with the part of the prefix inside the mount."""
    place = (await stored_namespaces(txn)).locate("", f"{prefix}/")
    table = await find_mount_table(txn, place.scope)
    if table is None or not place.path.strip("/"):  # a mount cannot leave its namespace
        return {}
    folder = f"{place.path.removesuffix('/')}/"
    paths = dict(table.path_by_uuid)
    for tombstone in await tombstones.load_all(txn, table.dropping):
        paths |= dict.fromkeys(tombstone.mounts, tombstone.path.removeprefix(place.scope.path))
    return {
        uuid: folder[len(path) :].removesuffix("/")
        async for uuid, path in paced(paths.items())
        if path.startswith(folder) or folder.startswith(path)
    }


async def find_ids(
    txn: Transaction, prefix: str, mounts: Mapping[str, str], limit: int, searched_max: float = SEARCHED_MAX
) -> list[str] | None:
    """Return the IDs of the leases at or under a prefix; None if there are over `limit`, or too many to search."""
    view = txn.view(LEASES_PREFIX)
    walk = Walk(f"entry/{prefix}" if prefix else "entry")
    ids = [prefix] if await is_stored(txn, prefix) else []
    if len(ids) > limit:
        return None
    while paths := await walk.page(view, limit + 1):
        ids.extend(path.removeprefix("entry/") for path in paths)
        if len(ids) > limit:
            return None
    return await txn.unchecked(_add_moved(view, ids, mounts, limit, searched_max))


async def _add_moved(
    view: StorageView, ids: list[str], mounts: Mapping[str, str], limit: int, searched_max: float
) -> list[str] | None:
    searched = 0
    for uuid, inner in mounts.items():
        async for lease_id in ids_of_mount(view, uuid):
            searched += 1
            if inner in lease_id and lease_id not in ids:
                entry = await store.load(view, lease_id)
                if entry is not None and entry.was_issued_under(inner):
                    ids.append(lease_id)
            if len(ids) > limit or searched > searched_max:
                return None
    return ids


async def ids_of_mount(view: StorageView, uuid: str) -> AsyncIterator[str]:
    """Yield the IDs of the leases that a mount has issued, at any of its paths."""
    walk = Walk(f"mount/{uuid}")
    while paths := await walk.page(view, _PAGE):
        await asyncio.sleep(0)
        for path in paths:
            if (lease_id := await store.read_index(view, path)) is not None:
                yield lease_id
