"""Retiring retained keyrings (`retained_keyrings.py`): the leader's job in every cluster that has any.

A sweep tries the current keyring on every record. It re-encrypts the records that this cluster may write, and counts
the others that need a retained key. The retained keyrings are deleted after a sweep that

- began at least `REQUESTS_GONE_MS` after the last one was retained, so that no request record and no write in flight
  uses their keys any more;
- found no record that needs them, and none that cannot be decrypted at all;
- saw only complete states: the undo data of a copy may need them.

The marker's revision is a precondition of the deletion. Progress is held in memory: a new leader starts over and skips
what is already done.
"""

from dataclasses import dataclass

import structlog

from holdfast.cluster.raft.consensus import Applied, Consensus
from holdfast.cluster.replication.extent import FIRST_KEYS
from holdfast.cluster.replication.records import BOOKMARK_KEY, REPLICATION_STATE_KEY, Bookmark, ReplicationState, decode
from holdfast.cluster.seal import reencryption, retained_keyrings
from holdfast.cluster.seal.key_policy import KeyPolicy
from holdfast.cluster.seal.reencryption import PAGE, PAGES_PER_STEP_MAX, REQUESTS_GONE_MS, TIMEOUT_S
from holdfast.cluster.seal.retained_keyrings import MARKER_KEY
from holdfast.cluster.seal.seal import SealManager
from holdfast.proto.errors import Corruption
from holdfast.storage import envelope
from holdfast.storage.batch import MAX_BATCH_BYTES, Batch, Precondition, Put, Record
from holdfast.storage.keys import CLEAR_NAMES_END, cluster_key

_UNSENT_PREFIX = cluster_key("unsent/0000.0000")[: -len("0000.0000")]
"""The key prefix of the unreplicated records that a former primary saved after a failover.

They are not re-encrypted, so they may need the keys of replaced keyrings.
"""

_REWRITTEN_BYTES_MAX = MAX_BATCH_BYTES // 2
_DELETED_AT_ONCE = 5000

_log = structlog.stdlib.get_logger(__name__)


@dataclass
class _Sweep:
    """The progress of a scan of all records, which checks whether any still needs a replaced keyring.

    marker: the revision of the record that changes whenever a replaced keyring is saved; 0 if there is none.
    final_from_ms: the cluster time from which a new scan may end by deleting the replaced keyrings.
    final: whether this scan may.
    cursor: the last key visited; None once the scan has ended.
    dependent: the number of records that need a replaced keyring and cannot be re-encrypted by this cluster.
    undecryptable: the number of records that no key decrypts.
    """

    marker: int
    final_from_ms: int
    final: bool = False
    cursor: bytes | None = CLEAR_NAMES_END
    dependent: int = 0
    undecryptable: int = 0


@dataclass(frozen=True)
class _Ownership:
    """The range of records that this cluster may re-encrypt. A secondary must not rewrite its primary's records.

    end: the first key that belongs to the primary; None on a primary.
    guard: a precondition that fails if the replication state, and with it this range, has changed.
    """

    end: bytes | None
    guard: Precondition

    def includes(self, key: bytes) -> bool:
        return self.end is None or key < self.end


class Retirement:
    """Deletes replaced keyrings once no record needs them. `step` is called while this node is the unsealed leader."""

    def __init__(self, consensus: Consensus, seal: SealManager) -> None:
        self._consensus = consensus
        self._seal = seal
        self._sweep: _Sweep | None = None
        self.undecryptable: int | None = None
        """How many records the latest sweep could not decrypt with any key; None before the first has ended."""

    def reset(self) -> None:
        """Forget all progress: this node no longer leads, or is sealed."""
        self._sweep = self.undecryptable = None

    async def step(self, policy: KeyPolicy) -> int | None:
        """Run one step, and return the number of records rewritten, or None if there is no work.

        Raises the errors of `propose`; the step can then be retried.
        """
        marker = await self._consensus.get(MARKER_KEY)
        ownership = await self._ownership()
        secondary = ownership.end is not None
        if marker is None and not secondary:
            self.reset()
            return None
        revision = 0 if marker is None else marker.revision
        if await self._discard_stale_pass(revision, secondary=secondary):
            return 0
        if not await self._is_complete():
            self._sweep = None
            return None
        now_ms = self._consensus.status().cluster_time_ms
        sweep = self._sweep
        # A secondary also sweeps once when nothing is retained, to report keys that an earlier release has lost.
        if sweep is None or sweep.marker != revision:
            sweep = self._sweep = _Sweep(revision, now_ms + REQUESTS_GONE_MS)
        elif sweep.cursor is None:
            if marker is None or now_ms < sweep.final_from_ms or await self._has_unsent_records():
                return None
            sweep = self._sweep = _Sweep(revision, now_ms + REQUESTS_GONE_MS, final=True)
        await self._seal.refresh()
        rewritten = await self._advance(sweep, ownership, policy)
        if sweep.cursor is None:
            await self._finish(sweep, ownership)
        return rewritten

    async def _ownership(self) -> _Ownership:
        record = await self._consensus.get(REPLICATION_STATE_KEY)
        following = None if record is None else decode(record.value, ReplicationState).following
        guard = Precondition(REPLICATION_STATE_KEY, 0 if record is None else record.revision)
        return _Ownership(None if following is None else FIRST_KEYS[following.mode], guard)

    async def _is_complete(self) -> bool:
        """Return whether no full copy from the primary is in progress."""
        bookmark = await self._consensus.get(BOOKMARK_KEY)
        return bookmark is None or decode(bookmark.value, Bookmark).whole

    async def _has_unsent_records(self) -> bool:
        return any(key.startswith(_UNSENT_PREFIX) for key, _ in await self._consensus.scan(_UNSENT_PREFIX, 1))

    async def _discard_stale_pass(self, marker: int, *, secondary: bool) -> bool:
        """Delete the progress of a re-encryption from before this cluster received another cluster's records.

        That re-encryption did not cover the new records, and finishing it would drop keys that they need. Return
        whether there was one.
        """
        key = self._seal.barrier.physical(reencryption.PATH)
        record = await self._consensus.get(key)
        if record is None or (not secondary and record.revision > marker):
            return False
        batch = Batch(deletes=(key,), preconditions=(Precondition(key, record.revision),))
        await self._consensus.propose(batch, timeout_s=TIMEOUT_S)
        return True

    async def _advance(self, sweep: _Sweep, ownership: _Ownership, policy: KeyPolicy) -> int:
        """Scan records until a page has some that need a replaced keyring, and re-encrypt those. Return how many."""
        for _ in range(PAGES_PER_STEP_MAX):
            assert sweep.cursor is not None
            page = await self._consensus.scan(sweep.cursor, PAGE)
            if not page:
                sweep.cursor = None
                break
            barrier = self._seal.barrier
            assert barrier.fence is not None, "the keyring of an unsealed node is stored"
            puts: list[Put] = []
            guards = [barrier.fence, ownership.guard]
            cursor, size = sweep.cursor, 0
            dependent = undecryptable = 0
            for key, record in page:
                try:
                    plaintext, retained = self._decrypt(key, record)
                except Corruption:
                    undecryptable += 1
                else:
                    outdated = policy.reencrypt and envelope.term_of(record.value) < barrier.keyring.active_term
                    if not ownership.includes(key):
                        dependent += retained
                    elif retained or (outdated and ownership.end is not None):  # a primary has `reencryption.py`
                        size += len(key) + len(record.value)
                        if puts and size > _REWRITTEN_BYTES_MAX:
                            break
                        puts.append(Put(key, barrier.encrypt(key, plaintext)))
                        guards.append(Precondition(key, record.revision))
                cursor = key
            if undecryptable and await barrier.refresh():
                return 0  # the keyring had changed: visit the page again
            if puts and not await self._commit(Batch(puts=tuple(puts), preconditions=tuple(guards))):
                return 0
            sweep.cursor = cursor
            sweep.dependent += dependent
            sweep.undecryptable += undecryptable
            if puts:
                return len(puts)
        return 0

    def _decrypt(self, key: bytes, record: Record) -> tuple[bytes, bool]:
        """Return a record's plaintext, and whether it needed a key from a replaced keyring. Raises Corruption."""
        barrier = self._seal.barrier
        try:
            return barrier.decrypt_current(key, record.value), False
        except Corruption:
            return barrier.decrypt(key, record.value), True

    async def _finish(self, sweep: _Sweep, ownership: _Ownership) -> None:
        self.undecryptable = sweep.undecryptable
        if sweep.undecryptable:
            # Not fatal: no request has read these records, and a secondary that exits would stop replicating.
            _log.error(
                "records_undecryptable",
                records=sweep.undecryptable,
                message="no key of this cluster decrypts some of its records, and a node exits when it reads one: see"
                ' "Keys" in docs/operations/replication.md',
            )
        elif sweep.final and not sweep.dependent and not await self._has_unsent_records():
            await self._delete_retained(Precondition(MARKER_KEY, sweep.marker), ownership.guard)

    async def _delete_retained(self, *guards: Precondition) -> None:
        """Delete the replaced keyrings that no record needs any more, and finally the marker record that announces
        them.
        """
        keys = [*(await retained_keyrings.load(self._consensus, retained_keyrings.RetainedKeyrings())).wrapped]
        count = len(keys)
        keys.append(MARKER_KEY)
        for start in range(0, len(keys), _DELETED_AT_ONCE):
            if not await self._commit(
                Batch(deletes=tuple(keys[start : start + _DELETED_AT_ONCE]), preconditions=guards)
            ):
                return
        _log.info("keyrings_retired", keyrings=count)

    async def _commit(self, batch: Batch) -> bool:
        return isinstance(await self._consensus.propose(batch, timeout_s=TIMEOUT_S), Applied)
