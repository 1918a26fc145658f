"""The request path, shared by all gateways and by requests that another node forwarded.

    seal check -> leader (writes) or read barrier (reads) -> token -> policy -> audit -> handler in a transaction
               -> propose (writes) -> audit -> response

This module does not depend on any particular engine, protocol or storage backend.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, TypeVar

import msgspec

from holdfast.cluster.alarms import Alarms
from holdfast.cluster.raft.consensus import Consensus, Outcome, Role
from holdfast.cluster.runtime import Runtime
from holdfast.common import json_worker
from holdfast.common.tracebacks import drop_traceback
from holdfast.core import audit, tokens
from holdfast.core.access.engine import AccessAnalysisEngine
from holdfast.core.access.evaluator import Services
from holdfast.core.audit import AuditSource, AuditTrail
from holdfast.core.audit.trail import CANCELLED
from holdfast.core.audit_search.cluster import ClusterSearch
from holdfast.core.audit_search.engine import AuditSearchEngine
from holdfast.core.audit_search.node import NodeSearch
from holdfast.core.background.worker_pool import (
    AUTHENTICATED_WAITING_MAX,
    EXTERNAL_CALLS_MAX,
    UNAUTHENTICATED_NICE,
    WorkerPool,
)
from holdfast.core.identity.mfa.logins import mfa_mounts
from holdfast.core.imports.engine import ImportEngine
from holdfast.core.leases.engine import lease_mounts
from holdfast.core.logins.engine import lockout_mounts
from holdfast.core.mounts.diagnostics import Diagnostics
from holdfast.core.mounts.introspection import Introspection
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.router import Router, SystemMount
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.stored_names import StoredNames
from holdfast.core.mounts.system import system_mounts
from holdfast.core.mounts.table import new_mount
from holdfast.core.namespaces import canonical
from holdfast.core.namespaces.defaults import initialize_namespace
from holdfast.core.namespaces.engine import namespace_mounts
from holdfast.core.network.engine import network_mounts
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.network.matching import find_problem
from holdfast.core.pipeline import idempotency, request_data
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Call, Forwarder, HandOver, Limits, MainProcess
from holdfast.core.pipeline.committer import REJECTED, Committer
from holdfast.core.pipeline.contention import RecordQueues
from holdfast.core.pipeline.contexts import Contexts
from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.pipeline.deferral import Deferral
from holdfast.core.pipeline.effect_guard import EffectGuard
from holdfast.core.pipeline.inspector import Inspector
from holdfast.core.pipeline.node_operations import ActionRunner
from holdfast.core.pipeline.postprocess import Postprocessor, add_lenient_fields
from holdfast.core.pipeline.shield import Shield
from holdfast.core.pipeline.side_effects import SideEffectRunner
from holdfast.core.pipeline.unique_names import UniqueNames
from holdfast.core.pipeline.write_path import WritePath, refusal_error, run
from holdfast.core.pipeline.write_retries import WriteRetries
from holdfast.core.plugin import Caller, Engine, HandlerContext, StorageView
from holdfast.core.plugin.times import LONGEST_TTL_S, rfc3339
from holdfast.core.policy import Policy
from holdfast.core.policy.approvals import approval_mounts
from holdfast.core.policy.engine import policy_mounts
from holdfast.core.policy.imported import policy_import_mounts
from holdfast.core.policy.passwords import password_mounts
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.policy.validation import validation_mounts
from holdfast.core.quotas.engine import quota_mounts
from holdfast.core.quotas.leases import LeaseQuotas
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.reads.batch import ReadBatch
from holdfast.core.reads.coalescer import READS_PER_ITERATION_MAX, ReadCoalescer
from holdfast.core.request import Consistency, Request, Response
from holdfast.core.tokens.access_keys import Signer, signer_of, signer_with
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.vault_mode.engine import vault_mode_mount
from holdfast.core.watch.subject import Access, access_of
from holdfast.core.wrapping.engine import wrapping_mounts
from holdfast.proto.errors import (
    AuditFailed,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NamespaceLocked,
    NoLeader,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Batch
from holdfast.storage.cache import BUDGET_BYTES, RecordCache
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction

T = TypeVar("T")

LEADER_WAIT_S = 10.0
"""The maximum time that a read waits for a leader. A failover takes a few seconds and the client can retry. Without
this limit the client would time out first and never learn the cause.
"""

_UNDELIVERED = (NotLeader, NoLeader, Unavailable)
"""Errors (these exact classes) after which a forwarded request was certainly not appended and may be retried."""

_IS_AUDITED = "is-audited"
"""The cache name of whether an audit device is enabled. Without one, a write saves the cost of its own task."""

_REJECTED_BY = "rejected_by"
"""The error detail that distinguishes the leader's own Unavailable from a request that never reached the leader."""


class _MustWrite(Exception):
    """The request must take the write path on the leader.

    Raised for a read whose token has a use limit, whose response is to be wrapped, or whose handler writes, and for an
    UPDATE that turns out not to be read-only.
    """


class Core:
    """Constructs the stages of the request path and runs requests through them.

    barrier: returns the open barrier; raises Uninitialized or Sealed.
    audit_search: searches the audit logs. Without it, a search finds no device that it can read.
    system: additional system mounts.
    check_side_effects: raises Unavailable while this cluster must not change external systems.
    check_disk_space: raises NoSpace when secrets engines must not store more data.
    waited_s: returns how long a request may have waited unread (`SuspensionDetector`).
    longest_ttl_s, default_ttl_s: the system's maximum and default TTL. A default of 0 means none.
    api_url: the URL that this node advertises to clients.
    cache_bytes: the memory budget of the cache.
    main: given in a worker process (server/workers/DESIGN.md), to serve what needs the state of the whole node.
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
        audit_search: ClusterSearch | None = None,
        system: Sequence[SystemMount] = (),
        runtime: Runtime,
        lease_quotas: LeaseQuotas,
        policy: Policy | None = None,
        limits: Limits | None = None,
        rate_limiter: RateLimiter | None = None,
        network: NetworkGuard | None = None,
        check_disk_space: Callable[[], None] = lambda: None,
        check_side_effects: Callable[[], None] = lambda: None,
        waited_s: Callable[[], float] = lambda: 0.0,
        longest_ttl_s: int = LONGEST_TTL_S,
        default_ttl_s: int = 0,
        api_url: str = "",
        cache_bytes: int = BUDGET_BYTES,
        main: MainProcess | None = None,
    ) -> None:
        self._main = main
        self._node_id = node_id
        self._waited_s = waited_s
        self._consensus = consensus
        self._barrier = barrier
        policies = StoredPolicies()
        methods, batch = methods or {}, BatchTokens(self._gate)
        documents = Introspection(policies, lambda table, scope: router.mounted(table, scope))
        mounts = [*system_mounts(engines, methods, batch), *password_mounts(), *policy_import_mounts()]
        mounts += policy_mounts(policies, batch, lambda *query: router.find(*query))
        network = network or NetworkGuard(runtime=runtime)
        mounts += [*lockout_mounts(), *network_mounts(network, node_id, self._find_rule_problem), *namespace_mounts()]
        mounts += lease_mounts(engines, check_side_effects)
        search = audit_search or ClusterSearch(NodeSearch(node_id, {}, lambda: self._committer.transaction()))
        analysis = Services(
            policies, batch, search, lambda *query: router.find(*query), lambda *query: router.mounted(*query)
        )
        mounts += [*AuditSearchEngine(search).mounts(), *AccessAnalysisEngine(analysis).mounts()]
        mounts += [*validation_mounts(policies), vault_mode_mount(analysis)]
        mounts += [
            *quota_mounts(lease_quotas),
            *wrapping_mounts(),
            *mfa_mounts(),
            *approval_mounts(),
            *documents.mounts(),
            *StoredNames(engines, lambda *query: router.find(*query)).mounts(),
            *Diagnostics(lambda table, scope: router.mounted(table, scope)).mounts(),
            *ImportEngine(lambda: self.secondary.primary is not None).mounts(),
            *system,
        ]
        self._router = router = Router(engines, mounts, methods)
        self._forwarder = forwarder
        self._audit = audit
        self._runtime = runtime
        self._limits = limits or Limits()
        contexts = Contexts(
            EffectGuard(router, policy or policies, network, runtime),
            workers=WorkerPool(waiting_max=AUTHENTICATED_WAITING_MAX),
            unauthenticated=WorkerPool(name="unauthenticated", nice=UNAUTHENTICATED_NICE),
            outside=WorkerPool(running_max=EXTERNAL_CALLS_MAX, name="outside"),
            runtime=runtime,
            longest_ttl_s=longest_ttl_s,
            default_ttl_s=default_ttl_s,
            api_url=api_url,
        )
        self._admission = Admission(
            node_id,
            router,
            policy or policies,
            batch=batch,
            contexts=contexts,
            network=network,
            runtime=runtime,
            main=main,
            rate_limiter=rate_limiter,
        )
        self._cache = RecordCache(budget_bytes=cache_bytes)
        consensus.subscribe(self._cache.applied)
        self._committer = Committer(
            consensus, gate=self._gate, cache=self._cache, runtime=runtime, limits=self._limits, main=main
        )
        self.inspector = Inspector(self._admission, self._committer, self._accept)
        self._coalescer = ReadCoalescer(
            self._new_batch,
            self._admission.decision_cache,
            self._cache,
            rate_limiter,
            lambda: consensus.overdue(),
            self._gate,
        )
        acting = SideEffectRunner(self._committer, runtime, check_side_effects)
        self._writes = WritePath(
            self._admission,
            self._committer,
            Postprocessor(batch, lease_quotas, acting, runtime),
            acting,
            runtime=runtime,
            limits=self._limits,
            check_disk_space=check_disk_space,
            deferral=Deferral(engines, self._gate),
            unique_names=UniqueNames(engines),
            in_worker=main is not None,
        )
        self._shield = Shield(runtime.on_fatal)
        self._actions = ActionRunner(
            node_id,
            consensus=consensus,
            forwarder=forwarder,
            admission=self._admission,
            committer=self._committer,
            accept=self._accept,
            write=self._write,
            audited=self._audited,
            shield=self._shield,
            gate=self._gate,
        )
        self._retries = WriteRetries(
            consensus, runtime, attempt=self._on_leader, retry=self._retry_write, pause=self._committer.pause
        )
        self.secondary = self._writes.secondary
        self.refuse: Callable[[], None] | None = None
        """A function that raises the error for every request while this cluster serves none; otherwise None.

        Node operations, such as sealing or promotion, are exempt.
        """
        self.check_retry: Callable[[int], None] | None = None
        """Called with the age of a retry in milliseconds. Raises if the outcome of the first attempt may have been
        lost. None if outcomes are always known.
        """
        self.on_forget: Callable[[], None] = lambda: None
        """Called when the caches are cleared, so that worker processes clear theirs."""
        self._rate_limiter = rate_limiter
        self._methods = methods
        self._lease_quotas = lease_quotas
        self._in_flight = 0
        self._alarms = Alarms()

    async def handle(self, request: Request) -> Response:
        """Serve a request, within its timeout plus the deadline of the audit devices.

        Raises a HoldfastError if the request fails; Fatal means that the node must stop. A failed write has not taken
        effect, unless the error is OutcomeUnknown. In that case it may have taken effect or may still do so, and a
        retry with the same request id is applied at most once.
        """
        if request.authenticate_only:
            await self._authenticate(request)
            return Response()
        if not request.leave and (action := self._router.action(request)) is not None:
            return await self._actions.handle(request, action)
        if request.data and request_data.has_many_values(request):
            request = await self._prepare(request)
        self._check_serving()
        if self._in_flight >= self._limits.in_flight_max:
            raise Overloaded("too many requests are in flight on this node: back off or use another node")
        if not request.leave and self._router.may_read(request):
            try:
                (response,) = await self.read_all((request,))
            except Unavailable:
                self._accept(request)  # report a malformed request as malformed, in any node state
                raise
            if isinstance(response, HoldfastError):
                raise response
            return response
        call = self._accept(request)
        if self.check_retry is not None and call.request.request_id is not None and call.request.request_id.age_ms:
            self.check_retry(call.request.request_id.age_ms)
        self._in_flight += 1
        try:
            await self._apply_rate_limit(call)
            return add_lenient_fields(call, await self._write(call))
        finally:
            self._in_flight -= 1

    async def _authenticate(self, request: Request) -> None:
        """Check only the token of a request, for a gateway that is about to parse a large request body.

        If the token is valid, return. The gateway then sends the complete request, which is rate-limited, authorized
        and audited as usual. Otherwise reject the request on this node, even on a follower, so that the leader never
        sees it.
        """
        self._check_serving()
        call = self._accept(request)
        with contextlib.suppress(Unauthenticated):
            await self._committer.current(call, self._admission.recognize)
            return
        await self._apply_rate_limit(call)
        await self._catch_up(call)  # the token may be newer than this node's state

        async def decide(call: Call, txn: Transaction) -> None:
            await self._admission.identify(call, txn)
            try:
                await self._admission.recognize(call, txn)
            except Unauthenticated:  # on a path that needs no token
                raise InvalidArgument(
                    "the request body is too large, or has too many values, for a request without a valid"
                    " token: send a smaller body",
                    field="data",
                ) from None

        await self._audited(call, self._committer.current(call, decide))

    async def serve_unauthenticated(self, request: Request) -> Response:
        """Serve a write whose credential is in its data and is verified by the handler, without a token or policy
        check.

        Only for the server's own use, on the leader. The caller must rate-limit unauthenticated clients. Raises the
        same errors as `handle`, and NotLeader.
        """
        self._check_serving()
        call = self._accept(request)
        call.unauthenticated = True
        self._gate()
        status = self._consensus.status()
        if status.role is not Role.LEADER:
            raise NotLeader("this node is not the leader", details={"leader_id": status.leader_id})
        if not status.ready:
            await self._consensus.read_barrier(timeout_s=call.deadline.remaining_s())
        return await self._commit(call)

    @property
    def write_queues(self) -> RecordQueues:
        """The queues of contended records and folders, which the batches of performance secondaries also observe."""
        return self._committer.queues

    async def commit_for_worker(self, batch: Batch, lock_key: str, timeout_s: float) -> Outcome:
        """Propose a batch that a worker process evaluated. Raises Sealed and the errors of `Consensus.propose`.

        The outcome is also a conflict if this process must evaluate the request itself, as on a follower.
        """
        self._gate()
        if self.refuse is not None:
            return REJECTED
        return await self._writes.commit_for_worker(batch, lock_key, timeout_s)

    def allowed(self, request: Request, *, asks: bool = True) -> AbstractAsyncContextManager[Caller]:
        """Authorize and audit an operation that a gateway performs itself (see `ActionRunner.allowed`).

        asks: whether to enforce a policy's MFA and approval requirements here. If False, a later step must enforce
            them.
        """
        return self._actions.allowed(request, asks=asks)

    async def access(
        self,
        request: Request,
        *,
        before: Access | None = None,
        check: Callable[[HandlerContext, StorageView], Awaitable[None]] | None = None,
    ) -> Access:
        """Authorize a watch on a read or list path. Return what it may watch and the records that the decision read.

        The check is audited like a read. Raises the same errors as `handle`.
        before: the previous authorization, when an open watch is checked again. If access is still allowed, there is
            then no audit entry and no MFA check.
        check: the engine's own access check. The records that it reads are left out of the result, because every write
            to the watched object would otherwise invalidate the authorization.
        """
        self._check_serving()
        call = self._accept(request)
        watch_request = msgspec.structs.replace(request, data={"watch": True})
        call.trail = AuditTrail(self._audit, watch_request, self._runtime.now, self._node_id)
        if before is None:
            await self._apply_rate_limit(call)
        else:
            call.settled = before.settled
        await self._catch_up(call)

        async def decide(call: Call, txn: Transaction) -> Access:
            token = await self._admission.identify(call, txn)
            if self._admission.consumes_use(call):
                raise FailedPrecondition(
                    "a token with a use limit cannot start a watch: use a token without `num_uses`"
                )
            admitted = await self._admission.route(call, txn, token, stream=True)

            def context() -> HandlerContext:
                return self._admission.context_of(call, self._committer.transaction(), admitted.route, token, ())

            if check is not None:
                await check(admitted.context, self._committer.transaction().view(admitted.route.view_prefix))
            if before is None:
                await call.trail.decision()
            return access_of(admitted, txn, call.settled, context)

        access = await self._actions.with_authorization(
            call, lambda: self._audited(call, self._committer.current(call, decide))
        )
        if before is None:
            await call.trail.outcome(response=Response())
        return access

    async def signer(self, key_id: str, token: str) -> Signer | None:
        """Return the signing credentials for an access key, or for `token` if the request included one; None if
        unknown.

        The gateway verifies the signature and then sends the request with the signer's token.
        """
        self._gate()
        txn = self._committer.transaction()
        return await (signer_with(txn, token) if token else signer_of(txn, key_id))

    async def create_root_token(self, txn: Transaction) -> str:
        """Store and return a new root token. Used by key share ceremonies such as generate-root."""
        return await tokens.create_root(
            txn.view(tokens.tokens_prefix(ROOT)), now=self._runtime.now(), random_bytes=self._runtime.random_bytes
        )

    async def bootstrap(self, txn: Transaction, *, replaceable: bool = True) -> str:
        """Initialize a new cluster with the `secret/` mount, the token salt, the audit key and a root token.

        Returns the root token, which cannot be retrieved later.
        replaceable: enabling an engine at `secret/` replaces the mount as long as it is unused.
        """
        now = self._runtime.now()
        kv = new_mount(
            engine="kv",
            created=rfc3339(now),
            options={"version": "2"},
            description="key/value secret storage",
            random_bytes=self._runtime.random_bytes,
        )
        kv = msgspec.structs.replace(kv, unused=replaceable)
        initialize_namespace(txn, ROOT, {"secret/": kv}, self._runtime.random_bytes)
        audit.create_key(txn.view(audit.AUDIT_PREFIX), self._runtime.random_bytes)
        return await self.create_root_token(txn)

    def forget(self) -> None:
        """Clear all caches of decrypted data. Call this when the node is sealed or its state is replaced."""
        self._cache.forget()
        self._admission.forget()
        self._actions.forget()
        self._lease_quotas.forget()
        self._writes.forget()
        self.on_forget()

    def stop_serving(self, refuse: Callable[[], None] | None, check_tokens: Callable[[], None] | None) -> None:
        """Make this node reject requests, as on a disaster recovery secondary.

        Requests fail with the error that `refuse` raises, and token-authorized node operations (such as sealing) with
        the error that `check_tokens` raises. Pass None for both to resume serving.
        """
        if refuse != self.refuse:
            self.refuse, self._actions.check_tokens = refuse, check_tokens
            self.forget()

    async def _find_rule_problem(self, scope: Scope, path: str) -> str:
        return await find_problem(self._committer.transaction(), scope, path, self._router.patterns)

    # --- reads

    async def read_all(self, requests: Sequence[Request]) -> list[Response | HoldfastError]:
        """Serve a batch of reads from this node's state. Return, for each, its response or the error that `handle`
        would raise.

        All reads share the first one's deadline. Raises Fatal, Sealed if the node is sealed before they complete, and
        read barrier errors unless all reads allow stale data.
        """
        if not requests:
            return []
        self._check_serving()
        timeout_s, deadline = requests[0].timeout_s, None
        self._in_flight += len(requests)
        try:
            if not self._consensus.current() and any(
                request.consistency is not Consistency.STALE for request in requests
            ):
                deadline = Deadline(timeout_s)
                await self._until_current(deadline)
            if (
                len(requests) == 1
                and timeout_s > 0
                and (response := await self._coalescer.serve(requests[0])) is not None
            ):
                return [response]
            responses = await self._read_batch(self._new_batch(requests), deadline or Deadline(timeout_s))
        finally:
            self._in_flight -= len(requests)
        self._gate()  # withhold the responses if the node was sealed during the audit write
        return responses

    def _new_batch(self, requests: Sequence[Request]) -> ReadBatch:
        begin = self._committer.transaction
        return ReadBatch(requests, self._admission, self._accept, begin, self._runtime.now, self._node_id)

    async def _read_batch(self, batch: ReadBatch, deadline: Deadline) -> list[Response | HoldfastError]:
        try:
            pending: Sequence[int] = range(len(batch.requests))
            if len(pending) > 1:  # a single read has already missed the response cache
                await self._run_tier(batch, batch.serve_cached_responses, pending, deadline)
                pending = [index for index in pending if batch.responses[index] is None]
            for first in range(0, len(pending), READS_PER_ITERATION_MAX):
                if first:
                    await asyncio.sleep(0)  # yield to other tasks
                indexes = pending[first : first + READS_PER_ITERATION_MAX]
                await self._run_tier(batch, batch.serve_cached_decisions, indexes, deadline)
                for index in indexes:
                    if batch.responses[index] is None:
                        batch.responses[index] = await self._read_uncached(index, deadline, batch)
        finally:
            batch.begin_recording()
        return await batch.recorded()

    async def _run_tier(
        self,
        batch: ReadBatch,
        response: Callable[[Sequence[int]], Coroutine[Any, Any, None]],
        indexes: Sequence[int],
        deadline: Deadline,
    ) -> None:
        """Try to serve some reads of a batch from one cache: cached responses or cached authorization decisions.

        The reads that miss are evaluated individually later.
        """
        if await batch.begin_iteration(self._rate_limiter):
            with contextlib.suppress(TimeoutError, HandOver):
                await deadline.within(response(indexes), self._consensus.overdue, self._alarms)

    async def _read_uncached(self, index: int, deadline: Deadline, batch: ReadBatch) -> Response | HoldfastError:
        """Evaluate one read and return its response or error. Its audit entries are written with those of the batch."""
        try:
            request = batch.requests[index]
            # A read with a request id may become a write, which must not be proposed after the id expires.
            call = self._accept(request, deadline if request.request_id is None else None)
            await self._apply_rate_limit(call)
            try:
                response = await self._within_deadline(
                    call, self._committer.current(call, self._evaluate_read, call.begun)
                )
            except asyncio.CancelledError:
                call.trail.abandoned()
                raise
            except _MustWrite:
                call.begun = None  # do not reuse the read's transaction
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
                raise _MustWrite
        else:
            admitted = self._admission.admit_cached(call, txn) or await self._admit_read(call, txn)
        return await self._respond(call, txn, admitted)

    async def _respond(self, call: Call, txn: Transaction, admitted: Admitted) -> Response:
        """Run the handler of an authorized read."""
        call.trail.decided(at=admitted.context.now)
        response = await run(txn, admitted)
        if txn.writes and admitted.route.spec.reads:
            raise _MustWrite
        assert not txn.writes, "a read handler wrote to storage"
        needs_write = response.lease is not None or response.act is not None
        assert not needs_write, "a read handler returned a lease or a side effect: its operation must declare `writes`"
        return response

    async def _admit_read(self, call: Call, txn: Transaction) -> Admitted:
        try:
            token = await self._admission.identify(call, txn)
        except (PermissionDenied, NamespaceLocked):
            if self._admission.consumes_use(call):  # a denied request also consumes a use
                raise _MustWrite from None
            raise
        if call.request.wrap_ttl_s or self._admission.consumes_use(call):
            raise _MustWrite
        if isinstance(call.found, NotFound) and call.request.operation.writes and self.secondary.primary is not None:
            raise _MustWrite  # the mount may not have arrived from the primary yet
        admitted = await self._admission.route(call, txn, token)
        if admitted.route.spec.writes:
            raise _MustWrite
        return admitted

    # --- writes

    async def _write(self, call: Call) -> Response:
        """Commit a write on the leader. If the write approved a pending node operation, run it afterwards."""
        if (begun := self._actions.begun(call.request)) is not None:
            return await self._audited(call, self._actions.repeated(call, begun))
        request = call.request  # without the id that this process may generate
        try:
            response = await (self._retries.write(call) if self._needs_own_id(request) else self._on_leader(call))
        except HandOver:
            return await self._hand_over(call, request)
        return await self._actions.resume(call.request, response) if response.granted else response

    async def _hand_over(self, call: Call, request: Request) -> Response:
        """Have the main process serve a request that this worker process has accepted and counted."""
        assert self._main is not None, "only a worker process hands a request over"
        timeout_s = call.deadline.remaining_s()
        return await self._main.handle(msgspec.structs.replace(request, timeout_s=timeout_s, counted=True))

    def _needs_own_id(self, request: Request) -> bool:
        """Return whether this node generates a request id for a write that has none, so that it can retry the write.

        It does not for a login or a wrapped response on a performance secondary that may contain 0.2.0 nodes. Such a
        write may be committed in two parts, and a leader that runs 0.2.0 would answer the retry without committing the
        second part.
        """
        if not request.node_retries or request.request_id is not None or request.leave:
            return False
        if self.secondary.primary is None or self.secondary.primary.resumes_writes:
            return True
        return not (request.wrap_ttl_s or not request.token or "auth/" in request.path)

    async def _retry_write(self, call: Call) -> Response:
        """Return the recorded response of an earlier attempt, or else make another attempt.

        The record is returned without authorizing the request again. The caller is still waiting for the attempt that
        was authorized, and that attempt may have used up or revoked the token."""
        await self._until_current(call.deadline)
        recorder = call.recorder(self._gate())
        assert recorder is not None, "a write is retried only under a request id"
        recorded = await self._consensus.duplicate_of(recorder.key)
        if recorded is None:
            return await (self._on_leader(call) if self._main is None else self._hand_over(call, call.request))

        async def replay() -> Response:
            with contextlib.suppress(Unauthenticated, PermissionDenied, NamespaceLocked, HandOver):
                await self._committer.current(call, self._admission.identify)  # for the audit entries
            call.committed = True
            return await recorder.open(recorded)

        response = await self._audited(call, replay())
        if response.refusal:
            raise refusal_error(response)
        return response

    async def _on_leader(self, call: Call) -> Response:
        """Commit locally or forward to the leader. Retry until the deadline as long as nothing was appended."""
        if call.request.as_stored:  # the response may be stored or forwarded
            call.request = msgspec.structs.replace(call.request, as_stored=False)
        if self._main is not None:
            if not self._main.accepts_batches:
                raise HandOver
            return await self._commit(call)
        clock = asyncio.get_running_loop().time
        handed_over_at = clock() + self._limits.hand_over_s
        for attempt in itertools.count():
            if await self._is_leader(call):
                try:
                    return await self._commit(call)
                except NotLeader:
                    pass
                except Unavailable as error:
                    if call.request.forwarded_by and type(error) is Unavailable:
                        error.details[_REJECTED_BY] = self._node_id
                    raise
            elif (leader_id := self._consensus.leader_id()) == self._node_id:
                pass  # just elected
            elif call.request.forwarded_by:
                raise NotLeader("this node is not the leader", details={"leader_id": leader_id})
            elif not leader_id:
                raise NoLeader("no leader is known: an election is in progress or quorum is lost; retry the request")
            else:
                try:
                    forwarding = self._forwarder.forward(leader_id, await self._forwarded(call))
                    if call.request.node_retries and call.request.request_id is not None:
                        return await self._retries.until_leader_changes(leader_id, forwarding)
                    return await forwarding
                except Unavailable as error:
                    if isinstance(error, Sealed) or _REJECTED_BY in error.details:
                        # A sealed leader transfers leadership, and a new leader is fenced until its secondaries have
                        # reported. If the condition lasts, the client needs the leader's reason.
                        if clock() >= handed_over_at:
                            raise
                    elif type(error) not in _UNDELIVERED:
                        raise
            await self._committer.pause(call, attempt)
            self._gate()
        raise AssertionError("unreachable code: the write retry loop ends only by returning or raising")

    async def _commit(self, call: Call) -> Response:
        """Commit a write here and audit its outcome. Once an audited write is proposed, its caller cannot cancel it."""
        if (is_audited := self._cache.value(_IS_AUDITED)) is None:
            txn = self._committer.transaction()
            is_audited = (await self._audit.current(txn)).active
            txn.cache_put(_IS_AUDITED, is_audited)
        if not is_audited:
            return await self._audited(call, self._writes.commit(call))
        return await self._shield.run(lambda: self._audited(call, self._writes.commit(call)), lambda: call.proposed)

    async def _is_leader(self, call: Call) -> bool:
        """Return whether this node is the leader. If so, it has applied everything committed in earlier terms."""
        if self._consensus.settled(()) is not None:  # equivalent to status(), at 1% of the cost
            return True
        if self._consensus.leader_id() != self._node_id:
            return False
        status = self._consensus.status()
        if status.role is Role.LEADER and not status.ready:
            await self._consensus.read_barrier(timeout_s=call.deadline.remaining_s())
        return status.role is Role.LEADER

    async def _forwarded(self, call: Call) -> Request:
        request = call.request
        if request.unique_name and await self._committer.transaction().feature_level() < FeatureLevel.V0_4:
            request = msgspec.structs.replace(request, unique_name=False)  # an older leader would reject the field
        return msgspec.structs.replace(request, forwarded_by=self._node_id, timeout_s=call.deadline.remaining_s())

    # --- shared by reads and writes

    def _check_serving(self) -> None:
        if self.refuse is not None:
            self.refuse()

    async def _prepare(self, request: Request) -> Request:
        """Check and encode data with many values in a thread, so that `_accept` and later steps need not."""
        deadline = idempotency.start_deadline(request.request_id, request.timeout_s)
        request = await json_worker.run(request_data.prepare, request)
        return msgspec.structs.replace(request, timeout_s=deadline.remaining_s())

    def _accept(self, request: Request, deadline: Deadline | None = None) -> Call:
        """Validate a request and create the object that tracks it. deadline: overrides the request's timeout."""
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

    async def _apply_rate_limit(self, call: Call) -> None:
        """Apply rate limits, on the node that received the request from the client. Raises Overloaded."""
        txn = call.begun = self._committer.transaction()
        if self._rate_limiter is None or call.request.forwarded_by or call.request.counted:
            return
        refused = await self._rate_limiter.admit(call.request, txn, methods=self._methods)
        if refused is None:
            return
        if refused.audit:
            await call.trail.prepare(self._committer.transaction())
            await call.trail.outcome(error=refused.error)
        raise refused.error

    def _gate(self) -> Barrier:
        """Return the open barrier. Raises Uninitialized or Sealed."""
        try:
            return self._barrier()
        except Unavailable:
            self.forget()
            raise

    async def _catch_up(self, call: Call) -> None:
        if call.request.consistency is not Consistency.STALE and not self._consensus.current():
            call.begun = None  # its reads may be outdated after the wait
            await self._until_current(call.deadline)

    async def _until_current(self, deadline: Deadline) -> None:
        """Wait until this node has applied all acknowledged writes.

        Raises NoLeader before the client times out. Raises Sealed immediately, since without a quorum a sealed node
        would wait in vain.
        """
        self._gate()
        await self._consensus.read_barrier(timeout_s=min(deadline.remaining_s(), LEADER_WAIT_S))

    async def _audited(self, call: Call, work: Coroutine[Any, Any, T]) -> T:
        """Await `work` within the deadline, and audit its outcome before returning."""
        try:
            result = await self._within_deadline(call, work)
        except asyncio.CancelledError:
            call.trail.abandoned()
            if not call.proposed:
                call.trail.close(CANCELLED)
            raise
        except NotLeader as error:
            call.trail.close(error.reason)  # another node will decide
            raise
        except AuditFailed:
            raise
        except HoldfastError as error:
            try:
                await call.trail.outcome(error=error)
            except AuditFailed:
                if not isinstance(error, OutcomeUnknown | Fatal):
                    raise
            raise  # an audit failure must not hide an unknown outcome or a fatal error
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

    async def _within_deadline(self, call: Call, work: Coroutine[Any, Any, T]) -> T:
        try:
            return await call.deadline.within(work, self._consensus.overdue, self._alarms)
        except TimeoutError:
            if call.deadline.sent:
                raise OutcomeUnknown(
                    "the deadline passed while the write was in progress: retry with the same request id"
                ) from None
            raise Unavailable(
                "the deadline passed before anything was changed: retry, or increase the timeout"
            ) from None
