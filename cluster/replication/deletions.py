"""The deletion journal: which records were deleted at which revision, until every cluster that can be promoted has
applied the deletion. A deleted record leaves no other trace, so without the journal a superseded cluster could not tell
which deletions and revocations the promoted cluster lacks.

A journal record is written in the batch that deletes. It is one of the cluster's own records and is not replicated.

    key   = "deleted/own" or "deleted/received", then one segment: log index (8 bytes) and a hash of the value (8 bytes)
    value = msgpack of a list of Deletion

"created/own" lists in the same form the shared records that did not exist before a revision. A
promoted cluster that lacks such a record cannot have deleted it, unless a deletion precedes the entry. An entry
may be missing, but is never wrong.
"""

import asyncio
import hashlib
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import islice, takewhile

import msgspec
import structlog

from holdfast.cluster.raft.entries import encode_batch
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication.backlog import FIRST_KEY
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.storage.batch import MAX_BATCH_BYTES, Batch, Put
from holdfast.storage.decoding import decode_vital
from holdfast.storage.keys import KeyClass, cluster_key, frame, successor

RECORDS_MAX = 200_000
"""The most records in each deletion journal: that of local deletions, and that of deletions from the primary.

The limit is reached only while a secondary stays unreachable.
"""

PRUNE_EVERY_S = 10.0
COUNT_EVERY_STEPS = 60
COMMIT_S = 10.0

_OWN, _RECEIVED = cluster_key("deleted/own"), cluster_key("deleted/received")
_CREATED = cluster_key("created/own")
_SHARED = KeyClass.SHARED.value
_PAGE = 1000
_REWRITTEN_BYTES = 256 * 1024
_KEYS_PER_RECORD = 128
"""The most deleted keys in one journal record. Keys have at most 4,000 bytes, so a record always fits in a batch."""

_REVISION_BYTES = 8
_PUT_OVERHEAD_BYTES = 16

_log = structlog.stdlib.get_logger(__name__)


class Deletion(msgspec.Struct, frozen=True, array_like=True):
    """One deleted record. revision: of the deletion; 0 in storage stands for the revision of the journal record."""

    key: bytes
    revision: int = 0


def deletions_after(state: StateMachine, revision: int) -> Iterator[Deletion]:
    """The journaled deletions after a revision, of records that have not been written again. Raises Corruption."""
    for prefix in (_OWN, _RECEIVED):
        for _, stored in _records(state, prefix):
            for deletion in _decode(stored):
                if deletion.revision > revision and state.stored(deletion.key) is None:
                    yield deletion


def created_after(state: StateMachine, revision: int) -> set[bytes]:
    """The keys of the records that were created after a revision, and did not exist at it. Raises Corruption."""
    created: dict[bytes, int] = {}
    for one in _entries_after(state, _CREATED, revision):
        created[one.key] = min(one.revision, created.get(one.key, one.revision))
    for deletion in _entries_after(state, _OWN, revision):
        if deletion.revision < created.get(deletion.key, 0):  # it was only created again
            del created[deletion.key]
    return set(created)


def _entries_after(state: StateMachine, prefix: bytes, revision: int) -> Iterator[Deletion]:
    return (one for _, stored in _records(state, prefix) for one in _decode(stored) if one.revision > revision)


async def drop_overwritten(state: StateMachine, commit: Callable[[Batch], Awaitable[object]]) -> None:
    """Remove from the deletion journal the records that were written again since their deletion.

    Call this before a full copy from a primary. The copy may remove such a record, for example because a paths filter
    excludes it. The outdated journal entry would then make it appear that the record had been deleted on purpose.
    """
    for prefix in (_OWN, _RECEIVED):
        cursor = prefix
        while page := list(islice(state.stored_after(cursor, successor(prefix)), _PAGE)):
            puts, deletes = list[Put](), list[bytes]()
            size = 0
            for cursor, stored in page:
                deletions = _decode(stored)
                valid = [deletion for deletion in deletions if state.stored(deletion.key) is None]
                if not valid:
                    deletes.append(cursor)
                elif len(valid) < len(deletions):
                    puts.append(Put(cursor, msgspec.msgpack.encode(valid)))
                    size += len(puts[-1].value)
                    if size > _REWRITTEN_BYTES:
                        break
            if puts or deletes:
                await commit(Batch(puts=tuple(puts), deletes=tuple(deletes)))
            await asyncio.sleep(0)


class DeletionJournal:
    """Logs deleted keys on the leader, and prunes them once all secondaries have applied the deletions.

    After a failover, the journal shows which deletions the promoted cluster lacks.
    """

    def __init__(self, raft: RaftNode, state_tracker: ReplicationStateTracker) -> None:
        self._raft = raft
        self._state_tracker = state_tracker
        self._deferred: deque[Put] = deque()
        self._steps = 0

    def add_to(self, batch: Batch) -> Batch:
        """Add the journal records for a batch's deletions. If the batch has no space left, `step` writes them."""
        replication_state = self._state_tracker.current
        if replication_state is None:
            return batch
        puts: list[Put] = []
        if batch.deletes and replication_state.secondaries:
            puts += self._encode(_OWN, [Deletion(key) for key in batch.deletes if key >= FIRST_KEY])
        if replication_state.secondaries and (created := self._find_created(batch)):
            puts += self._encode(_CREATED, created)
        if (
            batch.replicated is not None
            and replication_state.following is not None
            and (replication_state.following.siblings or replication_state.secondaries)
        ):
            # A deletion with revision 0 belongs to a copy or a rollback, not to a request.
            changes = (change for change in batch.replicated.changes if change.revision)
            received = [Deletion(key, change.revision) for change in changes for key in change.deletes]
            puts += self._encode(_RECEIVED, received)
        if not puts:
            return batch
        added = sum(len(put.key) + len(put.value) + _PUT_OVERHEAD_BYTES for put in puts)
        if len(encode_batch(batch)) + added > MAX_BATCH_BYTES:
            self._deferred.extend(puts)
            return batch
        return msgspec.structs.replace(batch, puts=(*batch.puts, *puts))

    async def step(self, *, own_replicated: int, received_replicated: int) -> float:
        """Write deferred records and prune the journal. Returns the time until the next step.

        own_replicated: the revision that all of this cluster's secondaries have reached.
        received_replicated: the revision that all secondaries of this cluster's primary have reached."""
        if not self._raft.leader_term():
            self._deferred.clear()
            return PRUNE_EVERY_S
        while self._deferred:
            await self._raft.propose(Batch(puts=(self._deferred[0],)), timeout_s=COMMIT_S)
            self._deferred.popleft()
        self._steps += 1
        for prefix, replicated in (
            (_OWN, own_replicated),
            (_CREATED, own_replicated),
            (_RECEIVED, received_replicated),
        ):
            await self._prune(prefix, replicated)
            if self._steps % COUNT_EVERY_STEPS == 1:
                await self._enforce_limit(prefix)
        return PRUNE_EVERY_S

    def _find_created(self, batch: Batch) -> list[Deletion]:
        """Return the shared records that a batch creates, unless it updates one that it has read, as most writes do."""
        written = {put.key for put in batch.puts if put.key[:1] == _SHARED}
        if not written or [one for one in batch.preconditions if one.revision and one.key in written]:
            return []
        state = self._raft.state
        # An earlier batch may be about to create the record, so the entry has the next revision instead of its own.
        return [Deletion(key, state.last_revision + 1) for key in sorted(written) if state.stored(key) is None]

    def _encode(self, prefix: bytes, deletions: Sequence[Deletion]) -> Iterator[Put]:
        index = self._raft.state.applied.index.to_bytes(8, "big")
        for start in range(0, len(deletions), _KEYS_PER_RECORD):
            value = msgspec.msgpack.encode(deletions[start : start + _KEYS_PER_RECORD])
            yield Put(prefix + frame(index + hashlib.blake2b(value, digest_size=8).digest()), value)

    async def _prune(self, prefix: bytes, replicated: int) -> None:
        def obsolete(record: tuple[bytes, bytes]) -> bool:
            return all(deletion.revision <= replicated for deletion in _decode(record[1]))

        await self._delete(key for key, _ in takewhile(obsolete, _records(self._raft.state, prefix)))

    async def _enforce_limit(self, prefix: bytes) -> None:
        count = 0
        for count, _ in enumerate(_records(self._raft.state, prefix), 1):
            if count % _PAGE == 0:
                await asyncio.sleep(0)
        if count > RECORDS_MAX:
            if prefix != _CREATED:  # without its entry, a record is listed as a conflict
                _log.warning(
                    "replication_deletion_journal_truncated",
                    records=count - RECORDS_MAX,
                    message="a secondary is far behind; if it is promoted, the oldest deletions cannot be listed as"
                    " unsent: reconnect it or revoke it",
                )
            await self._delete(key for key, _ in islice(_records(self._raft.state, prefix), count - RECORDS_MAX))

    async def _delete(self, keys: Iterator[bytes]) -> None:
        while page := tuple(islice(keys, _PAGE)):
            await self._raft.propose(Batch(deletes=page), timeout_s=COMMIT_S)


def _records(state: StateMachine, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    return state.stored_between(prefix, successor(prefix))


def _decode(stored: bytes) -> list[Deletion]:
    revision = int.from_bytes(stored[:_REVISION_BYTES], "big")
    deletions = decode_vital(stored[_REVISION_BYTES:], list[Deletion], "a record of the deletion journal")
    return [Deletion(deletion.key, deletion.revision or revision) for deletion in deletions]
