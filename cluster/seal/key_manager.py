"""The leader's background key maintenance: usage counting, automatic rotation, re-encryption and retirement."""

import math
from collections.abc import Callable

import msgspec

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import key_policy, reencryption, rotation
from holdfast.cluster.seal.key_policy import KeyPolicy
from holdfast.cluster.seal.records import PUBLIC_KEY
from holdfast.cluster.seal.reencryption import Reencryption, ReencryptionPass
from holdfast.cluster.seal.retirement import Retirement
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.usage import BLOCK, EncryptionCount, count_was_rolled_back, load_replication_state, promoted
from holdfast.common.clock import is_ahead
from holdfast.proto.errors import Corruption, Unavailable
from holdfast.storage.batch import Batch, Put
from holdfast.storage.key_wrapping import public_key
from holdfast.storage.keyring import TERMS_MAX
from holdfast.storage.transaction import Transaction

IDLE_S = 2.0
"""The pause between key maintenance steps when there is no work, in seconds."""

BUSY_S = 0.01
"""The minimum pause between re-encryption steps, so that re-encryption cannot monopolize a node."""


class KeyStatistics(msgspec.Struct, frozen=True, kw_only=True):
    """The data encryption key's status at the latest maintenance step.

    `encryptions` is an upper bound on the number of values that all nodes have encrypted under the active key term.
    """

    term: int
    terms: int
    encryptions: int
    reencryption: ReencryptionPass | None


class KeyManager:
    """Maintains the keys while this node is the leader and unsealed.

    on_rotation: called after an automatic rotation with the new term and the reason ("age", "count", "restore" or
        "promotion").
    """

    def __init__(
        self,
        consensus: Consensus,
        seal: SealManager,
        *,
        runtime: Runtime,
        on_rotation: Callable[[int, str], None] = lambda _term, _why: None,
        block: int = BLOCK,
    ) -> None:
        self._consensus = consensus
        self._seal = seal
        self._runtime = runtime
        self._on_rotation = on_rotation
        self._block = block
        self._count = EncryptionCount(consensus, seal, block=block)
        self._reencryption = Reencryption(consensus, seal, runtime=runtime)
        self.retirement = Retirement(consensus, seal)
        self.seen: KeyStatistics | None = None
        """The latest key statistics, for metrics; None while this node is not maintaining the keys."""

    async def step(self) -> float:
        """Run one LeaderLoop step, and return the seconds until the next."""
        if self._seal.sealed or not self._consensus.leader_term():
            self.seen = None
            self.retirement.reset()
            return IdlePause(IDLE_S)
        replication_state = await load_replication_state(self._consensus)
        if replication_state is not None:
            await self._store_public_key()
        if replication_state is not None and replication_state.following is not None:
            self.seen = None  # the primary rotates the keys of all clusters
            policy = await self._secondary_policy()
            return _pause_s(await self.retirement.step(policy), policy)
        policy = await self._primary_policy()
        revocation_due = await rotation.revocation_is_due(self._consensus)
        if revocation_due or await count_was_rolled_back(self._consensus, self._seal.barrier):
            why, reserved = "restore", 0
        elif await promoted(self._consensus, replication_state):
            why, reserved = "promotion", 0
        else:
            reserved = await self._count.step()
            why = self._due(policy, reserved)
        # A full keyring accepts no new term, so re-encryption must first free old terms.
        if why and rotation.key_term(self._seal).terms < TERMS_MAX:
            return await self._rotate(why)
        # First, because it discards the progress of a re-encryption from before the cluster was a secondary.
        rewritten = await self.retirement.step(policy)
        if rewritten is None:
            rewritten = await self._reencryption.step(policy)
        await self._poll(reserved)
        if why and rewritten is None:
            return await self._rotate(why)
        if rewritten is None and replication_state is None:  # otherwise it may wait for other clusters
            return IdlePause(IDLE_S, self._until_too_old_s(policy))
        return _pause_s(rewritten, policy)

    def count_encryptions(self) -> int:
        """Return this node's encryptions. `step` depends on them, and not every encryption is followed by a write."""
        return 0 if self._seal.sealed else self._seal.barrier.encryptions

    def _until_too_old_s(self, policy: KeyPolicy) -> float:
        installed_ms = rotation.key_term(self._seal).installed_ms
        if not (installed_ms and policy.effective_interval_s):
            return math.inf
        return (installed_ms - self._runtime.now_ms()) / 1000 + policy.effective_interval_s

    async def _store_public_key(self) -> None:
        """Store the public key that is derived from the root key, so that it is available while nodes are sealed.

        A sealed secondary reports that key to its primary, and uses it to check that it could decrypt a received
        keyring.
        """
        if await self._consensus.get(PUBLIC_KEY) is None:
            fence = self._seal.barrier.fence
            assert fence is not None, "the keyring of an unsealed node is stored"
            batch = Batch(puts=(Put(PUBLIC_KEY, self._seal.with_root_key(public_key)),), preconditions=(fence,))
            await self._consensus.propose(batch, timeout_s=rotation.TIMEOUT_S)

    async def _primary_policy(self) -> KeyPolicy:
        transaction = Transaction(self._consensus, self._seal.barrier)
        await key_policy.migrate(transaction)
        if transaction.writes:
            await self._consensus.propose(transaction.batch(), timeout_s=rotation.TIMEOUT_S)
        return await key_policy.load(transaction)

    async def _secondary_policy(self) -> KeyPolicy:
        """Return a secondary's key rotation policy, or the default if an earlier release lost the key that decrypts it.

        The background scan of all records (`retirement.py`) then reports the undecryptable record. The default also
        applies during a full copy, when the policy cannot be read and that scan must be reset.
        """
        try:
            return await key_policy.load(Transaction(self._consensus, self._seal.barrier))
        except Corruption, Unavailable:
            return KeyPolicy()

    async def _rotate(self, why: str) -> float:
        rotate = rotation.revoke_exposed_terms if await rotation.revocation_is_due(self._consensus) else rotation.rotate
        await rotate(
            self._consensus, self._seal, random_bytes=self._runtime.random_bytes, now_ms=self._runtime.now_ms()
        )
        self._on_rotation(self._seal.barrier.keyring.active_term, why)
        return BUSY_S

    async def _poll(self, reserved: int) -> None:
        term = rotation.key_term(self._seal)
        progress = await reencryption.load(Transaction(self._consensus, self._seal.barrier))
        self.seen = KeyStatistics(term=term.term, terms=term.terms, encryptions=reserved, reencryption=progress)

    def _due(self, policy: KeyPolicy, reserved: int) -> str:
        """Return the reason why the data encryption key is due for rotation, or an empty string.

        reserved: an upper bound on the number of encryptions under the active key term.
        """
        term = rotation.key_term(self._seal)
        if reserved + self._block > policy.effective_max_encryptions:
            return "count"
        age_ms, interval_s = self._runtime.now_ms() - term.installed_ms, policy.effective_interval_s
        has_unknown_age = is_ahead(term.installed_ms / 1000, self._runtime.wall_clock())
        return "age" if interval_s and term.installed_ms and (has_unknown_age or age_ms > interval_s * 1000) else ""


def _pause_s(rewritten: int | None, policy: KeyPolicy) -> float:
    return IDLE_S if rewritten is None else max(BUSY_S, rewritten / policy.rate)
