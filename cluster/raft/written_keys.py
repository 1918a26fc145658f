"""Reads from the log which keys were written, for a component that has missed the writes themselves."""

from holdfast.cluster.raft.entries import Kind, split_batches
from holdfast.cluster.raft.log_entries import LogEntries

ENTRIES_MAX = 2000
BYTES_MAX = 8 * 1024 * 1024


def list_written_keys(log: LogEntries, after: int, until: int) -> list[bytes] | None:
    """Return the keys in the batches of the entries after one index and up to another, including those that conflicted.

    Return None if the entries are trimmed or too many, or if one of them is a restore.
    """
    if after < log.base.index or until - after > ENTRIES_MAX:
        return None
    entries = log.between(after + 1, count=until - after, bytes_max=BYTES_MAX)
    if len(entries) < until - after or any(entry.kind is Kind.RESTORE for entry in entries):
        return None
    keys: list[bytes] = []
    for entry in entries:
        for batch in split_batches(entry.payload) if entry.kind is Kind.BATCHES else ():
            keys += (put.key for put in batch.puts)
            keys += batch.deletes
            for change in () if batch.replicated is None else batch.replicated.changes:
                keys += (put.key for put in change.puts)
                keys += change.deletes
    return keys
