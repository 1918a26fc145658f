"""Prevents the removal of a mount or namespace that holds objects under an Azure vault's purge protection."""

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, find_mount_table
from holdfast.core.plugin.helpers.azure_vault import is_protected_vault
from holdfast.core.plugin.names import paced, scan
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.transaction import Transaction

_OBJECT_FOLDERS = {"kv": ("meta",), "transit": ("keys", "deleted"), "pki": ("managed",)}
"""Where each engine of a vault stores its live and deleted objects."""

PROTECTED = (
    "this would destroy objects under an Azure vault's purge protection: delete the vault's secrets, keys and"
    " certificates, and repeat the request after their retention period"
)


async def is_mount_protected(txn: Transaction, scope: Scope, mount: Mount) -> bool:
    """Return whether a mount must not be removed. The reads are preconditions, so a concurrent write conflicts."""
    view = txn.view(mount.records(scope))
    if mount.local or mount.type not in _OBJECT_FOLDERS or not await is_protected_vault(view):
        return False
    with view.listings(checked=True):
        return any([await view.list(folder, limit=1) for folder in _OBJECT_FOLDERS[mount.type]])


async def is_namespace_protected(txn: Transaction, scope: Scope) -> bool:
    """Return whether a namespace has a mount that must not be removed."""
    try:
        table = await find_mount_table(txn, scope)
    except BadRecord:
        return await _has_protected_records(txn, scope)
    async for mount in paced(() if table is None else table.mounts.values()):
        if await is_mount_protected(txn, scope, mount):
            return True
    return False


async def _has_protected_records(txn: Transaction, scope: Scope) -> bool:
    """Look for a protected mount without the mount table."""
    folder = f"{scope.everything[0]}/mount"
    async for uuid in scan(txn, folder):
        if await is_protected_vault(txn.view(f"{folder}/{uuid}")):
            return True
    return False
