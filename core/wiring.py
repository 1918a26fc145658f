"""What the core is made of, and the steps that all requests share: accepting, counting, catching up, auditing."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any, TypeVar

import msgspec

from holdfast.cluster.alarms import Alarms
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import AuditSource, AuditTrail
from holdfast.core.background.worker_pool import KNOWN_WAITING_MAX, OUTSIDE_MAX, STRANGERS_NICE, WorkerPool
from holdfast.core.identity.mfa.logins import mfa_mounts
from holdfast.core.leases.engine import lease_mounts
from holdfast.core.logins.engine import lockout_mounts
from holdfast.core.mounts.introspection import Introspection
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.router import Router, SystemMount
from holdfast.core.mounts.system import system_mounts
from holdfast.core.namespaces import canonical
from holdfast.core.namespaces.engine import namespace_mounts
from holdfast.core.network.engine import network_mounts
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.pipeline import idempotency, request_data
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Call, Forwarder, Limits
from holdfast.core.pipeline.committer import Committer
from holdfast.core.pipeline.contexts import Contexts
from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.pipeline.inspector import Inspector
from holdfast.core.pipeline.node_operations import Actions
from holdfast.core.pipeline.postprocess import Postprocessor
from holdfast.core.pipeline.side_effects import Acting
from holdfast.core.pipeline.write_path import Writes
from holdfast.core.pipeline.write_retries import WriteRetries
from holdfast.core.plugin import Engine
from holdfast.core.plugin.times import LONGEST_TTL_S
from holdfast.core.policy import Policy
from holdfast.core.policy.approvals import approval_mounts
from holdfast.core.policy.engine import policy_mounts
from holdfast.core.policy.passwords import password_mounts
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.quotas.engine import quota_mounts
from holdfast.core.quotas.leases import LeaseQuotas
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.reads.batch import ReadsTogether
from holdfast.core.reads.coalescer import ReadsInTurn
from holdfast.core.request import Consistency, Request, Response
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.wrapping.engine import wrapping_mounts
from holdfast.proto.errors import (
    AuditFailed,
    Fatal,
    HoldfastError,
    NotLeader,
    OutcomeUnknown,
    Unavailable,
)
from holdfast.storage.barrier import Barrier
from holdfast.storage.cache import RecordCache

T = TypeVar("T")

LEADER_WAIT_S = 10.0
"""How long a read waits for a leader at most: a failover takes a few seconds, and the client can retry. The client
would otherwise give up first, and never learn what it waited for."""


class CoreParts(ABC):
    """The parts, wired by hand.

    barrier: the open barrier; raises Uninitialized or Sealed.
    system: mounts beside `sys/`.
    check_room: raises NoSpace when secret engines are to store nothing more.
    waited_s: for how long a request may have waited unread, see SuspensionDetector.
    longest_ttl_s: see HandlerContext.
    """

    def __init__(
        self,
        *,
        node_id: str,
        consensus: Consensus,
        barrier: Callable[[], Barrier],
        engines: Mapping[str, Engine],
        methods: Mapping[str, Engine] | None = None,
        forwarder: Forwarder,
        audit: AuditSource,
        system: Sequence[SystemMount] = (),
        runtime: Runtime,
        lease_quotas: LeaseQuotas,
        policy: Policy | None = None,
        limits: Limits | None = None,
        rate_limiter: RateLimiter | None = None,
        network: NetworkGuard | None = None,
        check_room: Callable[[], None] = lambda: None,
        waited_s: Callable[[], float] = lambda: 0.0,
        longest_ttl_s: int = LONGEST_TTL_S,
    ) -> None:
        self._node_id = node_id
        self._waited_s = waited_s
        self._consensus = consensus
        self._barrier = barrier
        policies = StoredPolicies()
        methods, batch = methods or {}, BatchTokens(self._gate)
        documents = Introspection(policies, lambda table, scope: router.mounted(table, scope))
        mounts = [*system_mounts(engines, methods, batch), *policy_mounts(policies, batch), *password_mounts()]
        network = network or NetworkGuard(runtime=runtime)
        mounts += [*lockout_mounts(), *network_mounts(network, node_id), *namespace_mounts(), *lease_mounts(engines)]
        mounts += [
            *quota_mounts(lease_quotas),
            *wrapping_mounts(),
            *mfa_mounts(),
            *approval_mounts(),
            *documents.mounts(),
            *system,
        ]
        self._router = router = Router(engines, mounts, methods)
        self._forwarder = forwarder
        self._audit = audit
        self._runtime = runtime
        self._limits = limits or Limits()
        contexts = Contexts(
            policy or policies,
            workers=WorkerPool(waiting_max=KNOWN_WAITING_MAX),
            unauthenticated=WorkerPool(name="strangers", nice=STRANGERS_NICE),
            outside=WorkerPool(running_max=OUTSIDE_MAX, name="outside"),
            runtime=runtime,
            longest_ttl_s=longest_ttl_s,
        )
        self._admission = Admission(
            node_id, router, policy or policies, batch=batch, contexts=contexts, network=network, runtime=runtime
        )
        self._cache = RecordCache()
        consensus.subscribe(self._cache.applied)
        self._committer = Committer(consensus, gate=self._gate, cache=self._cache, runtime=runtime, limits=self._limits)
        self.inspector = Inspector(self._admission, self._committer, self._accept)
        self._in_turn = ReadsInTurn(
            self._together, self._admission.kept, self._cache, rate_limiter, lambda: consensus.overdue(), self._gate
        )
        acting = Acting(self._committer, runtime)
        self._writes = Writes(
            self._admission,
            self._committer,
            Postprocessor(batch, lease_quotas, acting, runtime),
            acting,
            runtime=runtime,
            limits=self._limits,
            check_room=check_room,
        )
        self._actions = Actions(
            node_id,
            consensus=consensus,
            forwarder=forwarder,
            admission=self._admission,
            committer=self._committer,
            accept=self._accept,
            write=self._write,
            audited=self._audited,
            gate=self._gate,
        )
        self._retries = WriteRetries(
            consensus, runtime, attempt=self._on_leader, retry=self._retry_write, pause=self._committer.pause
        )
        self.splits_writes = False
        """Whether a write may be committed partly at a primary cluster and partly here."""
        self.refuse: Callable[[], None] | None = None
        """Raises what every request is answered with, while this cluster serves none; None while it does. Actions are
        carried out in any case."""
        self.check_retry: Callable[[int], None] | None = None
        """Called with the age of a retry in milliseconds; raises what it is answered with where it may be forgotten
        whether it took effect. None where this is always known."""
        self._rate_limiter = rate_limiter
        self._lease_quotas = lease_quotas
        self._in_flight = 0
        self._alarms = Alarms()
        self._data_worker = WorkerPool(running_max=1, waiting_max=KNOWN_WAITING_MAX)

    def _together(self, requests: Sequence[Request]) -> ReadsTogether:
        begin = self._committer.transaction
        return ReadsTogether(requests, self._admission, self._accept, begin, self._runtime.now, self._node_id)

    def forget(self) -> None:
        """Drop everything decrypted that outlives a request. To be called when the node is sealed, and when its state
        was replaced."""
        self._cache.forget()
        self._admission.forget()
        self._actions.forget()
        self._lease_quotas.forget()
        self._writes.forget()

    def stop_serving(self, refuse: Callable[[], None] | None, check_tokens: Callable[[], None] | None) -> None:
        """Answer requests with what `refuse` raises, and actions by a token with what `check_tokens` does; None for
        both to serve."""
        if refuse != self.refuse:
            self.refuse, self._actions.check_tokens = refuse, check_tokens
            self.forget()

    def _check_serving(self) -> None:
        if self.refuse is not None:
            self.refuse()

    async def _prepare(self, request: Request) -> Request:
        """Check and encode data with many values in a thread, so that `_accept` and later steps need not."""
        deadline = idempotency.start_deadline(request.request_id, request.timeout_s)
        request = await self._data_worker.run(request_data.prepare, request)
        return msgspec.structs.replace(request, timeout_s=deadline.remaining_s())

    def _accept(self, request: Request, deadline: Deadline | None = None) -> Call:
        """Refuse what is malformed, before anything is asked of anybody. deadline: in place of the request's."""
        canonical(request.namespace)
        split(request.path, request.operation)
        request_data.check(request)
        timeout_s = request.timeout_s
        if request.request_id is not None:
            idempotency.check(request.request_id)
            request_id = idempotency.aged(request.request_id, self._waited_s())
            if request_id is not request.request_id:
                request = msgspec.structs.replace(request, request_id=request_id)
            timeout_s = min(timeout_s, (idempotency.PROPOSE_AGE_MS_MAX - request_id.age_ms) / 1000)
        return Call(
            request, deadline or Deadline(timeout_s), AuditTrail(self._audit, request, self._runtime.now, self._node_id)
        )

    async def _limit(self, call: Call) -> None:
        """Count the request at the node that a client sent it to. Raises Overloaded."""
        txn = call.begun = self._committer.transaction()
        if self._rate_limiter is None or call.request.forwarded_by:
            return
        refused = await self._rate_limiter.admit(call.request, txn)
        if refused is None:
            return
        if refused.audit:
            await call.trail.prepare(self._committer.transaction())
            await call.trail.outcome(error=refused.error)
        raise refused.error

    @abstractmethod
    async def _write(self, call: Call) -> Response:
        """Have the leader do what may write."""

    @abstractmethod
    async def _on_leader(self, call: Call) -> Response:
        """Make one attempt to commit a write, here or on the leader."""

    @abstractmethod
    async def _retry_write(self, call: Call) -> Response:
        """Retry a write whose outcome is unknown."""

    def _gate(self) -> Barrier:
        """The open barrier. Raises Uninitialized or Sealed."""
        try:
            return self._barrier()
        except Unavailable:
            self.forget()
            raise

    async def _catch_up(self, call: Call) -> None:
        if call.request.consistency is not Consistency.STALE and not self._consensus.current():
            call.begun = None  # what it has seen may be over by then
            await self._until_current(call.deadline)

    async def _until_current(self, deadline: Deadline) -> None:
        """Wait until the state here holds all that was acknowledged. Raises NoLeader while there is time to say so, and
        Sealed at once: without a quorum a sealed node would wait for nothing."""
        self._gate()
        await self._consensus.read_barrier(timeout_s=min(deadline.remaining_s(), LEADER_WAIT_S))

    async def _audited(self, call: Call, work: Coroutine[Any, Any, T]) -> T:
        """Do the work within the deadline and record its outcome before anybody is answered."""
        try:
            result = await self._in_time(call, work)
        except asyncio.CancelledError:
            call.trail.abandoned()
            raise
        except (AuditFailed, NotLeader):
            raise  # not an outcome: another node will decide, or nothing can be recorded
        except HoldfastError as error:
            try:
                await call.trail.outcome(error=error)
            except AuditFailed:
                if not isinstance(error, OutcomeUnknown | Fatal):
                    raise
            raise  # that a write may have happened, or that the node must stop, is never hidden by the audit
        if isinstance(result, Response):
            try:
                await call.trail.outcome(response=result)
            except AuditFailed:
                if not call.committed:
                    raise
                raise OutcomeUnknown(
                    "the write took effect and no audit device recorded its outcome: see to the audit devices, then "
                    "retry with the same request id for the answer"
                ) from None
        return result

    async def _in_time(self, call: Call, work: Coroutine[Any, Any, T]) -> T:
        try:
            return await call.deadline.within(work, self._consensus.overdue, self._alarms)
        except TimeoutError:
            if call.deadline.sent:
                raise OutcomeUnknown(
                    "the deadline passed while the write was under way: retry with the same request id"
                ) from None
            raise Unavailable(
                "the deadline passed before anything was changed: try again, or allow more time"
            ) from None
