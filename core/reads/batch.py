"""Serves a batch of reads.

In each event loop iteration, reads with cached decisions share a transaction, a token lookup, a rate limit check and a
timestamp. Each read gets the same response as it would alone, and its own two audit entries. All entries are sent to
the audit devices together, in request order.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Mapping, Sequence
from operator import itemgetter
from typing import Any, Never

import msgspec

from holdfast.core.audit.broker import AuditBroker
from holdfast.core.audit.reads import ReadLines
from holdfast.core.audit.trail import AuditContext, AuditTrail, prehash
from holdfast.core.mounts.router import parse_parameters
from holdfast.core.pipeline import request_data
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted
from holdfast.core.pipeline.contexts import run_handler
from holdfast.core.pipeline.intake import Intake
from holdfast.core.plugin.times import rfc3339
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.reads.decision_cache import (
    CachedDecision,
    CachedResponse,
    SharedDecision,
    find_decision,
    find_response,
    is_cacheable,
    is_plain_read,
    put_response,
)
from holdfast.core.request import Request, Response
from holdfast.proto.errors import AuditFailed, Fatal, HoldfastError
from holdfast.storage.transaction import Transaction


class _NeedsCall(Exception):
    """A coalesced read makes a subrequest or has an effect, which only its own audit trail can record."""


class MustWrite(Exception):
    """The request must take the write path on the leader.

    Raised for a read whose token has a use limit, whose response is to be wrapped, or whose handler writes, and for an
    UPDATE that turns out not to be read-only.
    """


async def run_read(request: Request, txn: Transaction, admitted: Admitted) -> Response:
    """Run the handler of an authorized read, and cache its response if the engine allows that. Raises MustWrite."""
    used = txn.used
    response = await run_handler(txn, admitted)
    if txn.writes and admitted.route.spec.reads:
        raise MustWrite
    assert not txn.writes, "a read handler wrote to storage"
    needs_write = response.lease is not None or response.act is not None
    assert not needs_write, "a read handler returned a lease or a side effect: its operation must declare `writes`"
    if is_plain_read(request):
        put_response(request, txn, admitted, response, used)
    return response


class ReadBatch:
    """The state of one batch."""

    def __init__(self, intake: Intake, admission: Admission, requests: Sequence[Request]) -> None:
        self.requests = requests
        self.responses: list[Response | HoldfastError | None] = [None] * len(requests)
        """The response to each read of the batch, in request order; None until that read is served."""
        self._admission = admission
        self._begin, self._now, self._node_id = intake.committer.transaction, intake.runtime.now, intake.node_id
        self._cache_hits: list[tuple[int, AuditContext, str, Response | HoldfastError | None]] = []
        self._lines: list[tuple[int, AuditBroker, Sequence[bytes]]] = []
        self._begun: list[tuple[AuditBroker, Awaitable[bool]]] = []

    async def begin_iteration(self, limiter: RateLimiter | None) -> bool:
        """Begin the transaction and take the timestamp that the reads served in this event loop iteration share.

        Return True if no rate limit can apply to the reads.
        """
        self._txn, self._decided_at = self._begin(), self._now()
        self._time = rfc3339(self._decided_at)
        return limiter is None or await limiter.idle(self._txn, self.requests)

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
                self._set_response(index, audit_context, cached.with_field(stored), mount_type)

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

    def serve_cached_decisions(self, indexes: Sequence[int]) -> None:
        """Run the handlers of the reads whose authorization is cached. Raises Fatal.

        A read is left unserved if its handler waits, writes or needs the request's own audit trail. No read can
        therefore delay another, and none needs a deadline.
        """
        for index in indexes:
            if self._txn.writes or not self._txn.undisturbed:
                self._txn = self._begin()
            serving = self._serve_coalesced(index)
            try:
                awaited = serving.send(None)
            except (StopIteration, _NeedsCall, MustWrite):
                continue
            if isinstance(awaited, asyncio.Future):
                awaited.cancel()
            serving.close()

    async def _serve_coalesced(self, index: int) -> None:
        request, txn, now = self.requests[index], self._txn, self._decided_at
        cached = None if request.request_id is not None else self._admission.decision_cache.find(request, txn, now)
        if cached is None or not cached.admitted.route.spec.coalesces or (data := _parameters(request, cached)) is None:
            return
        route, audit_context = cached.admitted.route, cached.audit_context
        context = self._admission.contexts.from_cached(
            cached, request, txn, data=data, now=now, elsewhere=_raise_needs_call, check_effect=_raise_needs_call
        )
        response: Response | HoldfastError
        audited = None
        try:
            response = await run_read(request, txn, Admitted(cached.admitted.token, route, context))
            audited = await prehash(audit_context.hasher, response, audit_context.clear_keys[1])
        except Fatal:
            raise
        except HoldfastError as error:
            response = error
        if not txn.writes:
            self._set_response(index, audit_context, response, route.mount_type, audited)

    def _set_response(
        self,
        index: int,
        audit_context: AuditContext,
        response: Response | HoldfastError,
        mount_type: str,
        audited: Response | None = None,
    ) -> None:
        self._cache_hits.append((index, audit_context, self._time, audited or response))
        if self.requests[index].lenient and isinstance(response, Response):
            response = msgspec.structs.replace(response, mount_type=mount_type)
        self.responses[index] = response

    def record(self, index: int, trail: AuditTrail, lines: Sequence[bytes]) -> None:
        """Add the audit lines of an individually evaluated read to the batch."""
        if lines and trail.broker is not None:
            self._lines.append((index, trail.broker, lines))

    def begin_recording(self) -> None:
        """Submit all audit lines to the audit devices."""
        record = ReadLines(self._node_id, rfc3339(self._now()))
        for index, audit_context, decided, response in self._cache_hits:
            lines = record.of(audit_context, self.requests[index], response, decided)
            if lines and audit_context.broker is not None:
                self._lines.append((index, audit_context.broker, lines))
        self._lines.sort(key=itemgetter(0))
        for broker in dict.fromkeys([broker for _, broker, _ in self._lines]):
            broker_lines = [line for _, target, lines in self._lines if target is broker for line in lines]
            self._begun.append((broker, broker.begin(broker_lines)))

    async def recorded(self) -> list[Response | HoldfastError]:
        """Wait for the audit devices and return the responses, with AuditFailed for each read that was not recorded."""
        for broker, begun in self._begun:
            try:
                await broker.taken(begun)
            except AuditFailed as error:
                for index, target, _ in self._lines:
                    if target is broker:
                        self.responses[index] = error
        return [response for response in self.responses if response is not None]


def _raise_needs_call(*_args: object, **_kwargs: object) -> Never:
    raise _NeedsCall


def _parameters(request: Request, cached: CachedDecision) -> Mapping[str, Any] | None:
    """Return a read's parsed parameters; None if they cause an error or a warning, which a full evaluation reports."""
    if not request.data:
        return cached.defaults
    route = cached.admitted.route
    try:
        request_data.check(request)
        data, ignored = parse_parameters(request, route.spec.fields, route.endpoint, free_form=route.spec.free_form)
    except HoldfastError:
        return None
    return None if ignored else data
