"""Gives a secondary's unreplicated records revisions that do not depend on its primary.

A record that came from a snapshot restore stores no revision, and reports the revision of the last restore instead
(`StateMachine.restored_at`). A secondary replaces `restored_at` with its primary's value. Its own restored records
would then report an earlier revision, or 0, which means "absent" in a precondition. They are therefore rewritten, which
gives each a stored revision, before a full copy from the primary.

The rewrite uses bounded batches. A demotion itself thus writes a constant amount, whatever the cluster retains.
"""

import asyncio
from collections.abc import AsyncIterator

from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication.extent import FIRST_KEYS
from holdfast.cluster.replication.records import BOOKMARK_KEY, Mode
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.storage.batch import Batch, Precondition, Put

BATCH_BYTES = 512 * 1024
"""The size limit of a batch that rewrites several of a secondary's unreplicated records, in bytes."""

_SCANNED_PER_TURN = 500
_RECORD_OVERHEAD_BYTES = 32
_NO_REVISION = bytes(8)
_WRITTEN_BY_THE_COPY = (BOOKMARK_KEY, KEYRING_KEY)


async def rewriting_batches(state: StateMachine, mode: Mode) -> AsyncIterator[Batch]:
    """Yield batches that rewrite a secondary's unreplicated records that a restore left without a revision.

    The caller must commit each batch before it asks for the next. A batch conflicts if one of its records has changed
    meanwhile.
    """
    if not state.restored_at:
        return
    after: bytes | None = b""
    while after is not None:
        batch, after = _next_batch(state, after, FIRST_KEYS[mode])
        if batch.puts:
            yield batch
        await asyncio.sleep(0)  # yield to the event loop


def _next_batch(state: StateMachine, after: bytes, end: bytes) -> tuple[Batch, bytes | None]:
    """Return the batch for the records that follow `after`, and the last key scanned; None at the end."""
    puts: list[Put] = []
    size = 0
    last: bytes | None = after
    for scanned, (key, stored) in enumerate(state.stored_after(after, end)):
        if scanned == _SCANNED_PER_TURN:
            break
        if stored.startswith(_NO_REVISION) and key not in _WRITTEN_BY_THE_COPY:
            size += 2 * len(key) + len(stored) + _RECORD_OVERHEAD_BYTES
            if puts and size > BATCH_BYTES:
                break
            puts.append(Put(key, stored.removeprefix(_NO_REVISION)))
        last = key
    else:
        last = None
    unchanged = tuple(Precondition(put.key, state.restored_at) for put in puts)
    return Batch(puts=tuple(puts), preconditions=unchanged), last
