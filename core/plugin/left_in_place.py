"""The list of external objects that Holdfast has stopped managing without removing them.

local/left-in-place/<id>   `LeftInPlace`, until an operator dismisses it. Older releases do not read it
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

import msgspec

from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import records
from holdfast.core.plugin.contract import StorageView
from holdfast.storage.decoding import FORMAT
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View, transaction_of

PREFIX = "local/left-in-place"

_OBJECTS_MAX = 1000
"""Keeps the record small enough for the write that removes a mount."""


class LeftInPlace(msgspec.Struct, frozen=True, kw_only=True):
    """The objects that one request or removal has left."""

    mount: str
    """The mount's path at that time, from the root namespace."""
    objects: tuple[str, ...]
    format: int = FORMAT


def note(txn: Transaction, mount_path: str, objects: Sequence[str]) -> None:
    """Add the descriptions of objects to the list."""
    if not objects:
        return
    if len(objects) > _OBJECTS_MAX:
        objects = [*objects[:_OBJECTS_MAX], f"{len(objects) - _OBJECTS_MAX} more objects"]
    record = LeftInPlace(mount=mount_path, objects=tuple(objects))
    records.save(txn, f"{PREFIX}/{hashlib.sha256(msgspec.msgpack.encode(record)).hexdigest()[:32]}", record)


async def note_in_mount(view: StorageView, description: str, mount_path: str = "") -> None:
    """Like `note`, for a plugin. Equal descriptions are listed once."""
    if isinstance(view, View):  # there is no list outside a node
        txn = transaction_of(view)
        note(txn, mount_path or await txn.unchecked(find_mount_path(txn, view.prefix)), [description])


async def find_mount_path(txn: Transaction, prefix: str) -> str:
    """Return the full path of the mount with a storage prefix. A removed mount is named by its UUID."""
    *parents, uuid = prefix.split("/")
    root, *others = (await stored_namespaces(txn)).scopes()
    scope = next((scope for scope in others if scope.uuid in parents), root)
    table = await find_mount_table(txn, scope)
    path = None if table is None else table.path_by_uuid.get(uuid)
    return scope.path + (path or f"{uuid}/")
