"""The request path, shared by all gateways and by requests that another node forwarded.

    seal check -> read barrier (except for a write on the leader) -> token -> policy -> audit
               -> handler in a transaction -> the leader orders the batch (writes) -> audit -> response

This module does not depend on any particular engine, protocol or storage backend.
"""

import contextlib
import dataclasses
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.common.json_codec import is_expensive_value
from holdfast.core import audit, tokens
from holdfast.core.assembly import Guards, Plugins, Settings, build_router
from holdfast.core.audit import AuditSource
from holdfast.core.fairness.budget import current_account
from holdfast.core.identity.oidc.issuer import store_cluster_address
from holdfast.core.measurements import Measurements
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import new_mount
from holdfast.core.namespaces.defaults import initialize_namespace
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.binary_requests import BinaryRequests
from holdfast.core.pipeline.call import Call, CallKind, Forwarder, MainProcess
from holdfast.core.pipeline.committer import Committer
from holdfast.core.pipeline.contention import RecordQueues
from holdfast.core.pipeline.contexts import Contexts
from holdfast.core.pipeline.deferral import Deferral
from holdfast.core.pipeline.dispatch import Dispatcher
from holdfast.core.pipeline.effect_guard import EffectGuard
from holdfast.core.pipeline.inspector import Inspector
from holdfast.core.pipeline.intake import Intake
from holdfast.core.pipeline.leader_link import LeaderLink, Submitter
from holdfast.core.pipeline.logins import Logins
from holdfast.core.pipeline.node_operations import ActionRunner
from holdfast.core.pipeline.postprocess import OnAcmeOrder, Postprocessor, add_lenient_fields
from holdfast.core.pipeline.probe import Probe
from holdfast.core.pipeline.remote import RemoteCommitter, RemoteWritePath
from holdfast.core.pipeline.role import NO_REPLICATION
from holdfast.core.pipeline.scheduled_requests import ScheduledRequests
from holdfast.core.pipeline.secondary import SecondaryWrites
from holdfast.core.pipeline.shield import Shield
from holdfast.core.pipeline.side_effects import SideEffectRunner
from holdfast.core.pipeline.slots import RequestSlots
from holdfast.core.pipeline.submission import BatchReceiver
from holdfast.core.pipeline.unique_names import UniqueNames
from holdfast.core.pipeline.write_path import WritePath, WriteStages
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.hooks import hooks_by_type
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.reads.batch import BatchReader
from holdfast.core.reads.cache_check import CACHE_ADMISSION, CACHE_CHECK, CacheCheck
from holdfast.core.reads.decision_cache import DecisionCache, OnAuthorized
from holdfast.core.reads.forwarding import ReadForwarder
from holdfast.core.reads.read_check import ReadCheck
from holdfast.core.reads.read_path import Decline, MustWrite, ReadPath
from holdfast.core.reads.watch_authorization import RequestCheck, WatchAuthorizer
from holdfast.core.request import Request, Response
from holdfast.core.scheduling.worker_pool import WORKER_NICE, WorkerPool
from holdfast.core.tokens.access_keys import Signer, signer_of, signer_with
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.watch.subject import Access
from holdfast.proto.errors import (
    HoldfastError,
    InvalidArgument,
    NotLeader,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.barrier import Barrier
from holdfast.storage.cache import RecordCache
from holdfast.storage.transaction import Transaction


class Core:
    """Constructs the stages of the request path and runs requests through them.

    barrier: returns the open barrier; raises Uninitialized or Sealed.
    submitter: sends batches to the leader. Without it, a follower forwards every write.
    main: given in a worker process (server/workers/DESIGN.md), to serve what needs the state of the whole node.
    on_clear: called when the caches are cleared, so that worker processes clear theirs.
    """

    def __init__(
        self,
        *,
        node_id: str,
        consensus: Consensus,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        audit: AuditSource,
        plugins: Plugins,
        guards: Guards,
        settings: Settings,
        forwarder: Forwarder,
        submitter: Submitter | None = None,
        main: MainProcess | None = None,
        on_clear: Callable[[], None] = lambda: None,
        on_authorized: OnAuthorized = lambda _token, _now: None,
        on_acme_order: OnAcmeOrder = lambda *_: None,
        measurements: Measurements | None = None,
    ) -> None:
        self._measurements = measurements or Measurements()
        self._node_id = node_id
        self._consensus = consensus
        self._barrier = barrier
        self._runtime = runtime
        self._plugins = plugins
        self._guards = guards
        self._settings = settings
        self._on_clear = on_clear
        self._on_authorized = on_authorized
        self._on_acme_order = on_acme_order
        self._in_flight = 0
        self._shield = Shield(runtime.on_fatal)

        self._build_intake(audit, in_worker=main is not None)
        self._build_admission()
        self._build_write_stages()
        self._build_dispatcher(forwarder, submitter, main)
        self._actions = ActionRunner(self._intake, self._admission, forwarder, self._dispatcher.authorize, self._shield)
        batch = BatchReader(self._intake, self._admission.decision_cache, self._router)
        read_forwarder = ReadForwarder(self._intake, self._dispatcher, self._write, self._hand_over)
        self._reads = ReadPath(self._intake, self._admission, batch, self._write, self._hand_over, read_forwarder)
        read_check = ReadCheck(self._intake, self._admission)
        self._watch_authorizer = WatchAuthorizer(self._intake, self._admission, self._actions, read_check)
        self.allowed = self._actions.allowed
        self.transaction = self._committer.transaction
        self.inspector = Inspector(self._admission, self._committer, consensus)
        self._cache_check = CacheCheck(self._intake, self._admission, self.inspector, read_check)
        self.probe = Probe(self._intake, self._admission)
        self.scheduled_requests = ScheduledRequests(self._intake, self._admission)
        self._slots = RequestSlots(self.inspector, settings.limits)
        guards.limits.add(self._slots.share)

    def _build_intake(self, audit: AuditSource, *, in_worker: bool) -> None:
        guards = self._guards
        limits = self._settings.limits
        self._cache = RecordCache(budget_bytes=self._settings.cache_bytes, counts=self._measurements.cache)
        self._consensus.subscribe(self._cache.applied)
        self.write_queues = guards.write_queues or RecordQueues(limits)
        self._committer = Committer(
            self._consensus, self._gate, self._cache, self._runtime, limits, self.write_queues, guards.check_fence
        )
        self._intake = Intake(
            node_id=self._node_id,
            in_worker=in_worker,
            consensus=self._consensus,
            committer=self._committer,
            audit=audit,
            runtime=self._runtime,
            rate_limiter=guards.rate_limiter,
            methods=hooks_by_type(self._plugins.methods),
            gate=self._gate,
            check_leader=guards.check_leader,
            check_awake=guards.check_awake,
            role=guards.role,
            waited_s=guards.waited_s,
        )

    def _build_admission(self) -> None:
        guards = self._guards
        settings = self._settings
        runtime = self._runtime
        stored = StoredPolicies()
        batch = BatchTokens(self._gate)
        self._router = build_router(
            self._plugins, guards, self._intake, stored, batch, lambda *request: self.scheduled_requests.run(*request)
        )
        effects = EffectGuard(self._router, guards.policy or stored, guards.network, runtime)
        contexts = Contexts(
            effects,
            runtime,
            settings.longest_ttl_s,
            settings.default_ttl_s,
            settings.api_url,
            members=lambda: [peer.member for peer in self._consensus.status().peers],
        )
        if self._intake.in_worker:
            contexts.authenticated = WorkerPool(nice=WORKER_NICE)
        guards.limits.add(contexts.authenticated.share, contexts.public.share)
        self._admission = Admission(
            node_id=self._node_id,
            router=self._router,
            policy=effects.policy,
            batch=batch,
            decision_cache=DecisionCache(batch, self._on_authorized),
            contexts=contexts,
            network=guards.network,
            runtime=runtime,
            rate_limiter=guards.rate_limiter,
        )

    def _build_write_stages(self) -> None:
        guards = self._guards
        committer = self._committer
        admission = self._admission
        side_effects = SideEffectRunner(committer, guards.check_side_effects)
        token_locks = committer.limits.new_write_locks("token_locks")
        guards.limits.add(*side_effects.limits, token_locks.limit)
        methods = hooks_by_type(self._plugins.methods)
        postprocessor = Postprocessor(admission.batch, guards.lease_quotas, side_effects, self._on_acme_order, methods)
        backends = self._plugins.binary
        effects = admission.contexts.effects
        self._stages = WriteStages(
            admission,
            postprocessor,
            side_effects,
            SecondaryWrites(admission, committer, guards.role, token_locks),
            Deferral(self._plugins.engines, self._gate),
            UniqueNames(self._plugins.engines),
            Logins(committer),
            guards.check_disk_space,
            None if backends is None else BinaryRequests(backends, committer, postprocessor, effects),
        )

    def _build_dispatcher(self, forwarder: Forwarder, submitter: Submitter | None, main: MainProcess | None) -> None:
        intake = self._intake
        local = WritePath(self._stages, self._committer)
        receiver = BatchReceiver(intake, local.locks, self._guards.check_disk_space)
        self._guards.limits.add(self._committer.logins.limit)
        if main is None:
            self._guards.limits.add(local.locks.limit, self.write_queues.limit, receiver.limit)
        self.leader_link = link = LeaderLink(intake, forwarder, submitter, receiver)
        committer = RemoteCommitter(
            consensus=self._consensus,
            gate=self._gate,
            cache=self._cache,
            runtime=self._runtime,
            limits=self._settings.limits,
            queues=self.write_queues,
            check_fence=self._guards.check_fence,
            logins=self._committer.logins,
            node_id=self._node_id,
            upstream=main or link,
        )
        # Only the leader checks the disks, and only it contacts the primary.
        alone = dataclasses.replace(self._stages.secondary, role=lambda: NO_REPLICATION)
        remote = RemoteWritePath(self._stages._replace(secondary=alone, check_disk_space=lambda: None), committer)
        self._dispatcher = Dispatcher(
            intake, self._admission, local, remote, link, main, self._shield, committer.limits
        )

    def handle(self, request: Request) -> Coroutine[Any, Any, Response]:
        """Serve a request, within its timeout plus the deadline of the audit devices.

        Raises a HoldfastError if the request fails; Fatal means that the node must stop. A failed write has not taken
        effect, unless the error is OutcomeUnknown. In that case it may have taken effect or may still do so, and a
        retry with the same request id is applied at most once.
        """
        return self._serve(request, CallKind.CLIENT, self.check_serving)

    def handle_for_worker(self, request: Request) -> Coroutine[Any, Any, Response]:
        """Serve, like `handle`, a request that a worker process has counted against the rate limits and handed over."""
        return self._serve(request, CallKind.HANDED_OVER, self.check_serving)

    def handle_declared(self, request: Request) -> Coroutine[Any, Any, Response]:
        """Serve, like `handle`, a request of self-initialization, during which clients are rejected."""
        return self._serve(request, CallKind.CLIENT, self._check_role)

    async def read_for_follower(self, request: Request) -> Response | None:
        """Serve a forwarded read like `handle`. Return None, and change nothing, if it needs a write."""
        if self._router.may_read(request) and self._router.action(request) is None:
            with contextlib.suppress(MustWrite):
                return await self._serve(request, CallKind.FORWARDED_READ, self.check_serving)
        return None

    async def _serve(self, request: Request, kind: CallKind, check_serving: Callable[[], None]) -> Response:
        if (account := current_account()) is not None:
            account.request = request
        if (action := self._router.action(request)) is not None:
            if account is not None:
                account.uses_reserve = True
                account.has_effect |= request.operation.writes
            return await self._actions.handle(request, action)
        if request.data and is_expensive_value(request.data):
            request = await self._intake.prepare(request)
        check_serving()
        tenant = None
        result = None
        started_s = self._runtime.monotonic()
        self._in_flight += 1
        try:
            if self._in_flight > self._settings.limits.unshared_max:
                tenant, request = await self._slots.acquire(request)
                check_serving()
            if request.needs == CACHE_ADMISSION:
                return await self._cache_check.admit(request)
            if request.needs == CACHE_CHECK:
                if not await self.inspector.has_use_limit(request.token, request.remote_address):
                    return await self._cache_check.serve(request)
                request = msgspec.structs.replace(request, needs="")  # no cache holds a secret for such a token
            if self._router.may_read(request):
                try:
                    (response,) = await self._reads.serve((request,), kind)
                except Unavailable:
                    self._intake.accept(request)  # report a malformed request as malformed, in any node state
                    raise
                if isinstance(response, HoldfastError):
                    raise response
                result = response
                return result
            call = self._intake.accept(request, None, kind)
            self._check_retry(call.request)
            result = await self._write(call, await self._intake.apply_rate_limit(call))
            return result
        finally:
            self._in_flight -= 1
            if tenant is not None:
                self._slots.share.release(tenant)
            if kind is CallKind.CLIENT and not request.forwarded_by:
                self._measurements.request_done(request.path, result, self._runtime.monotonic() - started_s)

    async def _write(self, call: Call, begun: Transaction | None = None) -> Response:
        """Commit a write. If the write approved a pending node operation, run it afterwards."""
        await self._begin_effect(call.request)
        call = self._dispatcher.as_write(call)
        if (action := self._actions.begun(call.request)) is not None:
            response = await self._intake.audited(call, self._actions.repeated(call, action))
        elif (response := await self._dispatcher.write(call, begun)).granted:
            response = await self._actions.resume(call.request, response)
        return add_lenient_fields(call, response)

    async def _hand_over(self, call: Call) -> Response:
        await self._begin_effect(call.request)
        return await self._dispatcher.hand_over(call)

    async def _begin_effect(self, request: Request) -> None:
        """Raise Overloaded if there is no room for a response, which cannot be rejected once something has changed."""
        if (account := current_account()) is None:
            return
        if account.budget.is_filling() and not await self.inspector.is_revocation(request):
            await account.check_room_for_write()
        account.has_effect = True
        account.has_written |= request.operation.writes

    async def read_all(self, requests: Sequence[Request]) -> list[Response | HoldfastError]:
        """Serve a batch of reads from this node's state. Return, for each, its response or the error that `handle`
        would raise.

        All reads share the first one's deadline and slot. Raises Fatal, Overloaded, Sealed if the node is sealed before
        they complete, and read barrier errors unless all reads allow stale data.
        """
        if not requests:
            return []
        if (account := current_account()) is not None:
            account.request = requests[0]
        self.check_serving()
        tenant = None
        started_s = self._runtime.monotonic()
        self._in_flight += 1
        try:
            if self._in_flight > self._settings.limits.unshared_max:
                tenant, first = await self._slots.acquire(requests[0])
                requests = (first, *requests[1:])
                self.check_serving()
            return await self._reads.serve(requests, CallKind.CLIENT)
        finally:
            self._in_flight -= 1
            if tenant is not None:
                self._slots.share.release(tenant)
            self._measurements.requests.observe(self._runtime.monotonic() - started_s, len(requests))

    async def read_batch(
        self, requests: Mapping[int, Request], decline: Decline = lambda _: None
    ) -> dict[int, Response | HoldfastError]:
        """Serve up to READS_MAX reads of several clients, and return their outcomes by index.

        A read without an outcome has had no effect, and must be passed to `handle`. The only errors are AuditFailed,
        NoLeader and Sealed. These reads take no request slots, so the caller must limit their number.
        """
        try:
            self.check_serving()
        except HoldfastError:
            return {}
        started_s = self._runtime.monotonic()
        outcomes = await self._reads.serve_batch(requests, decline)
        self._measurements.requests.observe(self._runtime.monotonic() - started_s, len(outcomes))
        return outcomes

    async def authenticate(self, request: Request) -> None:
        """Check only the token of a request, for a gateway that is about to parse a large request body.

        If the token is valid, return. The gateway then sends the complete request, which is rate-limited, authorized
        and audited as usual. Otherwise reject the request on this node, even on a follower, so that the leader never
        sees it.
        """
        self.check_serving()
        call = self._intake.accept(request)
        with contextlib.suppress(Unauthenticated):
            await self._committer.current(call, self._admission.recognize)
            return
        await self._intake.apply_rate_limit(call)
        await self._intake.catch_up(call)  # the token may be newer than this node's state

        async def decide(call: Call, txn: Transaction) -> None:
            await self._admission.authenticate(call, txn)
            try:
                await self._admission.recognize(call, txn)
            except Unauthenticated:  # on a path that needs no token
                raise InvalidArgument(
                    "the request body is too large, or has too many values, for a request without a valid"
                    " token: send a smaller body",
                    field="data",
                ) from None

        await self._intake.audited(call, self._committer.current(call, decide))

    async def authorize(self, request: Request) -> Response:
        """Verify the MFA codes, or start the approval, of an action or a stream that another node will run."""
        self.check_serving()
        self._check_retry(request)
        return await self._dispatcher.authorize(request)

    async def serve_unauthenticated(self, request: Request) -> Response:
        """Serve a write whose credential is in its data and is verified by the handler, without a token or policy
        check.

        Only for the server's own use, on the leader. The caller must rate-limit unauthenticated clients. Raises the
        same errors as `handle`, and NotLeader.
        """
        self.check_serving()
        call = self._intake.accept(request, kind=CallKind.INTERNAL)
        self._gate()
        if not await self._dispatcher.is_leader(call):
            raise NotLeader("this node is not the leader", details={"leader_id": self._consensus.leader_id()})
        return await self._dispatcher.commit(call, self._dispatcher.local)

    async def access(
        self, request: Request, *, before: Access | None = None, check: RequestCheck | None = None
    ) -> Access:
        """Authorize a watch on a read or list path. Return what it may watch and the inputs of the decision.

        The check is audited like a read. Raises the same errors as `handle`.
        before: the previous authorization, when an open watch is checked again. If access is still allowed, there is
            then no audit entry and no MFA check.
        check: validates the request once it is allowed.
        """
        self.check_serving()
        return await self._watch_authorizer.authorize(request, before, check)

    async def signer(self, key_id: str, token: str) -> Signer | None:
        """Return the signing credentials for an access key, or for `token` if the request included one; None if
        unknown.

        The gateway verifies the signature and then sends the request with the signer's token.
        """
        self._gate()
        txn = self._committer.transaction()
        return await self._committer.checked(txn, signer_with(txn, token) if token else signer_of(txn, key_id))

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
        store_cluster_address(txn, self._settings.api_url)
        return await self.create_root_token(txn)

    def on_sealed(self, _reason: str) -> None:
        """Drop everything that was decrypted."""
        self.clear_caches()

    def on_state_replaced(self) -> None:
        """Drop everything that was read from the former state."""
        self.clear_caches()

    def clear_caches(self) -> None:
        """Clear all caches of decrypted data."""
        self._cache.clear()
        self._admission.policy.clear_caches()
        self._guards.network.clear_caches()
        self._actions.clear_caches()
        self._guards.lease_quotas.clear_caches()
        self._stages.logins.failures.clear_all()
        self._on_clear()

    @property
    def ttls_s(self) -> tuple[int, int]:
        """The system's default and maximum TTL that are in effect."""
        return self._admission.contexts.ttls_s

    def set_ttls(self, ttls_s: Sequence[int]) -> None:
        """Adopt the leader's default and maximum TTL."""
        contexts = self._admission.contexts
        if tuple(ttls_s) != contexts.ttls_s:
            contexts.default_ttl_s, contexts.longest_ttl_s = ttls_s
            self._cache.clear()  # cached decisions contain handler contexts

    def check_serving(self) -> None:
        """Raise Unavailable while this node serves no requests, as on a disaster recovery secondary."""
        self._guards.check_initialized()
        self._check_role()
        self._guards.check_leader()

    def _check_role(self) -> None:
        if (check := self._guards.role().check_serving) is not None:
            check()

    def _check_retry(self, request: Request) -> None:
        if request.request_id and request.request_id.age_ms and (check := self._guards.role().check_retry):
            check(request.request_id.age_ms)

    def _gate(self) -> Barrier:
        """Return the open barrier. Raises Uninitialized or Sealed."""
        try:
            return self._barrier()
        except Unavailable:
            self.clear_caches()
            raise
