"""Remembers the path of a removed mount or namespace while its credentials may still work.

A tombstone is stored below the removed storage prefix, so the garbage collection of every release deletes it with the
other records, after the last lease in any cluster.
"""

from collections.abc import Iterable
from contextlib import suppress

import msgspec

from holdfast.core.plugin import records
from holdfast.core.plugin.names import paced
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.decoding import FORMAT
from holdfast.storage.transaction import Transaction


class Tombstone(msgspec.Struct, frozen=True, kw_only=True):
    """A removal that involves an external system."""

    path: str
    """From the root namespace, with a trailing slash."""
    mounts: tuple[str, ...]
    """The UUIDs of the mounts whose leases the removal waits for."""
    is_replicated: bool
    """Whether performance secondaries may have such leases."""
    format: int = FORMAT


def save(txn: Transaction, prefix: str, tombstone: Tombstone) -> None:
    """Store a tombstone, in the transaction that adds its prefix to a table's `dropping`."""
    records.save(txn, _path(prefix), tombstone)


async def find(txn: Transaction, prefix: str) -> Tombstone | None:
    """Return the tombstone of a removed prefix, if it has one. Raises BadRecord."""
    return await txn.unchecked(records.find(txn, _path(prefix), Tombstone))


async def load_all(txn: Transaction, dropping: Iterable[str]) -> list[Tombstone]:
    """Return the tombstones of those removed prefixes that have one."""
    found = []
    async for prefix in paced(dropping):
        with suppress(BadRecord):  # a KV secret can have any name
            if tombstone := await find(txn, prefix):
                found.append(tombstone)
    return found


def is_tombstone(path: str) -> bool:
    """Return whether a storage path is that of a tombstone."""
    return path == _path(path.rpartition("/")[0])


def _path(prefix: str) -> str:
    return f"{prefix}/tombstone-{prefix.rpartition('/')[2]}"
