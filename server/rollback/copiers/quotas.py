"""Vault moves a quota with its mount, whereas Holdfast adds a copy. Vault accepts only one quota for a path."""

from collections.abc import Sequence

from holdfast.common.content_digest import changed_fields
from holdfast.common.migration.kinds import QUOTAS
from holdfast.server.rollback.area import Area

_KIND = "rate limit quota"
_LIMITS = ("rate", "interval", "block_interval")


async def delete_moved_quotas(namespace: Area, mounts: Sequence[Area]) -> None:
    """Delete the imported quotas that Vault has moved, so that Holdfast's can take their place."""
    for mount in mounts:
        if mount.imported_path is None or mount.imported_path == mount.path:
            continue
        old = mount.imported_path.removeprefix(namespace.path)
        for name in namespace.imported(QUOTAS.path):
            with namespace.carrying(_KIND, QUOTAS.path + name):
                await _delete_if_moved(namespace, QUOTAS.path + name, old, mount.mount_path)


async def _delete_if_moved(namespace: Area, path: str, old: str, new: str) -> None:
    current = await namespace.read_vault(path)
    ours = await namespace.read_holdfast(path) or {}
    if not current or not current["path"].startswith(new) or current["path"] == ours.get("path"):
        return
    digests = namespace.imported_detail(path) or "{}"
    if changed_fields(digests, {"path": old + current["path"].removeprefix(new)}):
        return
    if namespace.may_discard(_KIND, path, changed_fields(digests, {name: current.get(name) for name in _LIMITS})):
        namespace.changed("delete", _KIND, path)
        await namespace.delete(path)
