"""The list of external objects that Holdfast has stopped managing without removing them.

local/left-in-place/<id>   `LeftInPlace`, until an operator dismisses it
"""

import hashlib
from collections.abc import Sequence

import msgspec

from holdfast.core.mounts.scope import scope_of_local
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.plugin.internal.contract import StorageView
from holdfast.storage.decoding import FORMAT
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View, transaction_of

PREFIX = "local/left-in-place"

_OBJECTS_MAX = 1000
"""Keeps the record small enough for the write that removes a mount."""


class LeftInPlace(msgspec.Struct, frozen=True, kw_only=True):
    """The objects that one request or removal has left."""

    mount: str
    """The mount's path at that time, from `namespace`."""
    namespace: str = ""
    """A UUID, because a plugin does not know its namespace's path. Empty for the root."""
    objects: tuple[str, ...]
    format: int = FORMAT


def note(txn: Transaction, mount_path: str, objects: Sequence[str], namespace: str = "") -> None:
    """Add the descriptions of objects to the list."""
    for path, record in encode(mount_path, objects, namespace).items():
        txn.put(path, record)


def encode(mount_path: str, objects: Sequence[str], namespace: str = "") -> dict[str, bytes]:
    """Return the writes of `note`, by storage path."""
    if not objects:
        return {}
    if len(objects) > _OBJECTS_MAX:
        objects = [*objects[:_OBJECTS_MAX], f"{len(objects) - _OBJECTS_MAX} more objects"]
    record = msgspec.msgpack.encode(LeftInPlace(mount=mount_path, namespace=namespace, objects=tuple(objects)))
    return {f"{PREFIX}/{hashlib.sha256(record).hexdigest()[:32]}": record}


async def note_in_mount(view: StorageView, description: str, mount_path: str = "") -> None:
    """Like `note`, for a plugin. Equal descriptions are listed once."""
    if not isinstance(view, View):  # there is no list outside a node
        return
    if mount_path:
        note(transaction_of(view), mount_path, [description])
    else:
        await note_by_prefix(transaction_of(view), view.prefix, [description])


async def note_by_prefix(txn: Transaction, prefix: str, objects: Sequence[str]) -> None:
    """Like `note`, for the mount with a storage prefix. A removed mount is named by its UUID."""
    scope = scope_of_local(prefix)
    uuid = prefix.rpartition("/")[2]
    table = await txn.unchecked(find_mount_table(txn, scope))
    path = None if table is None else table.path_by_uuid.get(uuid)
    note(txn, path or f"{uuid}/", objects, scope.uuid)
