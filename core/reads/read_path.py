"""The read path: the read barrier, then the response cache, cached decisions and full evaluation, in that order.

On a busy node, reads of different clients arrive in every event loop iteration. Those that a cache is likely to serve
are coalesced into one batch in the next iteration.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest

from holdfast.common.tasks import BackgroundTasks
from holdfast.common.tracebacks import drop_traceback
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Call, CallKind, HandOver, Target
from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.pipeline.intake import Intake
from holdfast.core.pipeline.postprocess import add_lenient_fields
from holdfast.core.reads.batch import MustWrite, Outcome, ReadBatch, run_read
from holdfast.core.reads.decision_cache import Tier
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
from holdfast.storage.transaction import Transaction

READS_PER_ITERATION_MAX = 32
"""The number of reads served before yielding to other tasks: a few milliseconds of work."""


@dataclass(eq=False, repr=False)
class ReadPath:
    """Serves reads from this process's state. write, hand_over: serve a read that raises MustWrite or HandOver."""

    intake: Intake
    admission: Admission
    write: Callable[[Call], Awaitable[Response]]
    hand_over: Callable[[Call], Awaitable[Response]]
    _waiting: list[tuple[Request, Tier, asyncio.Future[Outcome | None]]] = field(default_factory=list)
    _tasks: BackgroundTasks = field(default_factory=BackgroundTasks)

    async def serve(self, requests: Sequence[Request], kind: CallKind) -> list[Outcome]:
        """Return the response or the error of each read. See `Core.read_all`."""
        intake, timeout_s, deadline, is_batch = self.intake, requests[0].timeout_s, None, len(requests) > 1
        if not intake.consensus.current() and any(request.consistency is not Consistency.STALE for request in requests):
            deadline = Deadline(timeout_s)
            await intake.until_current(deadline)
        if not is_batch and timeout_s > 0 and (outcome := await self._coalesce(requests[0])) is not None:
            return [outcome]
        batch, deadline = ReadBatch(intake, self.admission, requests), deadline or Deadline(timeout_s)
        try:
            pending: Sequence[int] = range(len(requests))
            if is_batch and await batch.begin_iteration():
                with contextlib.suppress(TimeoutError):
                    overdue = intake.consensus.overdue
                    await deadline.within(batch.serve_cached_responses(pending), overdue, intake.alarms)
                pending = [index for index in pending if batch.responses[index] is None]
            for first in range(0, len(pending), READS_PER_ITERATION_MAX):
                if first:
                    await asyncio.sleep(0)  # yield to other tasks
                indexes = pending[first : first + READS_PER_ITERATION_MAX]
                if is_batch and await batch.begin_iteration():
                    await batch.serve_cached_decisions(indexes, deadline)
                for index in indexes:
                    if batch.responses[index] is None:
                        batch.responses[index] = await self._read_alone(index, deadline, batch, kind)
        finally:
            batch.begin_recording()
        await batch.recorded()
        return [outcome for outcome in batch.responses if outcome is not None]

    async def _coalesce(self, request: Request) -> Outcome | None:
        """Return the audited outcome of a single read, or None if it must be evaluated alone."""
        if (tier := self.admission.decision_cache.find_tier(request, self.intake.committer.cache.value)) is None:
            return None
        future: asyncio.Future[Outcome | None] = asyncio.get_running_loop().create_future()
        self._waiting.append((request, tier, future))
        if len(self._waiting) == 1:
            self._tasks.spawn(self._serve_waiting())
        return await future

    async def _serve_waiting(self) -> None:
        for _ in iter(self.intake.consensus.overdue, False):
            await asyncio.sleep(0)
        requests, tiers, futures = zip(*self._waiting[:READS_PER_ITERATION_MAX], strict=True)
        del self._waiting[:READS_PER_ITERATION_MAX]
        if self._waiting:
            self._tasks.spawn(self._serve_waiting())  # in the next iteration
        batch, outcomes = ReadBatch(self.intake, self.admission, requests), list[Outcome | None]()
        try:
            try:
                if await batch.begin_iteration():
                    await batch.serve_cached_responses([n for n, tier in enumerate(tiers) if tier is Tier.RESPONSE])
                    if indexes := [n for n, tier in enumerate(tiers) if tier is Tier.DECISION]:
                        await batch.serve_cached_decisions(indexes, Deadline(requests[0].timeout_s))
            finally:
                batch.begin_recording()
            await batch.recorded()
            outcomes = batch.responses
        except HoldfastError as error:
            outcomes = [error] * len(futures) if isinstance(error, Fatal) else []
        finally:
            for future, outcome in zip_longest(futures, outcomes):
                if not future.done():
                    future.set_result(outcome)

    async def _read_alone(self, index: int, deadline: Deadline, batch: ReadBatch, kind: CallKind) -> Outcome:
        """Evaluate one read and return its response or error. Its audit entries are written with those of the batch."""
        intake, request = self.intake, batch.requests[index]
        try:
            # A read with a request id may become a write, which must not be proposed after the id expires.
            call = intake.accept(request, deadline if request.request_id is None else None, kind)
            begun = await intake.apply_rate_limit(call)
            try:
                response = await intake.within_deadline(call, intake.committer.current(call, self._evaluate, begun))
            except asyncio.CancelledError:
                call.trail.abandoned()
                raise
            except MustWrite:
                return await self.write(call)
            except HandOver:
                return await self.hand_over(call)
            except (AuditFailed, NotLeader):
                raise  # nothing to audit: another node will decide, or auditing has failed
            except HoldfastError as error:
                batch.record(index, call.trail, error)
                raise
            batch.record(index, call.trail, await call.trail.prehash(response))
            return add_lenient_fields(call, response)
        except Fatal:
            raise
        except HoldfastError as error:
            drop_traceback(error)
            return error

    async def _evaluate(self, call: Call, txn: Transaction) -> Response:
        admitted = await self.admission.admit_cached(call, txn, self.intake.runtime.now())
        admitted = admitted or await self._admit(await self.admission.locate(call, txn))
        if admitted.route.spec.writes or (call.request.operation.writes and not admitted.route.spec.reads):
            raise MustWrite
        call.trail.decided(at=admitted.context.now)
        return await run_read(admitted)

    async def _admit(self, target: Target) -> Admitted:
        request, match = target.call.request, target.match
        if not isinstance(match, HoldfastError) and match.mount is not None and match.mount.plugin is not None:
            raise MustWrite  # even its authorization may need the plugin, which runs on the leader
        try:
            token = await self.admission.identify(target)
        except (PermissionDenied, NamespaceLocked):
            if self.admission.consumes_use(target):  # a denied request also consumes a use
                raise MustWrite from None
            raise
        if request.wrap_ttl_s or self.admission.consumes_use(target):
            raise MustWrite
        if isinstance(target.match, NotFound) and request.operation.writes and self.intake.role().primary is not None:
            raise MustWrite  # the mount may not have arrived from the primary yet
        return await self.admission.route(target, token)
