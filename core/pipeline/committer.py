"""Evaluation against a moving state: a read until all that it saw was true at one moment, a write until what it saw is
what it is applied to.

Knows no token, no mount and no engine: what is evaluated is passed in.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from holdfast.cluster.raft.consensus import Applied, Conflicted, Consensus, Duplicate, Outcome
from holdfast.cluster.runtime import Runtime
from holdfast.core.pipeline.call import Call, Limits
from holdfast.core.request import Response
from holdfast.proto.errors import (
    Conflict,
    HoldfastError,
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Batch
from holdfast.storage.cache import RecordCache
from holdfast.storage.transaction import Transaction

T = TypeVar("T")

Step = Callable[[Call, Transaction], Awaitable[T]]
"""One step of a request, evaluated in a transaction; it may be evaluated again in another one."""


class Reevaluate(Exception):
    """Raised by a step of `Committer.commit` that has changed the state it depends on: it runs again."""


class Committer:
    """See the module. gate: the open barrier; raises Uninitialized or Sealed. cache: notified of what consensus
    applies."""

    def __init__(
        self,
        consensus: Consensus,
        *,
        gate: Callable[[], Barrier],
        cache: RecordCache,
        runtime: Runtime,
        limits: Limits,
    ) -> None:
        self._consensus = consensus
        self._gate = gate
        self._cache = cache
        self._runtime = runtime
        self._limits = limits

    def transaction(self) -> Transaction:
        """A new transaction on the local state. Raises Sealed."""
        return Transaction(self._consensus, self._gate(), self._cache)

    async def current(self, call: Call, evaluate: Step[T], begun: Transaction | None = None) -> T:
        """Evaluate until everything that was read was true at one moment: neither an answer nor an error counts that
        mixes the state before a write with the state after it. begun: a transaction to go on with at first."""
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
        raise Conflict("what the request reads kept changing while it was read: try again")

    async def evaluate_optimistically(
        self, call: Call, evaluate: Step[T], begun: Transaction | None = None
    ) -> tuple[Transaction, T]:
        """Evaluate a write's step on the local state. A success proves itself when it is proposed. An error counts only
        on a state that is shown to be current: this node may lead no more without knowing it. begun: a transaction to
        go on with, if all that it has read stands."""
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
        """As `current`, on a state that is shown to hold all that was acknowledged before."""
        await self._consensus.read_barrier(timeout_s=call.deadline.remaining_s())
        return await self.current(call, evaluate)

    async def commit(
        self,
        call: Call,
        evaluate: Step[Response],
        begun: Transaction | None = None,
        admit: Step[object] | None = None,
    ) -> Response:
        """Evaluate and propose until a proposal does not conflict. begun: see `evaluate_optimistically`. admit: what
        allowed the request, for one whose answer is recorded: no proposal shows that it is allowed still. Raises
        Conflict after `attempts_max`."""
        for attempt in range(self._limits.attempts_max):
            if attempt:
                await self.pause(call, attempt)
            try:
                response = await self._attempt(call, evaluate, None if attempt else begun, admit)
            except Reevaluate:
                continue
            if response is not None:
                return response
        raise Conflict("concurrent writes kept winning: try again, or write to this object from fewer places at once")

    async def _attempt(
        self, call: Call, evaluate: Step[Response], begun: Transaction | None, admit: Step[object] | None
    ) -> Response | None:
        """One evaluation and its proposal; None when another write came in between.

        A write that changes nothing is proposed as well: only that proves that what it saw was current."""
        recorder = None if call.request.request_id is None else call.recorder(self._gate())
        if recorder is not None and (known := await self._consensus.duplicate_of(recorder.key)) is not None:
            if admit is not None:
                await self.up_to_date(call, admit)
            call.trail.made = call.intent = None
            return await recorder.open(known)
        try:
            txn, response = await self.evaluate_optimistically(call, evaluate, begun)
        except (Unauthenticated, InvalidArgument, NotFound):
            if recorder is not None and await self._consensus.duplicate_of(recorder.key) is not None:
                return None  # an earlier attempt was applied during the evaluation, and caused the error
            raise
        self._gate()
        # An answer that waits for something outside is recorded when that is done, and an action is done once.
        later = call.intent is not None or response.granted
        record = None if recorder is None or later else await recorder.record(response)
        relied_on = txn.relied_on
        if relied_on is None:
            return None  # it changed while this was evaluated
        settled_at = self._consensus.settled(relied_on)
        batch = txn.batch(record, settled=settled_at is not None)
        match await self._propose(call, batch if recorder is None else recorder.fit(batch), settled_at):
            case Applied():
                return response
            case Duplicate(recorded):
                assert recorder is not None, "only a request with an id has a duplicate"
                call.trail.made = call.intent = None  # the answer is that of the first attempt
                return await recorder.open(recorded)
            case Conflicted():
                return None

    async def commit_change(self, call: Call, change: Step[None]) -> None:
        """As `commit`, for what is done beside the request itself: no request id, no answer, errors are final."""
        for attempt in range(self._limits.attempts_max):
            if attempt:
                await self.pause(call, attempt)
            txn = self.transaction()
            await change(call, txn)
            if not isinstance(await self._propose(call, txn.batch()), Conflicted):
                return
        raise Conflict("concurrent uses of the token kept winning: try again")

    async def pause(self, call: Call, attempt: int) -> None:
        """Exponential back-off with full jitter, never past the deadline."""
        ceiling = min(self._limits.pause_s_max, self._limits.pause_s_min * 2 ** min(attempt, 16))
        share = int.from_bytes(self._runtime.random_bytes(4), "big") / 2**32
        await asyncio.sleep(min(ceiling * share, call.deadline.remaining_s()))

    async def _propose(self, call: Call, batch: Batch, settled_at: int | None = None) -> Outcome:
        timeout_s = call.deadline.remaining_s()
        call.deadline.sent = True
        try:
            outcome = await self._consensus.propose(batch, timeout_s=timeout_s, settled_at=settled_at)
        except OutcomeUnknown:
            raise
        except HoldfastError:
            call.deadline.sent = False
            raise
        call.deadline.sent = False
        call.committed = not isinstance(outcome, Conflicted)
        return outcome
