"""Keeps secrets from looking deleted when only their paths have changed, or when this cluster does not receive them.

A client that mirrors secrets, such as External Secrets, deletes its copy after a NotFound. These reads therefore fail
with FailedPrecondition, which is 410 in Vault's API. A write keeps its NotFound, since it reports no secret's state.
"""

from collections.abc import Iterable, Mapping

import msgspec

from holdfast.core.mounts.router import Route
from holdfast.core.mounts.table import Mount, MountTable
from holdfast.proto.errors import MOUNT_GONE, FailedPrecondition, HoldfastError
from holdfast.storage.transaction import Transaction

_MOVED = (
    "the KV mount at this path was moved, and its secrets still exist: use its new path, which `holdfast secrets list`"
    " shows"
)
_UPGRADED = (
    "the KV mount was upgraded to version 2, and its secrets still exist: read MOUNT/data/NAME, list"
    " MOUNT/metadata/FOLDER, or use `holdfast kv`"
)


def vacate(mount: Mount, source: str) -> Mount:
    """Return the entry of a mount that leaves a path."""
    if mount.type != "kv":
        return mount
    return msgspec.structs.replace(mount, vacated_paths=(*mount.vacated_paths, source))


def release_vacated(mounts: Mapping[str, Mount], path: str) -> dict[str, Mount]:
    """Return the mounts without their vacated paths at or below a path that is reused or disabled."""

    def release(mount: Mount) -> Mount:
        kept = tuple(vacated for vacated in mount.vacated_paths if not vacated.startswith(path))
        return mount if kept == mount.vacated_paths else msgspec.structs.replace(mount, vacated_paths=kept)

    return {own: release(mount) if mount.vacated_paths else mount for own, mount in mounts.items()}


def explain_unrouted_read(table: MountTable | None, path: str, error: HoldfastError) -> HoldfastError:
    """Return the error for a read that has no route. table: None if a paths filter excludes the namespace."""
    if table is None:
        return gone(error.message)
    path += "/"
    mount = next((table.mounts[prefix] for prefix in _prefixes(path) if prefix in table.mounts), None)
    if mount is not None:
        return gone(_UPGRADED) if mount.was_unversioned else error
    return gone(_MOVED) if path.startswith(table.vacated_paths) else error


def _prefixes(path: str) -> Iterable[str]:
    return (path[: index + 1] for index, character in enumerate(path) if character == "/")


async def may_be_excluded(txn: Transaction, route: Route) -> bool:
    """Return whether a route is in a replicated KV mount without any record, as a paths filter leaves it."""
    mount = route.mount
    return mount is not None and mount.type == "kv" and not (mount.local or await txn.list(route.view_prefix, limit=1))


def gone(message: str) -> FailedPrecondition:
    """Return the error for a read of secrets that are elsewhere."""
    return FailedPrecondition(message, details=MOUNT_GONE)
