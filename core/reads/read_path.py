"""The read path: the read barrier, then the response cache, cached decisions and full evaluation, in that order."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from holdfast.common.tracebacks import drop_traceback
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Call, HandOver
from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.pipeline.intake import Intake
from holdfast.core.pipeline.postprocess import add_lenient_fields
from holdfast.core.reads.batch import MustWrite, ReadBatch, run_read
from holdfast.core.reads.coalescer import READS_PER_ITERATION_MAX, ReadCoalescer
from holdfast.core.request import Consistency, Request, Response
from holdfast.proto.errors import (
    AuditFailed,
    Fatal,
    HoldfastError,
    NamespaceLocked,
    NotFound,
    NotLeader,
    PermissionDenied,
)
from holdfast.storage.cache import RecordCache
from holdfast.storage.transaction import Transaction


class ReadPath:
    """Serves reads from this process's state. write, hand_over: serve a read that raises MustWrite or HandOver."""

    def __init__(
        self,
        intake: Intake,
        admission: Admission,
        cache: RecordCache,
        write: Callable[[Call], Awaitable[Response]],
        hand_over: Callable[[Call, Request], Awaitable[Response]],
    ) -> None:
        self._intake = intake
        self._admission = admission
        self._write = write
        self._hand_over = hand_over
        self._new_batch = partial(ReadBatch, intake, admission)
        self._coalescer = ReadCoalescer(
            self._new_batch,
            admission.decision_cache,
            cache,
            intake.rate_limiter,
            lambda: intake.consensus.overdue(),
            intake.gate,
        )

    async def serve(self, requests: Sequence[Request], *, from_worker: bool) -> list[Response | HoldfastError]:
        """Return the response or the error of each read. See `Core.read_all`."""
        intake, timeout_s, deadline = self._intake, requests[0].timeout_s, None
        if not intake.consensus.current() and any(request.consistency is not Consistency.STALE for request in requests):
            deadline = Deadline(timeout_s)
            await intake.until_current(deadline)
        if len(requests) == 1 and timeout_s > 0 and (response := await self._coalescer.serve(requests[0])) is not None:
            return [response]
        batch, deadline = self._new_batch(requests), deadline or Deadline(timeout_s)
        try:
            pending: Sequence[int] = range(len(requests))
            is_batch = len(requests) > 1  # a single read has already missed both caches
            if is_batch and await batch.begin_iteration(intake.rate_limiter):
                with contextlib.suppress(TimeoutError):
                    await deadline.within(
                        batch.serve_cached_responses(pending), intake.consensus.overdue, intake.alarms
                    )
                pending = [index for index in pending if batch.responses[index] is None]
            for first in range(0, len(pending), READS_PER_ITERATION_MAX):
                if first:
                    await asyncio.sleep(0)  # yield to other tasks
                indexes = pending[first : first + READS_PER_ITERATION_MAX]
                if is_batch and await batch.begin_iteration(intake.rate_limiter):
                    batch.serve_cached_decisions(indexes)
                for index in indexes:
                    if batch.responses[index] is None:
                        batch.responses[index] = await self._read_uncached(
                            index, deadline, batch, from_worker=from_worker
                        )
        finally:
            batch.begin_recording()
        responses = await batch.recorded()
        intake.gate()  # withhold the responses if the node was sealed during the audit write
        return responses

    async def _read_uncached(
        self, index: int, deadline: Deadline, batch: ReadBatch, *, from_worker: bool
    ) -> Response | HoldfastError:
        """Evaluate one read and return its response or error. Its audit entries are written with those of the batch."""
        try:
            request = batch.requests[index]
            # A read with a request id may become a write, which must not be proposed after the id expires.
            call = self._intake.accept(request, deadline if request.request_id is None else None)
            call.from_worker = from_worker
            begun = await self._intake.apply_rate_limit(call)
            try:
                response = await self._intake.within_deadline(
                    call, self._intake.committer.current(call, self._evaluate_read, begun)
                )
            except asyncio.CancelledError:
                call.trail.abandoned()
                raise
            except MustWrite:
                return add_lenient_fields(call, await self._write(call))
            except HandOver:
                return await self._hand_over(call, call.request)
            except (AuditFailed, NotLeader):
                raise  # nothing to audit: another node will decide, or auditing has failed
            except HoldfastError as error:
                batch.record(index, call.trail, call.trail.lines_of_outcome(error=error))
                raise
            audited = await call.trail.prehash(response)
            batch.record(index, call.trail, call.trail.lines_of_outcome(response=audited))
            return add_lenient_fields(call, response)
        except Fatal:
            raise
        except HoldfastError as error:
            drop_traceback(error)
            return error

    async def _evaluate_read(self, call: Call, txn: Transaction) -> Response:
        if call.request.operation.writes:
            admitted = await self._admission.admit_cached_write(call, txn) or await self._admit_read(call, txn)
            if not admitted.route.spec.reads:
                raise MustWrite
        else:
            admitted = self._admission.admit_cached(call, txn) or await self._admit_read(call, txn)
        call.trail.decided(at=admitted.context.now)
        return await run_read(call.request, txn, admitted)

    async def _admit_read(self, call: Call, txn: Transaction) -> Admitted:
        try:
            token = await self._admission.identify(call, txn)
        except (PermissionDenied, NamespaceLocked):
            if self._admission.consumes_use(call):  # a denied request also consumes a use
                raise MustWrite from None
            raise
        if call.request.wrap_ttl_s or self._admission.consumes_use(call):
            raise MustWrite
        if (
            isinstance(call.match, NotFound)
            and call.request.operation.writes
            and self._intake.role().primary is not None
        ):
            raise MustWrite  # the mount may not have arrived from the primary yet
        admitted = await self._admission.route(call, txn, token)
        if admitted.route.spec.writes:
            raise MustWrite
        return admitted
