"""Undo data: the records that a full copy from the primary replaces, kept until the copy is complete.

A secondary that loses its primary during a full copy can thus return to its earlier, consistent data and be promoted.

A cluster whose first copy is unfinished has nothing to roll back to, and cannot be promoted. Request IDs are not stored
until a copy is complete: a client that retries a rolled-back write would be told that it succeeded.

An unfinished copy is rolled back before a cluster is promoted, disabled, superseded or given another primary. A
performance secondary also rolls back when its primary has been unreachable for ten seconds, and serves again. Until
then, and during a first copy, its policies may be incomplete, so it accepts an operation token in place of its own
tokens.

No snapshot is saved during a copy. Releases up to 0.8.0 did save them, so a restore rolls the copy back in the file.
"""

import hashlib
from collections.abc import Awaitable, Callable, Iterable, Iterator

import msgspec

from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication.records import BOOKMARK_KEY, Bookmark, ReplicationState, decode, encode
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.storage.batch import Batch, Change, Put, Replicated
from holdfast.storage.decoding import decode_vital
from holdfast.storage.keys import cluster_key, frame, successor

_PREFIX = cluster_key("undo")
_NAME_BYTES = 16
_REVISION_BYTES = 8

BATCH_BYTES, BATCH_RECORDS = 1024 * 1024, 5000
"""The approximate limits of one batch."""


class UndoRecord(msgspec.Struct, frozen=True, array_like=True):
    """A record as it was before a full copy from the primary replaced it. stored: None if it did not exist."""

    key: bytes
    stored: bytes | None


def undo_records(state: StateMachine, changes: Iterable[Change]) -> Iterator[list[Put]]:
    """Yield batches that save the records which these changes will replace, so that a full copy can be undone.

    Records that are already saved are skipped.
    """
    puts: dict[bytes, Put] = {}
    size = 0
    for change in changes:
        for key in (*(put.key for put in change.puts), *change.deletes):
            name = _PREFIX + frame(hashlib.blake2b(key, digest_size=_NAME_BYTES).digest())
            if name in puts or state.stored(name) is not None:
                continue
            value = msgspec.msgpack.encode(UndoRecord(key, state.stored(key)))
            puts[name] = Put(name, value)
            size += len(value)
            if size >= BATCH_BYTES:
                yield list(puts.values())
                puts, size = {}, 0
    if puts:
        yield list(puts.values())


async def roll_back(state: StateMachine, bookmark: Bookmark | None, commit: Callable[[Batch], Awaitable[None]]) -> bool:
    """Undo an unfinished full copy from the primary, and return whether there was an earlier state to restore.

    Nothing else may commit changes of the primary meanwhile. After an interruption, either the rollback or a new copy
    can follow.
    """
    if bookmark is None or not bookmark.usable or not (held := bookmark.held(state.restored_at)).behind:
        return False
    if not bookmark.copying:  # the feed must not continue on a partly restored state
        await commit(
            Batch(
                puts=(
                    Put(BOOKMARK_KEY, encode(msgspec.structs.replace(bookmark, copying=True, incomplete_ranges=None))),
                )
            )
        )
    while True:
        changes, saved = restoring_changes(state)
        if not saved:
            break
        replicated = Replicated(tuple(changes), state.last_revision, state.restored_at)
        await commit(Batch(deletes=tuple(saved), replicated=replicated))
    replicated = Replicated((), state.last_revision, held.restored_at)
    await commit(Batch(puts=(Put(BOOKMARK_KEY, encode(_before_copy(bookmark))),), replicated=replicated))
    return True


def _before_copy(bookmark: Bookmark) -> Bookmark:
    """Return the bookmark of the state that rolling back an unfinished copy restores."""
    held = bookmark.held(bookmark.restored_at)
    return Bookmark(
        epoch=held.epoch,
        revision=held.revision,
        restored_at=held.restored_at,
        usable=True,
        requests_since_ms=held.requests_since_ms,
        traced=bookmark.traced,
        forked=bookmark.forked,
    )


def unfinished_copy(replication_state: bytes | None, bookmark: bytes | None) -> Bookmark | None:
    """Return the decoded bookmark if these two records are those of a secondary during a full copy."""
    if replication_state is None or bookmark is None or decode(replication_state, ReplicationState).following is None:
        return None
    decoded = decode(bookmark, Bookmark)
    return None if decoded.whole else decoded


def snapshot_changes(bookmark: Bookmark, records: Iterable[tuple[bytes, bytes]]) -> dict[bytes, bytes | None] | None:
    """Return the changes that roll back the unfinished copy in a snapshot's records; a value of None deletes.

    Return None if the snapshot lacks the earlier state. Raises Corruption.
    """
    changes: dict[bytes, bytes | None] = {}
    for name, value in records:
        if name.startswith(_PREFIX):
            replaced = decode_vital(value, UndoRecord, "an undo record")
            changes[name] = None
            changes[replaced.key] = None if replaced.stored is None else replaced.stored[_REVISION_BYTES:]
    if not bookmark.usable or not changes:
        return None
    changes.pop(KEYRING_KEY, None)  # local records may need the newer keyring, and the replaced one is retained
    return changes | {BOOKMARK_KEY: encode(_before_copy(bookmark))}


def restoring_changes(state: StateMachine) -> tuple[list[Change], list[bytes]]:
    """Return one batch of changes that restore replaced records, and the keys of the undo records to delete with it.
    Both lists are empty when the rollback is complete. Raises Corruption.
    """
    changes: list[Change] = []
    names: list[bytes] = []
    size = 0
    for name, stored in state.stored_after(_PREFIX, successor(_PREFIX)):
        replaced = decode_vital(stored[_REVISION_BYTES:], UndoRecord, "an undo record")
        names.append(name)
        if replaced.stored is None:
            changes.append(Change(0, (), (replaced.key,)))
        else:
            revision = int.from_bytes(replaced.stored[:_REVISION_BYTES], "big")
            changes.append(Change(revision, (Put(replaced.key, replaced.stored[_REVISION_BYTES:]),)))
        size += len(stored)
        if size >= BATCH_BYTES or len(names) >= BATCH_RECORDS:
            break
    return changes, names


def names(state: StateMachine) -> list[bytes]:
    """Return up to one batch of keys of the records that were saved to undo a full copy from the primary."""
    keys: list[bytes] = []
    for name, _ in state.stored_after(_PREFIX, successor(_PREFIX)):
        keys.append(name)
        if len(keys) >= BATCH_RECORDS:
            break
    return keys
