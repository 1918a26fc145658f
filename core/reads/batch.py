"""Serves a batch of reads.

In each event loop iteration, reads with cached decisions share a transaction, a token lookup, a rate limit check and a
timestamp. Each read gets the same response as it would alone, and its own two audit entries. All entries are sent to
the audit devices together, in request order.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Sequence
from contextlib import suppress
from operator import itemgetter

from holdfast.common.tracebacks import drop_traceback
from holdfast.core.audit.broker import AuditBroker
from holdfast.core.audit.reads import ReadLines
from holdfast.core.audit.trail import AuditContext, AuditTrail
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, HandOver
from holdfast.core.pipeline.contexts import run_handler
from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.pipeline.intake import Intake
from holdfast.core.pipeline.postprocess import add_lenient_fields
from holdfast.core.plugin.times import rfc3339
from holdfast.core.reads.decision_cache import (
    CachedResponse,
    SharedDecision,
    find_decision,
    find_response,
    is_cacheable,
    put_response,
)
from holdfast.core.request import Operation, Request, Response
from holdfast.proto.errors import AuditFailed, Fatal, HoldfastError
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.inconsistency import (
    SUSPECT_ERRORS,
)
from holdfast.storage.transaction import Transaction

Outcome = Response | HoldfastError

RECORDS_WAIT_S = 0.025
"""How long a worker's batch waits for handlers, which fetch their records from the main process."""


class MustWrite(Exception):
    """The request must take the write path on the leader.

    Raised for a read whose token has a use limit, whose response is to be wrapped, or whose handler writes, and for an
    UPDATE that turns out not to be read-only.
    """


async def run_read(admitted: Admitted) -> Response:
    """Run the handler of an authorized read, and cache its response if the engine allows that. Raises MustWrite."""
    txn, used = admitted.target.txn, admitted.target.txn.used
    response = await run_handler(admitted)
    if txn.writes and admitted.route.spec.reads:
        raise MustWrite
    assert not txn.writes, "a read handler wrote to storage"
    needs_write = response.lease is not None or response.act is not None
    assert not needs_write, "a read handler returned a lease or a side effect: its operation must declare `writes`"
    put_response(admitted, response, used)
    return response


class ReadBatch:
    """The state of one batch."""

    def __init__(self, intake: Intake, admission: Admission, requests: Sequence[Request]) -> None:
        self.requests = requests
        self.responses: list[Outcome | None] = [None] * len(requests)
        """The response to each read of the batch, in request order; None until that read is served."""
        self._intake = intake
        self._admission = admission
        self._cache_hits: list[tuple[int, AuditContext, str, Outcome | None]] = []
        self._lines: list[tuple[int, AuditBroker, Sequence[bytes]]] = []
        self._begun: list[tuple[AuditBroker, Awaitable[bool]]] = []

    async def begin_iteration(self) -> bool:
        """Begin the transaction and take the timestamp that the reads served in this event loop iteration share.

        Return True if no rate limit can apply to the reads.
        """
        self._txn, self._decided_at = self._intake.committer.transaction(), self._intake.runtime.now()
        self._time, limiter = rfc3339(self._decided_at), self._intake.rate_limiter
        try:
            return limiter is None or await limiter.idle(self._txn, self.requests)
        except BadRecord:
            return False  # only the reads that need the record fail

    async def serve_cached_responses(self, indexes: Sequence[int]) -> None:
        """Serve response cache hits. Secret data is never cached in plaintext, so decrypt it and add it to each
        response.
        """
        txn, hits = self._txn, self._find_responses(indexes)
        if not hits:
            return
        try:
            stored_values = await txn.opened([cached.key for _, cached, _, _ in hits])
        except Fatal:
            raise
        except HoldfastError:
            return  # fall back to individual evaluation
        except asyncio.CancelledError:
            self._cache_hits += [(index, audit_context, self._time, None) for index, _, audit_context, _ in hits]
            raise
        if not txn.undisturbed:
            return
        for (index, cached, audit_context, mount_type), stored in zip(hits, stored_values, strict=True):
            if stored is not None:
                response = cached.with_field(stored, mount_type if self.requests[index].lenient else "")
                self.responses[index] = response
                self._cache_hits.append((index, audit_context, self._time, response))

    def _find_responses(self, indexes: Sequence[int]) -> list[tuple[int, CachedResponse, AuditContext, str]]:
        """Return the index, response, audit state and mount type of each read with a cached decision and response."""
        txn, now, hits = self._txn, self._decided_at, []
        previous: tuple[str, ...] = ()
        admitted: tuple[SharedDecision, AuditContext] | None = None
        for index in indexes:
            request = self.requests[index]
            if not is_cacheable(request):
                continue
            folder = request.path[: request.path.rfind("/") + 1]
            like = request.token, request.remote_address, request.namespace, request.needs, folder
            if like != previous or admitted is None or not admitted[0].for_folder:
                previous, admitted = like, self._find_decision(request)
            if admitted is not None and (cached := find_response(request, txn, admitted[0], now)) is not None:
                hits.append((index, cached, admitted[1], admitted[0].mount_type))
        return hits

    def _find_decision(self, request: Request) -> tuple[SharedDecision, AuditContext] | None:
        session = self._admission.decision_cache.find_session(request, self._txn.cache_get, self._decided_at)
        if session is None or (decision := find_decision(request, self._txn.cache_get, session)) is None:
            return None
        self._admission.decision_cache.on_authorized(session.token, self._decided_at)
        return decision, decision.audit_context_for(session, request, decision.namespace_path)

    async def serve_cached_decisions(self, indexes: Sequence[int], deadline: Deadline) -> None:
        """Run the handlers of the reads whose authorization is cached. Raises Fatal.

        A read is left unserved if its handler writes or waits, so that no read can delay another. In a worker, every
        handler waits for its records, so they run concurrently and get RECORDS_WAIT_S.
        """
        begin = self._intake.committer.transaction
        if self._intake.in_worker:
            tasks = [asyncio.create_task(self._serve_coalesced(index, deadline, begin())) for index in indexes]
            try:
                for task in (await asyncio.wait(tasks, timeout=RECORDS_WAIT_S))[0]:
                    task.result()
            finally:
                for task in tasks:
                    task.cancel()
            return
        for index in indexes:
            if self._txn.writes or not self._txn.undisturbed:
                self._txn = begin()
            serving = self._serve_coalesced(index, deadline, self._txn)
            with suppress(StopIteration):
                if isinstance(awaited := serving.send(None), asyncio.Future):
                    awaited.cancel()
                serving.close()

    async def _serve_coalesced(self, index: int, deadline: Deadline, txn: Transaction) -> None:
        request, admitted = self.requests[index], None
        if request.request_id is not None or request.operation is not Operation.READ:
            return
        outcome: Outcome
        audited: Outcome
        try:
            call = self._intake.accept(request, deadline)
            admitted = await self._admission.admit_cached(call, txn, self._decided_at)
            if admitted is None or not admitted.route.spec.coalesces:
                return
            response = await run_read(admitted)
            outcome, audited = add_lenient_fields(call, response), await call.trail.prehash(response)
        except (MustWrite, HandOver, *SUSPECT_ERRORS):
            return  # the read is evaluated again, alone
        except Fatal:
            raise
        except HoldfastError as error:
            outcome = audited = error
            drop_traceback(error)
        if admitted is None or txn.writes or not (txn.undisturbed or await txn.unchanged()):
            return
        self.responses[index] = outcome
        if (trail := admitted.target.call.trail).has_additions:
            self.record(index, trail, audited)
        else:
            self._cache_hits.append((index, trail.audit_context(), self._time, audited))

    def record(self, index: int, trail: AuditTrail, outcome: Outcome) -> None:
        """Add the audit lines of a read that shares no text with the others."""
        if (lines := trail.lines_of(outcome)) and trail.broker is not None:
            self._lines.append((index, trail.broker, lines))

    def begin_recording(self) -> None:
        """Submit all audit lines to the audit devices."""
        record = ReadLines(self._intake.node_id, rfc3339(self._intake.runtime.now()))
        for index, audit_context, decided, response in self._cache_hits:
            lines = record.of(audit_context, self.requests[index], response, decided)
            if lines and audit_context.broker is not None:
                self._lines.append((index, audit_context.broker, lines))
        self._lines.sort(key=itemgetter(0))
        for broker in dict.fromkeys([broker for _, broker, _ in self._lines]):
            broker_lines = [line for _, target, lines in self._lines if target is broker for line in lines]
            self._begun.append((broker, broker.begin(broker_lines)))

    async def recorded(self) -> None:
        """Wait for the audit devices. Each read that was not recorded gets AuditFailed. Raises Sealed."""
        for broker, begun in self._begun:
            try:
                await broker.taken(begun)
            except AuditFailed as error:
                for index, target, _ in self._lines:
                    if target is broker:
                        self.responses[index] = error
        self._intake.gate()  # withhold the responses if the node was sealed during the audit write
