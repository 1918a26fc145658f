"""Retains a deleted connection, for the sole purpose of revoking the leases that were issued through it.

connection-deletions             in the mount: the number of connections deleted or repointed so far
deleted-connections/<path>/<n>   in the mount: the record that deletion number n removed from <path>
<index>/<mount UUID>.<n>         a `Retention`, with which `leases/retention.py` deletes that record

A lease stores the counter, so no clock decides whether it belongs to a deleted connection or to its successor.
"""

from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any

import msgspec

from holdfast.core.plugin import records
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.internal.context import StorageView
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.names import all_names, paced
from holdfast.core.plugin.walking import walk
from holdfast.storage.decoding import FORMAT
from holdfast.storage.view import View, transaction_of

SHARED_INDEX = "shared/core/deleted-connections"
LOCAL_INDEX = "local/deleted-connections"

FOLDER = "deleted-connections"
COUNTER = "connection-deletions"
_FINDINGS_MAX = 1000


class _Counter(msgspec.Struct, frozen=True, kw_only=True):
    deletions: int = 0
    format: int = FORMAT


class Retention(msgspec.Struct, frozen=True, kw_only=True):
    """Says which leases need a deleted connection."""

    mount: str
    number: int
    path: str
    """The full storage path of the retained record."""
    selector: dict[str, str]
    """What the private data of the connection's leases contains."""
    format: int = FORMAT

    def is_needed_by(self, private: Mapping[str, Any]) -> bool:
        """Return whether a lease of the mount needs the connection, given its private data."""
        return _precedes(private, self.number) and all(private.get(key) == name for key, name in self.selector.items())


async def lease_data(view: StorageView) -> dict[str, Any]:
    """Return what a new lease must have in its private data."""
    deletions = await _count_deletions(view)
    return {COUNTER: deletions} if deletions else {}


async def retain(view: StorageView, path: str, **selector: str) -> None:
    """Retain the connection at a path, which the caller then deletes. selector: see `Retention`."""
    record = await view.get(path)
    if record is None or not isinstance(view, View):  # there are no leases outside a node
        return
    retention = await retain_in(view, f"{FOLDER}/{path}", selector)
    transaction_of(view).put(retention.path, record)


async def retain_in(view: View, folder: str, selector: dict[str, str]) -> Retention:
    """Reserve a path in a folder, for a record that is deleted once the connection's present leases have ended."""
    number = await _count_deletions(view) + 1
    records.save(view, COUNTER, _Counter(deletions=number))
    mount = view.prefix.rpartition("/")[2]
    retention = Retention(mount=mount, number=number, path=f"{view.prefix}/{folder}/{number}", selector=selector)
    records.save(transaction_of(view), _index_path(view, number), retention)
    return retention


async def find_for_revocation[R](
    context: LeaseContext, view: StorageView, path: str, kind: type[R], address: Callable[[R], str]
) -> R | None:
    """Return the connection with which to revoke a lease, or None.

    That is the one that issued it, or its newest successor with the same address, whose password may be newer.
    """
    current = await records.find(view, path, kind)
    if not _precedes(context.private, await _count_deletions(view)):
        return current
    numbers = sorted(int(name) for name in await all_names(view, f"{FOLDER}/{path}") if name.isdigit())
    deleted = [
        await records.find(view, f"{FOLDER}/{path}/{number}", kind)
        for number in numbers
        if _precedes(context.private, number)
    ]
    versions = [version for version in (*deleted, current) if version is not None]
    return next((version for version in reversed(versions) if address(version) == address(versions[0])), None)


async def read_later_deletions(replaced: View, snapshot: View) -> dict[str, bytes]:
    """Return a mount's deletions since a snapshot, by full path, for the leases that outlive a restore."""
    numbers = range(await _count_deletions(snapshot) + 1, await _count_deletions(replaced) + 1)
    txn = transaction_of(replaced)
    paths = [f"{replaced.prefix}/{COUNTER}"] if numbers else []
    async for number in paced(numbers):
        if retention := await records.find(txn, _index_path(replaced, number), Retention):
            paths += [_index_path(replaced, number), retention.path]
    return {path: record for path in paths if (record := await txn.get(path)) is not None}


async def find_address[R](
    context: LeaseContext, view: StorageView, path: str, kind: type[R], address: Callable[[R], str]
) -> str | None:
    """Return the address of the connection that `find_for_revocation` finds, or None."""
    connection = await find_for_revocation(context, view, path, kind, address)
    return None if connection is None else address(connection)


async def diagnose(view: StorageView) -> AsyncIterator[Finding]:
    """Report the deleted connections that a mount still has."""
    for path in sorted({name.rpartition("/")[0] for name in await walk(view, FOLDER, limit=_FINDINGS_MAX)}):
        yield Finding(
            path,
            "a deleted connection is retained, with its credentials, to revoke the leases that it issued",
            "revoke those leases in every cluster, or wait until they expire",
        )


def _index_path(view: View, number: int) -> str:
    index = SHARED_INDEX if view.prefix.startswith("shared/") else LOCAL_INDEX
    return f"{index}/{view.prefix.rpartition('/')[2]}.{number}"


async def _count_deletions(view: StorageView) -> int:
    return (await records.find(view, COUNTER, _Counter) or _Counter()).deletions


def _precedes(private: Mapping[str, Any], deletion: int) -> bool:
    return int(private.get(COUNTER, 0)) < deletion
