"""Notes what the latest writes of a table changed, because a failover retains only its last value.

A writer that does not use `note_write` drops the notes. Nothing is then known, and every entry may have changed.
"""

from collections.abc import Mapping, Sequence

import msgspec

from holdfast.storage.transaction import Transaction

_WRITES_MAX = 32


class TableWrite(msgspec.Struct, frozen=True, array_like=True):
    """One committed write of a table."""

    replaced: int
    """The revision of the record that it replaced."""
    uuids: tuple[str, ...]
    """The entries that it added, changed or removed."""


async def note_write(
    txn: Transaction, path: str, writes: Sequence[TableWrite], before: Mapping[str, object], after: Mapping[str, object]
) -> tuple[TableWrite, ...]:
    """Return the notes for the next value of the table at a path. before, after: its entries by UUID."""
    uuids = {uuid for uuid in before.keys() | after.keys() if before.get(uuid) != after.get(uuid)}
    if (revision := await txn.committed_revision(path)) is not None:
        return (*writes, TableWrite(revision, tuple(sorted(uuids))))[-_WRITES_MAX:]
    if not writes:
        return ()
    *earlier, own = writes
    return (*earlier, TableWrite(own.replaced, tuple(sorted(uuids.union(own.uuids)))))


def find_changed(writes: Sequence[TableWrite], revision: int) -> set[str] | None:
    """Return the entries that may have changed after a revision, or None if the notes do not go back that far."""
    uuids: set[str] = set()
    for write in reversed(writes):
        uuids.update(write.uuids)
        if write.replaced <= revision:
            return uuids
    return None
