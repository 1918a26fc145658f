"""The message in which a follower or a worker sends an evaluated batch to the leader, and the leader's checks."""

from collections.abc import Callable

import msgspec

from holdfast.cluster.raft.consensus import Conflicted, Outcome
from holdfast.core.pipeline.committer import Proposal
from holdfast.core.pipeline.intake import Intake
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.core.pipeline.role import has_shared_key
from holdfast.proto.errors import Corruption, Fatal, HoldfastError, OutcomeUnknown
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Batch
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.envelope import OVERHEAD_BYTES, term_of
from holdfast.storage.redacted import Redacted

REJECTED = Conflicted(b"")
"""The outcome of a batch that the leader did not propose."""

UNLOCKED_BATCHES_MAX = 4096
"""The limit on concurrent batches without an object, such as logins. It is separate, so they cannot block writes."""


class Submission(Redacted, frozen=True, array_like=True):
    """A batch with all its preconditions. `lock_key`, `needs_entry` and `may_wait` are those of `Proposal`."""

    batch: Batch
    lock_key: str
    needs_entry: bool
    encryptions: int
    """The sender's encryptions that no leader has counted yet, including the proof's."""
    timeout_s: float
    expires_s: float
    """The time on the leader's clock after which the evaluation is too old, in case the message is delayed."""
    needs_primary: bool = True
    """On a performance secondary, the write must be confirmed by the primary, whatever its batch changes."""
    may_wait: bool = False


_decode = msgspec.msgpack.Decoder(Submission).decode


def sign(submission: Submission, barrier: Barrier, sender: str) -> bytes:
    """Encode a submission behind the proof that its sender has the active data key. Raises Sealed."""
    body = msgspec.msgpack.encode(submission)
    return barrier.encrypt(_signed_data(sender, body), b"") + body


def verify(payload: bytes, barrier: Barrier, sender: str) -> Submission | None:
    """Decode a submission. Return None unless this sender signed it with the active data key."""
    proof = payload[:OVERHEAD_BYTES]
    body = payload[OVERHEAD_BYTES:]
    try:
        barrier.decrypt_current(_signed_data(sender, body), proof)
        return _decode(body) if term_of(proof) == barrier.keyring.active_term else None
    except (Corruption, *MALFORMED):  # the sender's input, not damaged storage
        return None


def _signed_data(sender: str, body: bytes) -> bytes:
    return b"".join((b"submission:", sender.encode(), b"\0", body))  # no physical key has this prefix


class BatchReceiver:
    """Orders the batches of followers and workers on the leader. locks: the object locks of its own writes."""

    def __init__(self, intake: Intake, locks: KeyedLocks, check_disk_space: Callable[[], None]) -> None:
        self._intake = intake
        self._consensus = intake.consensus
        self._committer = intake.committer
        self._runtime = intake.runtime
        self._locks = locks
        self._slots = KeyedLocks(waiters_max=0, total_max=UNLOCKED_BATCHES_MAX, limit_name="remote_writes")
        self.limit = self._slots.limit
        self._check_disk_space = check_disk_space

    async def receive(self, sender: str, payload: bytes) -> Outcome:
        """Propose a batch under its object's lock. Raises only OutcomeUnknown and Fatal.

        A batch is rejected instead of waiting, and for any other obstacle. Its sender then forwards the request, which
        queues here like any other or gets the reason. A paused sender can therefore never hold a lock.
        """
        try:
            return await self._order(sender, payload)
        except OutcomeUnknown, Fatal:
            raise
        except HoldfastError:
            return REJECTED

    async def _order(self, sender: str, payload: bytes) -> Outcome:
        barrier = self._intake.gate()
        queues = self._committer.queues
        if not self._consensus.leader_term() or (submission := verify(payload, barrier, sender)) is None:
            return REJECTED
        batch = submission.batch
        lock_key = submission.lock_key
        role = self._intake.role()
        if role.check_serving is not None:
            role.check_serving()
        if role.is_secondary and (submission.needs_primary or has_shared_key(batch.written)):
            return REJECTED
        if barrier.fence is not None and barrier.fence not in batch.preconditions:
            return REJECTED
        timeout_s = submission.timeout_s - self._intake.waited_s()
        if timeout_s <= 0 or submission.expires_s <= self._runtime.wall_clock():
            return REJECTED
        if lock_key in self._locks or queues.contended_key(None, batch) is not None:
            return REJECTED
        if queues.has_reservations and queues.reservations_against(None, batch.written):
            return REJECTED
        self._check_disk_space()
        proposal = Proposal(batch, needs_entry=submission.needs_entry, may_wait=submission.may_wait)
        async with self._locks.hold(lock_key) if lock_key else self._slots.hold(str(id(batch))):
            outcome = await self._committer.order(proposal, timeout_s)
        if not isinstance(outcome, Conflicted):  # otherwise the sender reports them again
            barrier.count_encryptions(submission.encryptions)
        return outcome
