"""Optimistic concurrency control: re-evaluates a read until it saw a consistent snapshot, and a write until it commits
without a conflict.

The step to evaluate is passed in, so this module does not depend on tokens, mounts or engines.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple, TypeVar

from holdfast.cluster.raft.consensus import Applied, Conflicted, Consensus, Duplicate, Outcome
from holdfast.cluster.runtime import Runtime
from holdfast.core.pipeline.call import Call, HandOver, Limits, MainProcess
from holdfast.core.pipeline.contention import RecordQueues
from holdfast.core.pipeline.follow_up import FollowUp
from holdfast.core.request import Response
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
from holdfast.storage.batch import Batch
from holdfast.storage.cache import RecordCache
from holdfast.storage.transaction import Transaction

T = TypeVar("T")

REJECTED = Conflicted(b"")
"""The outcome of a worker process's batch that the main process did not propose."""

Step = Callable[[Call, Transaction], Awaitable[T]]
"""One step of a request, evaluated in a transaction. It may be re-evaluated in a new transaction."""


class Reevaluate(Exception):
    """Raised by a write's evaluation after it has changed state that it depends on, so that it is evaluated again."""


class _Contended(NamedTuple):
    """The result of an attempt that must queue for the record under `key` and then run again."""

    key: bytes
    folders: tuple[bytes, ...] = ()
    """If `key` is a folder whose listing has changed: all folders that the attempt listed."""


class Committer:
    """Evaluates steps in transactions and commits their writes.

    gate: returns the open barrier; raises Uninitialized or Sealed.
    cache: the record cache, which consensus invalidates on every apply.
    main: given in a worker process. It proposes the batches, and a conflict raises HandOver: the queues are there.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        gate: Callable[[], Barrier],
        cache: RecordCache,
        runtime: Runtime,
        limits: Limits,
        main: MainProcess | None = None,
    ) -> None:
        self._main = main
        self._consensus = consensus
        self._gate = gate
        self._cache = cache
        self._runtime = runtime
        self._limits = limits
        self.queues = RecordQueues(limits)

    def transaction(self) -> Transaction:
        """Begin a transaction on the local state. Raises Sealed."""
        return Transaction(self._consensus, self._gate(), self._cache)

    async def read_parsed(self, path: str, parse: Callable[[bytes | None], T]) -> T:
        """Return `Transaction.parsed` of the local state, without creating a transaction if the result is cached."""
        if (cached := self._cache.find((path, parse))) is None:
            return await self.transaction().parsed(path, parse)
        value: T = cached.value
        return value

    async def current(self, call: Call, evaluate: Step[T], begun: Transaction | None = None) -> T:
        """Evaluate until the step has read a consistent snapshot. Results and errors from a torn read are discarded.

        begun: an existing transaction for the first attempt.
        """
        for attempt in range(self._limits.attempts_max):
            if attempt:
                await self.pause(call, attempt)
            txn = self.transaction() if attempt or begun is None else begun
            try:
                result = await evaluate(call, txn)
            except HoldfastError:
                if await txn.unchanged():
                    raise
                continue
            if await txn.unchanged():
                self._gate()
                return result
        raise Conflict("the data kept changing while it was being read: retry the request")

    async def evaluate_optimistically(
        self, call: Call, evaluate: Step[T], begun: Transaction | None = None
    ) -> tuple[Transaction, T]:
        """Evaluate a write step on the local state.

        A success is validated when it is proposed. An error is re-evaluated after a read barrier, because this node may
        have lost leadership without knowing it. begun: a transaction to continue, if its reads are still valid.
        """
        if begun is None or not (begun.undisturbed or await begun.unchanged()):
            begun = self.transaction()
        try:
            return begun, await evaluate(call, begun)
        except Unavailable:
            raise
        except HoldfastError:
            pass

        async def again(call: Call, txn: Transaction) -> tuple[Transaction, T]:
            return txn, await evaluate(call, txn)

        return await self.up_to_date(call, again)

    async def up_to_date(self, call: Call, evaluate: Step[T]) -> T:
        """Evaluate a read after a read barrier, so that all acknowledged writes are visible."""
        await self._consensus.read_barrier(timeout_s=call.deadline.remaining_s())
        return await self.current(call, evaluate)

    async def commit(
        self,
        call: Call,
        evaluate: Step[Response],
        begun: Transaction | None = None,
        admit: Step[object] | None = None,
    ) -> Response:
        """Evaluate and propose until a proposal does not conflict. Raises Conflict after `attempts_max` attempts.

        begun: a transaction to continue, if its reads are still valid.
        admit: authorizes the request again if an earlier attempt with the same request id has already committed. The
            recorded response is then returned without a proposal, so nothing else would notice that access was revoked.
        """
        try:
            for attempt in range(self._limits.attempts_max):
                try:
                    result = await self._attempt(call, evaluate, None if attempt else begun, admit)
                except Reevaluate:
                    result = None
                if isinstance(result, Response):
                    return result
                await self._wait_to_retry(call, attempt + 1, result)
        finally:
            self.queues.leave(call)
        raise Conflict(
            "the write kept conflicting with concurrent writes: retry, or reduce concurrent writes to this object"
        )

    async def _wait_to_retry(self, call: Call, attempt: int, contended: _Contended | None) -> None:
        """Wait in the queue of the contended record. Back off if there is none, or if queueing did not help."""
        if attempt >= self._limits.attempts_max:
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
        self, call: Call, evaluate: Step[Response], begun: Transaction | None, admit: Step[object] | None
    ) -> Response | _Contended | None:
        """Evaluate and propose a write once, and return its response if it committed.

        Return `_Contended` if the request must queue for a record that it writes or a folder that it lists, and None if
        it must be evaluated again for another reason, such as a conflict over a record that it only reads.
        A write that changes nothing is proposed too, because only a proposal proves that its reads were current.
        """
        request_id = call.request.request_id
        recorder = None if request_id is None else call.recorder(self._gate())
        # An id that this node has just generated has no record yet, and a worker hands retries over.
        unused_id = request_id is not None and call.own_id and (self._main is not None or not request_id.age_ms)
        if (
            recorder is not None
            and not unused_id
            and (known := await self._consensus.duplicate_of(recorder.key)) is not None
        ):
            if admit is not None:
                await self.up_to_date(call, admit)
            call.trail.issued_token = call.intent = None
            return await recorder.open(known)
        try:
            txn, response = await self.evaluate_optimistically(call, evaluate, begun)
        except (Unauthenticated, InvalidArgument, NotFound, AlreadyExists, Conflict):
            if recorder is not None and await self._consensus.duplicate_of(recorder.key) is not None:
                return None  # an earlier attempt was applied during the evaluation, and caused the error
            raise
        if self.queues.has_reservations:
            for released in self.queues.reservations_against(call, txn.savepoint().written):
                await released.wait()
        self._gate()
        # A side effect's response is recorded after it has run, and an approved action has its own deduplication.
        # A retry of a request with a follow-up runs again, because the follow-up may not have finished.
        deferred = call.intent is not None or response.granted or response.follow_up is not None
        record = None if recorder is None or deferred else await recorder.record(response)
        relied_on = txn.relied_on
        if relied_on is None:
            return None  # a cached record changed during evaluation
        settled_at = self._consensus.settled(relied_on)
        batch = txn.batch(record, settled=settled_at is not None)
        if (key := self.queues.contended_key(call, batch)) is not None:
            return _Contended(key)
        match await self._propose(call, batch if recorder is None else recorder.fit(batch), settled_at):
            case Applied():
                return response
            case Duplicate(recorded):
                assert recorder is not None, "only a request with an id can be a duplicate"
                call.trail.issued_token = call.intent = None  # return the first attempt's response
                return await recorder.open(recorded)
            case Conflicted(key):
                if key in (folders := tuple(listed.prefix for listed in batch.ranges)):
                    return _Contended(key, folders)
                return _Contended(key) if key in batch.written else None

    async def commit_change(self, call: Call, change: Step[None]) -> None:
        """Commit an auxiliary change. Unlike `commit`, there is no request id or response, and errors are not
        re-evaluated.
        """
        for attempt in range(self._limits.attempts_max):
            if attempt:
                await self.pause(call, attempt)
            txn = self.transaction()
            await change(call, txn)
            if not isinstance(await self._propose(call, txn.batch()), Conflicted):
                return
        raise Conflict("the request kept conflicting with concurrent uses of the token: retry the request")

    async def follow_up(self, call: Call, work: FollowUp) -> Sequence[str]:
        """Run the follow-up of a committed write, and return its warnings. Raises OutcomeUnknown if it fails."""

        async def commit(step: Callable[[Transaction], Awaitable[T]]) -> T:
            for attempt in range(self._limits.attempts_max):
                call.deadline.sent = True  # the request has taken effect in part
                await (self.pause(call, attempt) if attempt else asyncio.sleep(0))
                txn = self.transaction()
                result = await step(txn)
                if not txn.writes or not isinstance(await self._propose(call, txn.batch()), Conflicted):
                    return result
            raise Conflict("the request kept conflicting with concurrent writes")

        try:
            return await work(commit)
        except Fatal:
            raise
        except HoldfastError as error:
            raise OutcomeUnknown(
                f"the request was interrupted ({error.reason}), and continues in the background: repeat it to wait"
            ) from None

    async def propose_for_worker(self, batch: Batch, timeout_s: float) -> Outcome:
        """Propose a worker process's batch, unless it would overtake requests that are queued for a record."""
        if self.queues.contended_key(None, batch) is not None:
            return REJECTED
        if self.queues.has_reservations and self.queues.reservations_against(None, batch.written):
            return REJECTED
        try:
            return await self._consensus.propose(batch, timeout_s=timeout_s)
        except NotLeader:
            return REJECTED

    async def pause(self, call: Call, attempt: int) -> None:
        """Sleep for an exponential backoff with full jitter, never past the deadline."""
        ceiling = min(self._limits.pause_s_max, self._limits.pause_s_min * 2 ** min(attempt, 16))
        jitter = int.from_bytes(self._runtime.random_bytes(4), "big") / 2**32
        await asyncio.sleep(min(ceiling * jitter, call.deadline.remaining_s()))

    async def _propose(self, call: Call, batch: Batch, settled_at: int | None = None) -> Outcome:
        timeout_s = call.deadline.remaining_s()
        call.proposed = call.deadline.sent = True
        try:
            if self._main is None:
                outcome = await self._consensus.propose(batch, timeout_s=timeout_s, settled_at=settled_at)
            else:
                outcome = await self._main.commit(batch, call.lock_key, timeout_s)
        except OutcomeUnknown:
            raise
        except HoldfastError:
            call.deadline.sent = False
            raise
        call.deadline.sent = False
        call.committed = not isinstance(outcome, Conflicted)
        if self._main is not None and not call.committed:
            raise HandOver
        return outcome
