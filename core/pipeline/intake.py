"""The steps that reads, writes and actions share: validation, rate limits, read barrier, deadline and audit."""

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec

from holdfast.cluster.alarms import Alarms
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.common import json_worker
from holdfast.core import request_data
from holdfast.core.audit import AuditSource, AuditTrail
from holdfast.core.audit.trail import CANCELLED
from holdfast.core.deadline import EXPIRED, Deadline
from holdfast.core.mounts.paths import split
from holdfast.core.namespaces import canonical
from holdfast.core.pipeline import idempotency
from holdfast.core.pipeline.call import Call, CallKind, HandOver
from holdfast.core.pipeline.committer import Committer
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.plugin.internal.hooks import Hooks
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.request import Consistency, Request, Response
from holdfast.proto.errors import AuditFailed, Cancelled, Fatal, HoldfastError, NotLeader, OutcomeUnknown
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

LEADER_WAIT_S = 10.0
"""The maximum time that a read waits for a leader. A failover takes a few seconds and the client can retry. Without
this limit the client would time out first and never learn the cause.
"""

FORWARDED = "FORWARDED"
"""The error in the response entry of a write that changed nothing here, and was passed on to the leader."""


@dataclass(kw_only=True, eq=False, repr=False)
class Intake:
    """Accepts requests, and holds what every path needs."""

    node_id: str
    in_worker: bool
    consensus: Consensus
    committer: Committer
    audit: AuditSource
    runtime: Runtime
    rate_limiter: RateLimiter | None
    methods: Mapping[str, Hooks]
    gate: Callable[[], Barrier]
    """Returns the open barrier; raises Uninitialized or Sealed."""
    check_leader: Callable[[], None]
    """See `Guards.check_leader`."""
    check_awake: Callable[[], None]
    """See `Guards.check_awake`."""
    role: Callable[[], ClusterRole]
    waited_s: Callable[[], float]
    """Returns how long a request may have waited unread (`SuspensionDetector`)."""
    alarms: Alarms = field(default_factory=Alarms)

    async def prepare(self, request: Request) -> Request:
        """Check and encode data with many values in a thread, so that `accept` and later steps need not."""
        deadline = idempotency.start_deadline(request.request_id, request.timeout_s)
        request = await json_worker.run(request_data.prepare, request)
        return msgspec.structs.replace(request, timeout_s=deadline.remaining_s())

    def accept(self, request: Request, deadline: Deadline | None = None, kind: CallKind = CallKind.CLIENT) -> Call:
        """Validate a request and create the object that tracks it. deadline: overrides the request's timeout."""
        canonical(request.namespace)
        split(request.path, request.operation)
        request_data.check(request)
        timeout_s = request.timeout_s
        if request.request_id is not None:
            idempotency.check(request.request_id)
            request_id = idempotency.aged(request.request_id, self.waited_s())
            if request_id is not request.request_id:
                request = msgspec.structs.replace(request, request_id=request_id)
            timeout_s = min(timeout_s, (idempotency.PROPOSE_AGE_MS_MAX - request_id.age_ms) / 1000)
        trail = AuditTrail(self.audit, request, self.runtime.now, self.node_id)
        return Call(request, deadline or Deadline(timeout_s), trail, kind, self.in_worker)

    async def apply_rate_limit(self, call: Call) -> Transaction:
        """Apply rate limits, on the node that received the request from the client. Raises Overloaded.

        Return the transaction that looked them up, for reuse.
        """
        txn = self.committer.transaction()
        if self.rate_limiter is None or call.request.forwarded_by or call.kind is CallKind.HANDED_OVER:
            return txn
        rejection = await self.committer.checked(txn, self.rate_limiter.admit(call.request, txn, methods=self.methods))
        if rejection is None:
            return txn
        if rejection.audit:
            await self.committer.checked(txn, call.trail.prepare(txn))
            await call.trail.outcome(error=rejection.error)
        raise rejection.error

    async def catch_up(self, call: Call) -> None:
        """Wait until this node is current, unless the request allows stale data."""
        if call.request.consistency is not Consistency.STALE and not self.consensus.current():
            await self.until_current(call.deadline)

    async def until_current(self, deadline: Deadline) -> None:
        """Wait until this node has applied all acknowledged writes.

        Raises NoLeader before the client times out. Raises Sealed immediately, since without a quorum a sealed node
        would wait in vain.
        """
        self.gate()
        await self.consensus.read_barrier(timeout_s=min(deadline.remaining_s(), LEADER_WAIT_S))

    async def audited[T](self, call: Call, work: Coroutine[Any, Any, T]) -> T:
        """Await `work` within the deadline, and audit its outcome before returning."""
        try:
            result = await self.within_deadline(call, work)
        except asyncio.CancelledError:
            call.trail.abandoned()
            if not call.proposed:
                call.trail.close(CANCELLED)
            raise
        except NotLeader as error:
            call.trail.close(error.reason)  # another node will decide
            raise
        except HandOver:
            call.trail.close(FORWARDED)
            raise
        except AuditFailed:
            raise
        except HoldfastError as error:
            await audit_error(call, error)
            raise
        if isinstance(result, Response):
            try:
                await call.trail.outcome(response=result)
            except AuditFailed:
                if not call.committed:
                    raise
                raise OutcomeUnknown(
                    "the write took effect, but no audit device recorded its outcome: repair the audit"
                    " devices, then retry with the same request id to get the response"
                ) from None
        return result

    async def within_deadline[T](self, call: Call, work: Coroutine[Any, Any, T]) -> T:
        """Await `work`. At the deadline, raise OutcomeUnknown if a proposal is in flight, and otherwise Cancelled."""
        try:
            return await call.deadline.within(work, self.consensus.overdue, self.alarms)
        except TimeoutError:
            if call.deadline.sent:
                raise OutcomeUnknown(
                    "the deadline passed while the write was in progress: retry with the same request id"
                ) from None
            raise Cancelled(EXPIRED) from None


async def audit_error(call: Call, error: HoldfastError) -> None:
    """Audit a request's failure. Raises AuditFailed, unless that would hide an unknown outcome or a fatal error."""
    try:
        await call.trail.outcome(error=error)
    except AuditFailed:
        if not isinstance(error, OutcomeUnknown | Fatal):
            raise
