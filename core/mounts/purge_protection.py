"""Prevents the removal of a mount or namespace that holds objects under purge protection."""

import msgspec

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, find_mount_table
from holdfast.core.plugin.helpers import soft_delete
from holdfast.core.plugin.helpers.azure_vault import is_protected_vault
from holdfast.core.plugin.names import paced, scan
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View

_OBJECT_FOLDERS = {"kv": ("meta",), "transit": ("keys", "deleted"), "pki": ("managed",)}
"""Where each engine with purge protection stores its live and deleted objects."""

_SETTINGS = {"kv": "config", "transit": soft_delete.PATH, "pki": soft_delete.PATH}
"""The record in which each of them stores `purge_protection`."""

PROTECTED = (
    "this would destroy objects under purge protection: delete the protected mount's secrets, keys or certificates,"
    " and repeat the request after their recovery window"
)


class _Protection(msgspec.Struct, frozen=True):
    """The one field of an engine's settings that matters here."""

    purge_protection: bool = False


async def is_mount_protected(txn: Transaction, scope: Scope, mount: Mount) -> bool:
    """Return whether a mount must not be removed. The reads are preconditions, so a concurrent write conflicts."""
    view = txn.view(mount.records(scope))
    if mount.type not in _OBJECT_FOLDERS or not await _has_protection(view, _SETTINGS[mount.type]):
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
        if await _has_protection(txn.view(f"{folder}/{uuid}"), *sorted(set(_SETTINGS.values()))):
            return True
    return False


async def _has_protection(view: View, *settings: str) -> bool:
    """Return whether a mount has purge protection. settings: the records that may hold its settings."""
    return await is_protected_vault(view) or any([_enables_protection(await view.get(path)) for path in settings])


def _enables_protection(record: bytes | None) -> bool:
    try:
        return record is not None and msgspec.msgpack.decode(record, type=_Protection).purge_protection
    except msgspec.MsgspecError, ValueError:  # a damaged record must not make its mount irremovable
        return False
