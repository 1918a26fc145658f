"""A cluster-wide count of encryptions under the active key term, so that it is rotated long before nonces may repeat.

The leader counts in memory, also what followers and workers report, and reserves in advance. A record holds the
total reserved under the term, and a leader reserves another block when half of its last block is used. Unused
reservations are lost when a leader steps down or is sealed, so the count can be too high but never too low. Each
leader's first reservation is larger by SLACK, to cover encryptions made before a first reservation was applied.

A restore rolls the count back, so the leader rotates afterwards: if neither the keyring nor the count has been written
since the restore, the key's usage is unknown (`usage.went_back`). The count cannot be derived from the log's length,
because an entry holds many values and the log is compacted.

A promoted cluster rotates immediately, because its former primary has its own count and may keep encrypting under the
same key. A secondary neither counts nor rotates, since it uses its primary's keyring. It re-encrypts only its own
records (`retirement.py`; see "Keys" in `replication/DESIGN.md`).
"""

import msgspec

from holdfast.cluster.raft.consensus import Applied, Consensus
from holdfast.cluster.replication.records import REPLICATION_STATE_KEY, ReplicationState, decode
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.cluster.seal.seal import SealManager
from holdfast.storage.barrier import Barrier
from holdfast.storage.decoding import decode_after_format, encode_after_format
from holdfast.storage.transaction import Transaction

PATH = "cluster/keys/usage"

BLOCK = 2**20
"""How many encryptions the leader adds to the key's stored usage count at a time, before it performs them."""

SLACK = 2**17
"""An upper bound on the encryptions that a new leader performs before it first updates the key's usage count.

It allows for 8,192 concurrent requests, each evaluated up to 16 times.
"""

TIMEOUT_S = 10.0


class Usage(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The stored usage count of a key term: an upper bound on its encryptions, which the leader raises in advance."""

    term: int
    reserved: int


async def reserved(transaction: Transaction, term: int) -> int:
    """Return the encryptions reserved under a term, an upper bound on the actual count. Raises Corruption."""
    stored = await transaction.get(PATH)
    if stored is None:
        return 0
    usage = decode_after_format(stored, Usage, "the count of encryptions")
    return usage.reserved if usage.term == term else 0


async def load_replication_state(consensus: Consensus) -> ReplicationState | None:
    """Return the cluster's replication state, or None if replication is not enabled."""
    stored = await consensus.get(REPLICATION_STATE_KEY)
    return None if stored is None else decode(stored.value, ReplicationState)


async def promoted(consensus: Consensus, replication_state: ReplicationState | None) -> bool:
    """Return whether this cluster was promoted since the last rotation.

    Its former primary has its own count, and may keep encrypting under the same key, unaware of the promotion.

    A cluster that is rebuilt from a promoted cluster's snapshot has that epoch, but its revisions start again. No
    rotation could pass the promotion's revision there, and the restore causes a rotation of its own.
    """
    keyring, stored = await consensus.get(KEYRING_KEY), await consensus.get(REPLICATION_STATE_KEY)
    if replication_state is None or keyring is None or stored is None:
        return False
    return keyring.revision <= replication_state.epoch.after < stored.revision


async def count_was_rolled_back(consensus: Consensus, barrier: Barrier) -> bool:
    """Return whether a restore rolled back or removed the key's encryption count, so that its real usage is unknown.

    A restore gives every record the restore's revision, so this holds while neither the count nor the keyring has been
    written since.
    """
    restored = consensus.status().restored_index
    if not restored:
        return False
    count = await consensus.get(barrier.physical(PATH))
    keyring = await consensus.get(KEYRING_KEY)
    return keyring is not None and keyring.revision == restored and (count is None or count.revision == restored)


class EncryptionCount:
    """Counts encryptions under the active key, by adding blocks to the stored count before the leader uses them.

    `block` and `slack` override BLOCK and SLACK.
    """

    def __init__(self, consensus: Consensus, seal: SealManager, *, block: int = BLOCK, slack: int = SLACK) -> None:
        self._consensus = consensus
        self._seal = seal
        self._block = block
        self._slack = slack
        self._granted_for: tuple[int, int, Barrier] | None = None  # the Raft term, the key term and the barrier
        self._granted = 0  # this node's encryption count up to which it has reserved

    async def step(self) -> int:
        """Reserve more encryptions if needed, and return the total reserved under the active term.

        Called periodically on the leader. Raises the errors of `propose`; the step can then be retried.
        """
        barrier = self._seal.barrier
        key_term, used = barrier.keyring.active_term, barrier.encryptions
        # A node that was sealed and unsealed counts from 0 again, even if it stayed the leader.
        grant_key = (self._consensus.leader_term(), key_term, barrier)
        first = grant_key != self._granted_for
        transaction = Transaction(self._consensus, barrier)
        total = await reserved(transaction, key_term)
        if not first and used + self._block // 2 <= self._granted:
            return total
        more = self._block + (self._slack if first else 0)
        transaction.put(PATH, encode_after_format(Usage(key_term, total + more)))
        outcome = await self._consensus.propose(transaction.batch(), timeout_s=TIMEOUT_S)
        if not isinstance(outcome, Applied):
            return total
        self._granted_for = grant_key
        self._granted = used + self._block if first else self._granted + self._block
        return total + more
