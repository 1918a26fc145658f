"""Serves the ordinary reads of a batch: check, fetch, count, and encode the audit entries.

This code only ever allows a read. It rejects none: whatever it does not serve takes the general path, which finds the
reason. Such a read has left no audit entry here, and has used no quota.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

import msgspec

from holdfast.core import request_data
from holdfast.core.audit.entries import start_of
from holdfast.core.audit.reads import BatchAudit, encode_read
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.router import Router
from holdfast.core.pipeline.intake import Intake
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.batch_reads import BatchedRead, BatchHandler
from holdfast.core.reads.decision_cache import BatchRoute, DecisionCache, Session, SharedDecision, find_read_decision
from holdfast.core.request import Operation, Request, Response
from holdfast.core.tokens.store import LONG_AGO
from holdfast.proto.errors import HoldfastError
from holdfast.storage.bulk_view import BulkView
from holdfast.storage.inconsistency import SUSPECT_ERRORS
from holdfast.storage.redacted import Redacted

BYTES_MAX = 128 * 1024
"""The size of the records of a batch, which is served without yielding to other tasks."""

_READ = Operation.READ


class _Allowed(Redacted, frozen=True):
    """A read that a cached decision allows."""

    index: int
    request: Request
    session: Session
    decision: SharedDecision
    route: BatchRoute
    for_engine: BatchedRead


type _Grant = tuple[Session, SharedDecision, BatchRoute]

type _Grants = dict[tuple[str, ...], _Grant]
"""What one pass over a batch has found, for a client that repeats a read. No write is applied during a pass."""

type _Served = list[tuple[_Allowed, Response]]


@dataclass(eq=False, repr=False)
class BatchReader:
    """Reads this process's state. The caller has passed the read barrier, and delivers the audit entries."""

    intake: Intake
    decisions: DecisionCache
    router: Router

    def select(self, requests: Mapping[int, Request]) -> dict[int, Request]:
        """Return the requests that `read` is likely to serve. This grants nothing, and needs no read barrier."""
        known: _Grants = {}
        return {index: request for index, request in requests.items() if self._find_grant(request, LONG_AGO, known)}

    async def read(self, requests: Mapping[int, Request], audit: BatchAudit) -> dict[int, Response]:
        """Return the responses of the reads that can be served here, by index, and add their entries to `audit`."""
        now = self.intake.runtime.now()
        allowed = self._check(requests, now)
        if not allowed:
            return {}
        try:
            served = await self._fetch(allowed, now)
            served = await self._count(served)
        except (HoldfastError, *SUSPECT_ERRORS):
            return {}  # the general path confines the error to the reads that cause it
        return self._respond(served, now, audit)

    def _check(self, requests: Mapping[int, Request], now: datetime) -> list[_Allowed]:
        """Return the well-formed reads whose token is valid and whose decision is cached."""
        allowed = []
        known: _Grants = {}
        for index, request in requests.items():
            if (grant := self._find_grant(request, now, known)) is None:
                continue
            session, decision, route = grant
            parameters = route.defaults
            try:
                name = route.folder + split(request.path, _READ)[-1]
                if request.data:
                    request_data.check(request)
                    resolved = self.router.resolve(decision.match, request)
                    if resolved.ignored:
                        continue  # the response needs a warning
                    parameters = resolved.data
            except HoldfastError:
                continue
            for_engine = BatchedRead(name, parameters, request.as_stored)
            allowed.append(_Allowed(index, request, session, decision, route, for_engine))
        return allowed

    def _find_grant(self, request: Request, now: datetime, known: _Grants) -> _Grant | None:
        if request.operation is not _READ or request.wrap_ttl_s or request.request_id is not None:
            return None
        if request.forwarded_by or request.prepared is not None:
            return None
        key = request.token, request.remote_address, request.namespace, request.needs, request.path
        if (grant := known.get(key)) is not None:
            return grant
        lookup = self.intake.committer.cache.value
        if (session := self.decisions.find_session(request, lookup, now)) is None:
            return None
        decision = find_read_decision(request, lookup, session)
        if decision is None or decision.batch is None:
            return None
        grant = known[key] = session, decision, decision.batch
        return grant

    async def _fetch(self, allowed: Sequence[_Allowed], now: datetime) -> _Served:
        """Have the engine of each mount serve its reads."""
        intake = self.intake
        cache = intake.committer.cache
        checked_at = cache.applies
        by_mount: dict[tuple[BatchHandler, str], list[_Allowed]] = {}
        for read in allowed:
            by_mount.setdefault((read.route.handler, read.decision.match.view_prefix), []).append(read)
        served: _Served = []
        for (handler, prefix), reads in by_mount.items():
            view = BulkView(intake.consensus, intake.gate(), cache, prefix, BYTES_MAX * len(reads) // len(allowed))
            responses = await handler([read.for_engine for read in reads], view, now)
            found = [(read, response) for read, response in zip(reads, responses, strict=True) if response is not None]
            if cache.applies == checked_at:
                served += found
            elif view.is_unchanged:  # a worker waits for its records, and a write was applied meanwhile
                served += [(read, response) for read, response in found if self._is_still_allowed(read, now)]
        return served

    def _is_still_allowed(self, read: _Allowed, now: datetime) -> bool:
        return self._find_grant(read.request, now, {}) == (read.session, read.decision, read.route)

    async def _count(self, served: _Served) -> _Served:
        """Return the reads that the rate limits admit. This comes last, so that no read is counted twice."""
        limited = [read for read, _ in served if read.route.has_rate_limits]
        if not limited:
            return served
        limiter = self.intake.rate_limiter
        assert limiter is not None, "it has reported rate limits"
        admitted = await limiter.admit_all([read.request for read in limited], self.intake.committer.transaction())
        rejected = {read.index for read, is_admitted in zip(limited, admitted, strict=True) if not is_admitted}
        return [(read, response) for read, response in served if read.index not in rejected]

    def _respond(self, served: _Served, decided_at: datetime, audit: BatchAudit) -> dict[int, Response]:
        """Encode the audit entries, and complete the responses."""
        starts = start_of("request", rfc3339(decided_at)), start_of("response", rfc3339(self.intake.runtime.now()))
        responses = {}
        for read, response in served:
            request = read.request
            session = read.session
            context = read.decision.audit_context
            self.decisions.on_authorized(session.token, decided_at)
            if context.hasher is not None:
                lines = encode_read(
                    context,
                    request,
                    response,
                    path=read.route.path_prefix + read.for_engine.name,
                    token=session.token.entry,
                    caller=session.describe(context.hasher, request.token),
                    node_id=self.intake.node_id,
                    starts=starts,
                )
                audit.add(read.index, context.broker, lines)
            responses[read.index] = response
            if request.vault_api or request.ignore_unknown:
                responses[read.index] = msgspec.structs.replace(response, mount_type=read.route.mount_type)
        return responses
