"""Background re-encryption of all records under the active key term, and removal of unused terms.

The leader scans the records in physical key order, one page at a time. One batch rewrites a page's old records and
stores the cursor, with each record's revision as a precondition, so a concurrent write wins and the page is scanned
again. A new leader resumes from the stored cursor.

Concurrent writes use the active term (see `rotation`), also behind the cursor. So once a pass for term T finishes, no
record uses a term below T. Request records are not scanned: they expire by cluster time, and terms are dropped only
after all request records that existed at the start of the pass have expired.

Engines are not involved, because the plaintext does not change. A record's revision does change, so a request that read
the record earlier is evaluated again.

A record that fills a whole batch is rewritten alone. One that fails authentication is fatal on this node, and the next
leader continues with its own copy. If the keyring is full, a rotation waits until old terms are dropped; if
re-encryption is disabled, the log says so.
"""

import msgspec

from holdfast.cluster.raft.consensus import Applied, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import rotation
from holdfast.cluster.seal.key_policy import KeyPolicy
from holdfast.cluster.seal.seal import SealManager
from holdfast.storage import envelope
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import MAX_BATCH_BYTES, Batch, Precondition, Put, Record
from holdfast.storage.decoding import decode_after_format, encode_after_format
from holdfast.storage.keys import CLEAR_SEGMENT_BYTES_MAX, KeyClass
from holdfast.storage.transaction import Transaction

PATH = "cluster/keys/reencryption"

PAGE = 64
"""The number of records that re-encryption scans at a time."""

PAGES_PER_STEP_MAX = 16
"""The most pages that one re-encryption step skips because none of their records uses an old key."""

REQUESTS_GONE_MS = 180_000
"""How long re-encryption waits before it drops old keys, in milliseconds, so that stored responses expire first.

Responses are stored for 120 s to deduplicate retries, and are not re-encrypted. One minute is added as a margin.
"""

TIMEOUT_S = 10.0

_REWRITTEN_BYTES_MAX = MAX_BATCH_BYTES // 2


class ReencryptionPass(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The progress of a re-encryption pass.

    target: the key term that records are re-encrypted under.
    cursor: the last physical key scanned.
    scanned, rewritten: record counts.
    finished_ms: 0 while the pass is running.
    requests_gone_ms: the cluster time at which the request records from before the pass have expired.
    """

    target: int
    cursor: bytes = b""
    scanned: int = 0
    rewritten: int = 0
    started_ms: int = 0
    finished_ms: int = 0
    requests_gone_ms: int = 0


async def load(transaction: Transaction) -> ReencryptionPass | None:
    """Return the progress of the latest re-encryption pass, if any. Raises Corruption."""
    stored = await transaction.get(PATH)
    if stored is None:
        return None
    return decode_after_format(stored, ReencryptionPass, "the progress of the re-encryption")


class Reencryption:
    """Runs re-encryption on the leader."""

    def __init__(
        self,
        consensus: Consensus,
        seal: SealManager,
        *,
        runtime: Runtime,
        page: int = PAGE,
    ) -> None:
        self._consensus = consensus
        self._seal = seal
        self._runtime = runtime
        self._page = page

    async def step(self, policy: KeyPolicy) -> int | None:
        """Run one step, and return the number of records rewritten, or None if there is no work.

        Raises the errors of `propose`; the step can then be retried.
        """
        barrier = self._seal.barrier
        transaction = Transaction(self._consensus, barrier)
        at = await load(transaction)
        active = barrier.keyring.active_term
        if not policy.reencrypt and (at is None or not at.finished_ms):
            return None
        if at is None or at.target < active:
            if not policy.reencrypt or len(barrier.keyring.terms) == 1:
                return None
            began = ReencryptionPass(
                target=active,
                started_ms=self._runtime.now_ms(),
                requests_gone_ms=self._consensus.status().cluster_time_ms + REQUESTS_GONE_MS,
            )
            await self._commit(transaction, began, [])
            return 0
        if not at.finished_ms:
            return await self._advance(transaction, at)
        await self._drop_terms(at, policy)
        return None

    async def _advance(self, transaction: Transaction, at: ReencryptionPass) -> int:
        """Scan pages of records until one has records under an old key term, and re-encrypt those."""
        barrier = self._seal.barrier
        own = barrier.physical(PATH)
        for _ in range(PAGES_PER_STEP_MAX):
            page = await self._consensus.scan(at.cursor, self._page)
            if not page:
                at = msgspec.structs.replace(at, finished_ms=max(self._runtime.now_ms(), 1))
                break
            old: list[tuple[bytes, Record]] = []
            size = 0
            for key, record in page:
                if key != own and _uses_older_term(at.target, key, record):
                    size += len(key) + len(record.value)
                    if old and size > _REWRITTEN_BYTES_MAX:
                        break
                    old.append((key, record))
                at = msgspec.structs.replace(at, cursor=key, scanned=at.scanned + 1)
            if old:
                return await self._rewrite(transaction, at, old)
        await self._commit(transaction, at, [])
        return 0

    async def _rewrite(self, transaction: Transaction, at: ReencryptionPass, old: list[tuple[bytes, Record]]) -> int:
        if len(old) == 1 and len(old[0][1].value) > _REWRITTEN_BYTES_MAX:
            # The record may fill a whole batch, so it is written alone; the next step then skips it.
            done = await self._commit(None, at, old)
        else:
            done = await self._commit(transaction, msgspec.structs.replace(at, rewritten=at.rewritten + len(old)), old)
        return len(old) if done else 0

    async def _commit(
        self, transaction: Transaction | None, at: ReencryptionPass, old: list[tuple[bytes, Record]]
    ) -> bool:
        """Rewrite records and, given a transaction, store the cursor. Return False on a concurrent write."""
        barrier = self._seal.barrier
        if transaction is None:
            assert barrier.fence is not None, "the keyring of an open node is stored"
            first = Batch(preconditions=(barrier.fence,))
        else:
            transaction.put(PATH, encode_after_format(at))
            first = transaction.batch()
        batch = Batch(
            puts=first.puts + tuple(Put(key, _reencrypt(barrier, key, record)) for key, record in old),
            preconditions=first.preconditions + tuple(Precondition(key, record.revision) for key, record in old),
        )
        return isinstance(await self._consensus.propose(batch, timeout_s=TIMEOUT_S), Applied)

    async def _drop_terms(self, at: ReencryptionPass, policy: KeyPolicy) -> None:
        """Drop the terms that no record uses and that the policy does not retain."""
        if self._consensus.status().cluster_time_ms < at.requests_gone_ms:
            return
        barrier = self._seal.barrier
        unused = [term for term in barrier.keyring.terms[: -policy.keep_terms] if term < at.target]
        if not unused:
            return
        key = barrier.physical(PATH)
        record = await self._consensus.get(key)
        transaction = Transaction(self._consensus, barrier)
        if record is None or await load(transaction) != at:
            return
        guard = Precondition(key, record.revision)
        await rotation.drop_terms(
            self._consensus, self._seal, unused, random_bytes=self._runtime.random_bytes, guard=guard
        )


def _uses_older_term(target: int, key: bytes, record: Record) -> bool:
    if key[:1] == KeyClass.CLUSTER.value and int.from_bytes(key[1:3], "big") <= CLEAR_SEGMENT_BYTES_MAX:
        return False  # records that a sealed node reads are not encrypted by the barrier
    return envelope.term_of(record.value) < target


def _reencrypt(barrier: Barrier, key: bytes, record: Record) -> bytes:
    return barrier.encrypt(key, barrier.decrypt(key, record.value))
