"""The read path: the read barrier, the batch (`batch.py`), full evaluation of what remains, and the audit devices."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from holdfast.common.json_codec import is_expensive_value
from holdfast.common.tracebacks import drop_traceback
from holdfast.core.audit.reads import BatchAudit
from holdfast.core.deadline import Deadline
from holdfast.core.fairness.budget import READS, SMALL_BYTES, current_account
from holdfast.core.mounts.moved_secrets import may_be_excluded
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Call, CallKind, HandOver, Target
from holdfast.core.pipeline.contexts import run_handler
from holdfast.core.pipeline.intake import Intake
from holdfast.core.pipeline.postprocess import add_lenient_fields
from holdfast.core.plugin import StoredJson
from holdfast.core.reads.batch import BatchReader
from holdfast.core.reads.batch_queue import BatchQueue
from holdfast.core.reads.forwarding import ReadForwarder, may_forward
from holdfast.core.request import Consistency, Request, Response
from holdfast.proto.errors import (
    AuditFailed,
    Fatal,
    HoldfastError,
    NamespaceLocked,
    NotFound,
    NotLeader,
    Overloaded,
    PermissionDenied,
)
from holdfast.storage.transaction import Transaction

Outcome = Response | HoldfastError

Decline = Callable[[Iterable[int]], None]
"""Receives the indexes of reads that a batch will not serve, so that they need not wait for it."""

EVALUATIONS_MAX = 32
"""The number of reads of one message that are served before yielding to other tasks."""

_RESPONSE_BYTES_MAX = 2 * 1024 * 1024
"""A read of more records than this, such as a search, returns only a part of them."""

_RESPONSE_COPIES = 2
"""A response exists as read and as encoded."""

SHARED_BARRIER_S = 1.0
"""How long the reads of several clients wait for a read barrier together. Then each waits until its own deadline."""


class MustWrite(Exception):
    """The request must take the write path on the leader.

    Raised for a read whose token has a use limit, whose response is to be wrapped, or whose handler writes, and for an
    UPDATE that turns out not to be read-only.
    """


@dataclass(eq=False, repr=False)
class ReadPath:
    """Serves reads from this process's state. write, hand_over: serve a read that raises MustWrite or HandOver."""

    intake: Intake
    admission: Admission
    batch: BatchReader
    write: Callable[[Call], Awaitable[Response]]
    hand_over: Callable[[Call], Awaitable[Response]]
    forwarder: ReadForwarder

    def __post_init__(self) -> None:
        self._joined = BatchQueue(self._serve_joined)

    async def serve_batch(self, requests: Mapping[int, Request], decline: Decline) -> dict[int, Outcome]:
        """Serve the ordinary reads of several clients. See `Core.read_batch`."""
        if not self._needs_barrier(requests.values()):
            return await self._serve_current(requests, decline)
        if self.intake.consensus.has_slower_disk():
            return {}
        waiting = {
            index: request
            for index, request in self.batch.select(requests).items()
            if request.consistency is not Consistency.STALE and request.timeout_s > SHARED_BARRIER_S
        }
        decline(requests.keys() - waiting.keys())
        if not waiting:
            return {}
        try:
            await self.intake.until_current(Deadline(SHARED_BARRIER_S))
        except HoldfastError:
            return {}
        return await self._serve_current(waiting, decline)

    async def _serve_current(self, requests: Mapping[int, Request], decline: Decline) -> dict[int, Outcome]:
        """Serve a batch after its read barrier."""
        while self.intake.consensus.overdue():  # noqa: ASYNC110 - yields to a heartbeat
            await asyncio.sleep(0)
        audit = BatchAudit()
        responses = await self.batch.read(requests, audit)
        audit.begin()
        decline(requests.keys() - responses.keys())
        try:
            return await self._release(responses, audit)
        except HoldfastError as error:
            drop_traceback(error)
            return dict.fromkeys(responses, error)

    def serve(self, requests: Sequence[Request], kind: CallKind) -> Awaitable[list[Outcome]]:
        """Return the response or the error of each read of one client. See `Core.read_all`."""
        deadline = Deadline(requests[0].timeout_s)
        if self.intake.consensus.has_slower_disk() and all(map(may_forward, requests)):
            return self._forward(requests, deadline, kind)
        return self._serve_here(requests, deadline, kind)

    async def _forward(self, requests: Sequence[Request], deadline: Deadline, kind: CallKind) -> list[Outcome]:
        """Forward the reads, and serve here those that the leader did not."""
        outcomes: list[Outcome | None] = []
        for first in range(0, len(requests), EVALUATIONS_MAX):
            part = requests[first : first + EVALUATIONS_MAX]
            outcomes += await asyncio.gather(*(self._forward_one(request, deadline, kind) for request in part))
        remaining = [request for request, outcome in zip(requests, outcomes, strict=True) if outcome is None]
        served = iter(await self._serve_here(remaining, deadline, CallKind.HANDED_OVER) if remaining else ())
        self._withhold_if_sealed()
        return [next(served) if outcome is None else outcome for outcome in outcomes]

    async def _forward_one(self, request: Request, deadline: Deadline, kind: CallKind) -> Outcome | None:
        outcome = await self.forwarder.serve(request, deadline, kind)
        try:
            return await _count(outcome) if isinstance(outcome, Response) else outcome
        except Overloaded as error:
            drop_traceback(error)
            return error

    async def _serve_here(self, requests: Sequence[Request], deadline: Deadline, kind: CallKind) -> list[Outcome]:
        if self._needs_barrier(requests):
            await self.intake.until_current(deadline)
        may_batch = kind is CallKind.CLIENT  # the others have been counted against the rate limits
        if may_batch and len(requests) == 1:
            if self.batch.select({0: requests[0]}) and (outcome := await self._join_batch(requests[0])) is not None:
                return [outcome]
            may_batch = False
        audit = BatchAudit()
        outcomes: dict[int, Outcome] = {}
        try:
            for first in range(0, len(requests), EVALUATIONS_MAX):
                if first:
                    await asyncio.sleep(0)  # yield to other tasks
                part = dict(enumerate(requests[first : first + EVALUATIONS_MAX], first))
                if may_batch:
                    outcomes |= await self._read_together(part, deadline, audit)
                for index, request in part.items():
                    if index not in outcomes:
                        outcomes[index] = await self._read_alone(index, request, deadline, audit, kind)
        finally:
            audit.begin()
        outcomes = await self._release(outcomes, audit)
        return [outcomes[index] for index in range(len(requests))]

    def _join_batch(self, request: Request) -> asyncio.Future[Outcome | None]:
        """Queue a read that has passed its own read barrier. The result is None if it must be evaluated alone."""
        future: asyncio.Future[Outcome | None] = asyncio.get_running_loop().create_future()
        self._joined.put((request, future))
        return future

    async def _serve_joined(self, joined: Sequence[tuple[Request, asyncio.Future[Outcome | None]]]) -> None:
        outcomes: dict[int, Outcome] = {}

        def resume(indexes: Iterable[int]) -> None:
            for index in indexes:
                _, future = joined[index]
                if not future.done():
                    future.set_result(outcomes.get(index))

        requests = {index: request for index, (request, _) in enumerate(joined)}
        try:
            outcomes = await self._serve_current(requests, resume)
        finally:
            resume(requests)

    def _withhold_if_sealed(self) -> None:
        """Raise Sealed if the node was sealed while responses awaited the leader or the audit write."""
        self.intake.gate()

    def _needs_barrier(self, requests: Iterable[Request]) -> bool:
        if self.intake.consensus.current():
            return False
        return any(request.consistency is not Consistency.STALE for request in requests)

    async def _release(self, outcomes: Mapping[int, Outcome], audit: BatchAudit) -> dict[int, Outcome]:
        """Return the outcomes once they are audited. A read that was not recorded gets AuditFailed.

        Raises Sealed or NoLeader.
        """
        failures = await audit.wait()
        self._withhold_if_sealed()
        self.intake.check_leader()
        return {**outcomes, **failures}

    async def _read_together(
        self, requests: Mapping[int, Request], deadline: Deadline, audit: BatchAudit
    ) -> dict[int, Response]:
        intake = self.intake
        try:
            return await deadline.within(self.batch.read(requests, audit), intake.consensus.overdue, intake.alarms)
        except TimeoutError:
            return {}  # each read reports it

    async def _read_alone(
        self, index: int, request: Request, deadline: Deadline, audit: BatchAudit, kind: CallKind
    ) -> Outcome:
        """Evaluate one read and return its response or error. Its audit entries are written with those of the batch."""
        intake = self.intake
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
                if kind is CallKind.FORWARDED_READ:
                    raise
                return await _count(await self.write(call))
            except HandOver:
                return await _count(await self.hand_over(call))
            except AuditFailed, NotLeader:
                raise  # nothing to audit: another node will decide, or auditing has failed
            except HoldfastError as error:
                audit.add(index, call.trail.broker, call.trail.lines_of(error))
                raise
            audit.add(index, call.trail.broker, call.trail.lines_of(await call.trail.prehash(response)))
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
        if (account := current_account()) is not None and account.full_pool is not None:
            account.full_pool.reject()  # saves reading the rest of a batch
        try:
            response = await _run_read(admitted)
        except NotFound:
            # A worker does not know the role.
            may_be_filtered = call.is_remote or (role := self.intake.role()).is_secondary or bool(role.gaps)
            if may_be_filtered and await may_be_excluded(txn, admitted.route):
                raise MustWrite from None  # only the leader can ask the primary
            raise
        if account is not None and (size := txn.held_bytes) > SMALL_BYTES:
            await account.hold(READS, _RESPONSE_COPIES * min(size, _RESPONSE_BYTES_MAX))
        return response

    async def _admit(self, target: Target) -> Admitted:
        request = target.call.request
        match = target.match
        if not isinstance(match, HoldfastError) and match.mount is not None and match.mount.plugin is not None:
            raise MustWrite  # even its authorization may need the plugin, which runs on the leader
        try:
            token = await self.admission.identify(target)
        except PermissionDenied, NamespaceLocked:
            if self.admission.consumes_use(target):  # a denied request also consumes a use
                raise MustWrite from None
            raise
        if request.wrap_ttl_s or self.admission.consumes_use(target):
            raise MustWrite
        if isinstance(target.match, NotFound) and request.operation.writes and self.intake.role().primary is not None:
            raise MustWrite  # the mount may not have arrived from the primary yet
        return await self.admission.route(target, token)


async def _count(response: Response) -> Response:
    """Count the response of a read that was served elsewhere. Raises Overloaded, unless it may have had an effect."""
    size = _RESPONSE_BYTES_MAX if is_expensive_value(response.data) else _measure(response.stored_data or response.data)
    if size > SMALL_BYTES and (account := current_account()) is not None:
        await account.hold(READS, _RESPONSE_COPIES * size, may_reject=not account.has_effect)
    return response


def _measure(value: object) -> int:
    """Return the length of the text in a JSON value."""
    if isinstance(value, dict):
        return sum(map(_measure, value.items()))
    if isinstance(value, StoredJson):
        return len(value.text)
    if isinstance(value, list | tuple):
        return sum(map(_measure, value))
    return len(value) if isinstance(value, str) else 0


async def _run_read(admitted: Admitted) -> Response:
    """Run the handler of an authorized read. Raises MustWrite."""
    txn = admitted.target.txn
    response = await run_handler(admitted)
    if txn.writes and admitted.route.spec.reads:
        raise MustWrite
    assert not txn.writes, "a read handler wrote to storage"
    needs_write = response.lease is not None or response.act is not None
    assert not needs_write, "a read handler returned a lease or a side effect: its operation must declare `writes`"
    return response
