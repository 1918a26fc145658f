"""Optimistic concurrency control: re-evaluates a read until it saw a consistent snapshot, and a write until it commits
without a conflict.

The step to evaluate is passed in, so this module does not depend on tokens, mounts or engines.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import msgspec

from holdfast.cluster.raft.consensus import Applied, Conflicted, Consensus, Duplicate, Outcome
from holdfast.cluster.runtime import Runtime
from holdfast.core.fairness.backlog import LoginBacklog
from holdfast.core.follow_up import FollowUp, FollowUpFailed
from holdfast.core.pipeline.call import Call, CallKind, Evaluated, HandOver, Limits
from holdfast.core.pipeline.contention import RecordQueues
from holdfast.core.pipeline.idempotency import Recorder, fingerprint
from holdfast.core.pipeline.sequential_writers import SequentialWriters
from holdfast.proto.errors import (
    AlreadyExists,
    Conflict,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Batch, TokenRevocation
from holdfast.storage.cache import RecordCache
from holdfast.storage.inconsistency import (
    TornRead,
    checked,
)
from holdfast.storage.transaction import Transaction

type Step[T] = Callable[[Call, Transaction], Awaitable[T]]
"""One step of a request, evaluated in a transaction. It may be re-evaluated in a new transaction."""


class Reevaluate(Exception):
    """Raised by a write's evaluation after something that it depends on has changed, so that it is evaluated again."""


class _Contended(NamedTuple):
    """The result of an attempt that must queue for the record under `key` and then run again."""

    key: bytes
    folders: tuple[bytes, ...] = ()
    """If `key` is a folder whose listing has changed: all folders that the attempt listed."""


class Proposal(NamedTuple):
    """A batch, and what the leader needs to order it."""

    batch: Batch
    stable_at: int | None = None
    """See `Consensus.propose`."""
    lock_key: str = ""
    """The name of the written object's lock; empty if the write takes none."""
    needs_entry: bool = True
    """False if the preconditions only have to be confirmed."""
    decided_s: float = 0.0
    """See `Evaluated`."""
    passes_fence: bool = False
    """A fenced primary may confirm the preconditions."""
    may_wait: bool = False
    """See `Consensus.propose`."""


@dataclass(eq=False, repr=False)
class Committer:
    """Evaluates steps in transactions and commits their writes on the leader. `RemoteCommitter` does so elsewhere."""

    consensus: Consensus
    gate: Callable[[], Barrier]
    """Returns the open barrier; raises Uninitialized or Sealed."""
    cache: RecordCache
    runtime: Runtime
    limits: Limits
    queues: RecordQueues
    check_fence: Callable[[], None]
    """Raises Unavailable while `stop-writes-after` forbids this cluster to write."""
    logins: LoginBacklog = field(default_factory=LoginBacklog, kw_only=True)
    writers: SequentialWriters = field(default_factory=SequentialWriters, init=False)

    def transaction(self) -> Transaction:
        """Begin a transaction on the local state. Raises Sealed."""
        return Transaction(self.consensus, self.gate(), self.cache)

    def checked[T](self, txn: Transaction, work: Awaitable[T]) -> Awaitable[T]:
        """Await work that reads through `txn`. Raises TornRead, and Inconsistent after reporting the record."""
        return checked(txn, work, self.runtime.on_inconsistent)

    async def read_parsed[T](self, path: str, parse: Callable[[bytes | None], T]) -> T:
        """Return `Transaction.parsed` of the local state, without creating a transaction if the result is cached."""
        if (cached := self.cache.find((path, parse))) is None:
            txn = self.transaction()
            return await self.checked(txn, txn.parsed(path, parse))
        value: T = cached.value
        return value

    async def current[T](self, call: Call, evaluate: Step[T], begun: Transaction | None = None) -> T:
        """Evaluate until the step has read a consistent snapshot. Results and errors from a torn read are discarded.

        begun: an existing transaction for the first attempt.
        """
        for attempt in range(self.limits.attempts_max):
            if attempt:
                await self.pause(call, attempt)
            txn = self.transaction() if attempt or begun is None else begun
            try:
                result = await self.checked(txn, evaluate(call, txn))
            except TornRead:
                continue
            except HoldfastError:
                if await txn.unchanged():
                    raise
                continue
            if await txn.unchanged():
                self.gate()
                return result
        raise Conflict("the data kept changing while it was being read: retry the request")

    async def evaluate_optimistically[T](
        self, call: Call, evaluate: Step[T], begun: Transaction | None = None
    ) -> tuple[Transaction, T]:
        """Evaluate a write step on the local state.

        A success is validated when it is proposed. An error is re-evaluated after a read barrier, because this node may
        have lost leadership without knowing it. begun: a transaction to continue, if its reads are still valid.
        """
        if begun is None or not (begun.undisturbed or await begun.unchanged()):
            begun = self.transaction()
        try:
            return begun, await self.checked(begun, evaluate(call, begun))
        except Unavailable:
            raise
        except HoldfastError:
            pass

        async def again(call: Call, txn: Transaction) -> tuple[Transaction, T]:
            return txn, await evaluate(call, txn)

        return await self.up_to_date(call, again)

    async def up_to_date[T](self, call: Call, evaluate: Step[T]) -> T:
        """Evaluate a read after a read barrier, so that all acknowledged writes are visible."""
        await self.consensus.read_barrier(timeout_s=call.deadline.remaining_s())
        return await self.current(call, evaluate)

    async def commit(
        self,
        call: Call,
        evaluate: Step[Evaluated],
        begun: Transaction | None = None,
        admit: Step[object] | None = None,
        lock_key: str = "",
        take_lock: Callable[[], Awaitable[None]] | None = None,
    ) -> Evaluated:
        """Evaluate and propose until a proposal does not conflict. Raises Conflict after `attempts_max` attempts.

        begun: a transaction to continue, if its reads are still valid.
        admit: authorizes the request again if an earlier attempt with the same request id has already committed. The
            recorded response is then returned without a proposal, so nothing else would notice that access was revoked.
        take_lock: replaces the wait after the first conflict, for a request that began without its object's lock.
        """
        try:
            for attempt in range(self.limits.attempts_max):
                try:
                    result = await self._attempt(call, evaluate, None if attempt else begun, admit, lock_key)
                except Reevaluate:
                    result = None
                if isinstance(result, Evaluated):
                    return result
                if take_lock is not None and not attempt:
                    await take_lock()
                else:
                    await self._wait_to_retry(call, attempt + 1, result)
        finally:
            self.queues.leave(call)
        raise Conflict(
            "the write kept conflicting with concurrent writes: retry, or reduce concurrent writes to this object"
        )

    async def _wait_to_retry(self, call: Call, attempt: int, contended: _Contended | None) -> None:
        """Wait in the queue of the contended record. Back off if there is none, or if queueing did not help."""
        if attempt >= self.limits.attempts_max:
            return
        if contended is None:
            queued = False
        elif contended.folders:
            queued = await self.queues.reserve(call, contended.key, contended.folders)
        else:
            queued = await self.queues.join(call, contended.key)
        if not queued:
            await self.pause(call, attempt)

    async def _attempt(
        self,
        call: Call,
        evaluate: Step[Evaluated],
        begun: Transaction | None,
        admit: Step[object] | None,
        lock_key: str,
    ) -> Evaluated | _Contended | None:
        """Evaluate and propose a write once, and return its response if it committed.

        Return `_Contended` if the request must queue for a record that it writes or a folder that it lists, and None if
        it must be evaluated again for another reason, such as a conflict over a record that it only reads.
        A write that changes nothing is proposed too, because only a proposal proves that its reads were current.
        """
        request_id = call.request.request_id
        recorder = None if request_id is None else Recorder(self.gate(), request_id, fingerprint(call.request))
        # An id that this node has just generated has no record yet.
        unused_id = request_id is not None and call.own_id and not request_id.age_ms
        if recorder and not unused_id and (recorded := await self.consensus.duplicate_of(recorder.key)) is not None:
            if admit is not None:
                await self.up_to_date(call, admit)
            call.trail.issued_token = None
            return Evaluated(await recorder.open(recorded))
        try:
            txn, evaluated = await self.evaluate_optimistically(call, evaluate, begun)
        except Unauthenticated, InvalidArgument, NotFound, AlreadyExists, Conflict:
            if recorder is not None and await self.consensus.duplicate_of(recorder.key) is not None:
                return None  # an earlier attempt was applied during the evaluation, and caused the error
            raise
        if self.queues.has_reservations:
            for released in self.queues.reservations_against(call, txn.savepoint().written):
                await released.wait()
        self.gate()
        # A side effect's response is recorded after it has run, and an approved action has its own deduplication.
        # A retry of a request with a follow-up runs again, because the follow-up may not have finished.
        response = evaluated.response
        deferred = evaluated.intent is not None or response.granted or response.follow_up is not None
        needs_record = evaluated.needs_entry and not (deferred or evaluated.is_repeatable)
        record = None if recorder is None or not needs_record else await recorder.record(response)
        relied_on = txn.relied_on
        if relied_on is None:
            return None  # a cached record changed during evaluation
        stable_at = self._stable_at(relied_on) if evaluated.needs_entry else None
        batch = txn.batch(record, omit_cached=stable_at is not None)
        if (key := self.queues.contended_key(call, batch)) is not None:
            return _Contended(key)
        fitted = batch if recorder is None else recorder.fit(batch)
        if evaluated.passes_fence and evaluated.needs_entry:
            fitted = TokenRevocation(*msgspec.structs.astuple(fitted))
        may_wait = call.is_occasional and not self.writers.record_object(lock_key, self.runtime.monotonic())
        proposal = Proposal(
            fitted,
            stable_at=stable_at,
            lock_key=lock_key,
            needs_entry=evaluated.needs_entry,
            decided_s=evaluated.decided_s,
            passes_fence=evaluated.passes_fence,
            may_wait=may_wait and txn is begun,  # other writes may be queued behind one that was evaluated again
        )
        proposing = self._propose(call, proposal)
        match await (self.logins.track(proposing) if _is_local_login(call) else proposing):
            case Applied():
                return evaluated
            case Duplicate(recorded):
                assert recorder is not None, "only a request with an id can be a duplicate"
                call.trail.issued_token = None  # return the first attempt's response
                return Evaluated(await recorder.open(recorded))
            case Conflicted(key):
                if key in (folders := tuple(listed.prefix for listed in batch.ranges)):
                    return _Contended(key, folders)
                return _Contended(key) if key in batch.written else None

    async def commit_change[T](self, call: Call, change: Callable[[Transaction], Awaitable[T]]) -> T:
        """Commit an auxiliary change. Unlike `commit`, there is no request id, and rejections are final."""
        for attempt in range(self.limits.attempts_max):
            await (self.pause(call, attempt) if attempt else asyncio.sleep(0))
            txn = self.transaction()
            try:
                result = await self.checked(txn, change(txn))
            except TornRead:
                continue
            if not txn.writes or not isinstance(await self._propose(call, Proposal(txn.batch())), Conflicted):
                return result
        raise Conflict("the request kept conflicting with concurrent writes: retry the request")

    async def follow_up(self, call: Call, work: FollowUp) -> Sequence[str]:
        """Run the follow-up of a committed write, and return its warnings. Raises OutcomeUnknown if it fails."""
        call.deadline.sent = True  # the request has taken effect in part
        try:
            return await work(partial(self.commit_change, call))
        except Fatal, FollowUpFailed:
            raise
        except HoldfastError as error:
            raise OutcomeUnknown(
                f"the request was interrupted ({error.reason}), and continues in the background: repeat it to wait"
            ) from None

    async def pause(self, call: Call, attempt: int) -> None:
        """Sleep for an exponential backoff with full jitter, never past the deadline."""
        ceiling = min(self.limits.pause_s_max, self.limits.pause_s_min * 2 ** min(attempt, 16))
        jitter = int.from_bytes(self.runtime.random_bytes(4), "big") / 2**32
        await asyncio.sleep(min(ceiling * jitter, call.deadline.remaining_s()))

    async def order(self, proposal: Proposal, timeout_s: float) -> Outcome:
        """On the leader, append a batch to the log, or only confirm its preconditions if it needs no entry."""
        batch = proposal.batch
        stable_at = proposal.stable_at
        if proposal.needs_entry or batch.written or batch.ranges:
            return await self.consensus.propose(
                batch, timeout_s=timeout_s, stable_at=stable_at, may_wait=proposal.may_wait
            )
        if not self.consensus.current():
            await self.consensus.read_barrier(timeout_s=timeout_s)
        if not self.consensus.leads():
            raise NotLeader("this node is not the leader", details={"leader_id": self.consensus.leader_id()})
        if not proposal.passes_fence:
            self.check_fence()
        for precondition in batch.preconditions:
            record = await self.consensus.get(precondition.key)
            if (0 if record is None else record.revision) != precondition.revision:
                return Conflicted(precondition.key)
        return Applied(0)

    def _stable_at(self, relied_on: Collection[bytes]) -> int | None:
        """Return a marker if the preconditions on these cached records may be left out of the batch."""
        return self.consensus.stable_position(relied_on)

    def _send(self, call: Call, proposal: Proposal, timeout_s: float) -> Awaitable[Outcome]:  # noqa: ARG002
        return self.order(proposal, timeout_s)

    async def _propose(self, call: Call, proposal: Proposal) -> Outcome:
        timeout_s = call.deadline.remaining_s()
        was_sent = call.deadline.sent
        call.proposed = call.deadline.sent = True
        try:
            outcome = await self._send(call, proposal, timeout_s)
        except OutcomeUnknown:
            raise
        except HoldfastError, HandOver:
            call.deadline.sent = was_sent
            raise
        call.deadline.sent = was_sent
        call.committed = not isinstance(outcome, Conflicted)
        return outcome


def _is_local_login(call: Call) -> bool:
    """Return whether a call is a login from this process's own queue. Counting others would starve that queue."""
    is_login = call.trail.issued_token is not None and call.trail.token is None
    return is_login and call.kind is CallKind.CLIENT and not call.request.forwarded_by
