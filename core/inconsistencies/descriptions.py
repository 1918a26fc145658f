"""Describes an inconsistency in an operator's terms: its namespace, its mount, and what can be done."""

from contextlib import suppress
from typing import NamedTuple

from holdfast.core.inconsistencies.repairs import obstacle_to_deletion, obstacle_to_restore
from holdfast.core.mounts.scope import ROOT, Scope, scope_of_local
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.inconsistency import Inconsistency
from holdfast.storage.paths import local_path
from holdfast.storage.transaction import Transaction

_COMMAND = "holdfast operator inconsistency"


class Location(NamedTuple):
    """Where a record belongs."""

    scope: Scope
    mount: str
    """The mount's path in its namespace; `sys/` for the core's own records."""
    record: str
    """The storage path, relative to the mount's prefix if it has one."""


async def locate(txn: Transaction, path: str) -> Location:
    """Find a storage path's namespace and mount, as far as the tables that name them can be read."""
    scope = ROOT
    uuid = scope_of_local(local_path(path)).uuid
    with suppress(BadRecord):
        if uuid:
            scope = next((one for one in (await stored_namespaces(txn)).scopes() if one.uuid == uuid), ROOT)
        table = await find_mount_table(txn, scope)
        for mount_path, mount in table.mounts.items() if table is not None else ():
            _, separator, record = path.partition(f"/mount/{mount.uuid}/")
            if separator:
                return Location(scope, mount_path, record)
    return Location(scope, "sys/", path)


async def related_records(txn: Transaction, found: Inconsistency) -> list[str]:
    """Return the records that refer to the reported one, or that it refers to. They often name the object."""
    return [(await locate(txn, path)).record for path in found.digests if path != found.path]


def remedy(id_: str, found: Inconsistency) -> str:
    """Return what the operator can do about a report."""
    if obstacle := obstacle_to_restore(found):
        return obstacle
    restore = f"run `{_COMMAND} restore -snapshot=FILE {id_}`"
    if obstacle_to_deletion(found):
        return restore
    delete = f"`{_COMMAND} delete {id_}`"
    if found.missing:
        return f"{restore} to restore the missing record, or {delete} to delete this intact one, which refers to it"
    return f"{restore} or {delete}"
