"""The one request path. Every front end ends here, and so does a request that another node forwarded.

    gate -> leader (writes) or read barrier (reads) -> token -> policy -> audit -> engine in a transaction
         -> propose (writes) -> audit -> response

Nothing here knows an engine, a wire or a disk. Everything decrypted belongs to one request, but for the mount table.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, TypeVar

import msgspec

from holdfast.cluster.alarms import Alarms
from holdfast.cluster.raft.consensus import Consensus, Role
from holdfast.cluster.runtime import Runtime
from holdfast.core import audit, tokens
from holdfast.core.audit import AuditSource, AuditTrail
from holdfast.core.background.worker_pool import KNOWN_WAITING_MAX, OUTSIDE_MAX, STRANGERS_NICE, WorkerPool
from holdfast.core.identity.mfa.logins import mfa_mounts
from holdfast.core.leases.engine import lease_mounts
from holdfast.core.logins.engine import lockout_mounts
from holdfast.core.mounts.introspection import Introspection
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.router import Router, SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.system import system_mounts
from holdfast.core.mounts.table import new_mount
from holdfast.core.namespaces import canonical
from holdfast.core.namespaces.defaults import begin
from holdfast.core.namespaces.engine import namespace_mounts
from holdfast.core.network.engine import network_mounts
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.pipeline import idempotency, request_data
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Call, Forwarder, Limits
from holdfast.core.pipeline.committer import Committer
from holdfast.core.pipeline.contexts import Contexts
from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.pipeline.inspector import Inspector
from holdfast.core.pipeline.node_operations import Actions
from holdfast.core.pipeline.postprocess import Postprocessor, as_lenient
from holdfast.core.pipeline.side_effects import Acting
from holdfast.core.pipeline.write_path import Writes, run
from holdfast.core.pipeline.write_retries import WriteRetries
from holdfast.core.plugin import Caller, Engine
from holdfast.core.plugin.times import LONGEST_TTL_S, rfc3339
from holdfast.core.policy import Policy
from holdfast.core.policy.approvals import approval_mounts
from holdfast.core.policy.engine import policy_mounts
from holdfast.core.policy.passwords import password_mounts
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.quotas.engine import quota_mounts
from holdfast.core.quotas.leases import LeaseQuotas
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.reads.batch import ReadsTogether
from holdfast.core.reads.coalescer import AT_ONCE_MAX, ReadsInTurn
from holdfast.core.request import Consistency, Request, Response
from holdfast.core.tokens.access_keys import Signer, signer_of, signer_with
from holdfast.core.tokens.batch import BatchTokens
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
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.barrier import Barrier
from holdfast.storage.cache import RecordCache
from holdfast.storage.transaction import Transaction

T = TypeVar("T")

LEADER_WAIT_S = 10.0
"""How long a read waits for a leader at most: a failover takes a few seconds, and the client can retry. The client
would otherwise give up first, and never learn what it waited for."""

_UNDELIVERED = (NotLeader, NoLeader, Unavailable)
"""What a forwarded request comes back with, exactly of these classes, when certainly nothing was appended and a new
try may find the leader."""


class _MustWrite(Exception):
    """A read that cannot be done without a write: its token has a limited number of uses, its answer is to be kept
    wrapped, or its handler writes. It goes the way of a write, on the leader. So does an UPDATE that turns out to be
    none."""


class Core:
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

    async def handle(self, request: Request) -> Response:
        """Serve a request; returns within its timeout plus the deadline of the audit devices.

        Raises any HoldfastError but Fatal as the request's own; Fatal means that the node must stop. A write that
        raises anything but OutcomeUnknown has not taken effect; after OutcomeUnknown it has, or may have, or will, and
        a retry under the same request id takes effect once."""
        if request.authenticate_only:
            await self._authenticate(request)
            return Response()
        if not request.leave and (action := self._router.action(request)) is not None:
            return await self._actions.handle(request, action)
        if request.data and request_data.has_many_values(request):
            request = await self._prepare(request)
        self._check_serving()
        if self._in_flight >= self._limits.in_flight_max:
            raise Overloaded("this node handles as many requests as it may: use another node or back off")
        if not request.leave and self._router.may_read(request):
            try:
                (answer,) = await self.read_all((request,))
            except Unavailable:
                self._accept(request)  # what is malformed is refused as that, whatever state the node is in
                raise
            if isinstance(answer, HoldfastError):
                raise answer
            return answer
        call = self._accept(request)
        if self.check_retry is not None and call.request.request_id is not None and call.request.request_id.age_ms:
            self.check_retry(call.request.request_id.age_ms)
        self._in_flight += 1
        try:
            await self._limit(call)
            return as_lenient(call, await self._write(call))
        finally:
            self._in_flight -= 1

    async def _authenticate(self, request: Request) -> None:
        """Return if the request has a valid token: the request itself follows, and is limited, authorized and audited
        then. Otherwise reject it here, on a follower too, so that the leader never sees it."""
        self._check_serving()
        call = self._accept(request)
        with contextlib.suppress(Unauthenticated):
            await self._committer.current(call, self._admission.recognize)
            return
        await self._limit(call)
        await self._catch_up(call)  # the token may be newer than this node's state

        async def decide(call: Call, txn: Transaction) -> None:
            await self._admission.identify(call, txn)
            try:
                await self._admission.recognize(call, txn)
            except Unauthenticated:  # on a path that needs no token
                raise InvalidArgument(
                    "the body is too large, or has too many values, for a request without a valid token: send less",
                    field="data",
                ) from None

        await self._audited(call, self._committer.current(call, decide))

    async def serve_unauthenticated(self, request: Request) -> Response:
        """Serve a write whose credential is in its data, where the handler of its path checks it: no token and no
        policy stand before it. For the server's own use; it bounds how often unauthenticated clients may ask. On the
        leader only.

        Raises as `handle`, and NotLeader."""
        self._check_serving()
        call = self._accept(request)
        call.unauthenticated = True
        self._gate()
        status = self._consensus.status()
        if status.role is not Role.LEADER:
            raise NotLeader("this node does not lead (any more)", details={"leader_id": status.leader_id})
        if not status.ready:
            await self._consensus.read_barrier(timeout_s=call.deadline.remaining_s())
        return await self._audited(call, self._writes.commit(call))

    def allowed(self, request: Request, *, asks: bool = True) -> AbstractAsyncContextManager[Caller]:
        """Leave for what a front end does itself. See Actions."""
        return self._actions.allowed(request, asks=asks)

    async def access(self, request: Request, *, before: Access | None = None) -> Access:
        """What a read or a list would be about, if it is allowed: for a watch, which reports changes to it. It is
        audited as a read is, unless it was allowed before and still is: then no code is asked for either. Raises as
        `handle`."""
        self._check_serving()
        call = self._accept(request)
        noted = msgspec.structs.replace(request, data={"watch": True})
        call.trail = AuditTrail(self._audit, noted, self._runtime.now, self._node_id)
        if before is None:
            await self._limit(call)
        else:
            call.settled = before.settled
        await self._catch_up(call)

        async def decide(call: Call, txn: Transaction) -> Access:
            known = await self._admission.identify(call, txn)
            if self._admission.takes_a_use(call):
                raise FailedPrecondition("a token with a limited number of uses cannot watch: use one without")
            admitted = await self._admission.route(call, txn, known, stream=True)
            if before is None:
                await call.trail.decision()
            return access_of(admitted, txn, call.settled)

        access = await self._actions.with_leave(
            call, lambda: self._audited(call, self._committer.current(call, decide))
        )
        if before is None:
            await call.trail.outcome(response=Response())
        return access

    async def signer(self, key_id: str, token: str) -> Signer | None:
        """Who signed a request with an access key, or, where a token came with the request, with that; None for a key
        that this node knows nothing of. For a gateway: it checks the signature, and asks with the signer's token."""
        self._gate()
        txn = self._committer.transaction()
        return await (signer_with(txn, token) if token else signer_of(txn, key_id))

    async def create_root_token(self, txn: Transaction) -> str:
        """Have a new root token stored; returns it. For a ceremony of share holders."""
        return await tokens.create_root(
            txn.view(tokens.tokens_prefix(ROOT)), now=self._runtime.now(), random_bytes=self._runtime.random_bytes
        )

    async def bootstrap(self, txn: Transaction) -> str:
        """Make what a new cluster starts with: the mount `secret/`, the token salt, the audit key and a root token.
        Returns the token; it is nowhere else."""
        now = self._runtime.now()
        kv = new_mount(
            engine="kv",
            created=rfc3339(now),
            options={"version": "2"},
            description="versioned secrets",
            random_bytes=self._runtime.random_bytes,
        )
        begin(txn, ROOT, {"secret/": kv}, self._runtime.random_bytes)
        audit.create_key(txn.view(audit.AUDIT_PREFIX), self._runtime.random_bytes)
        return await self.create_root_token(txn)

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

    # --- reads

    async def read_all(self, requests: Sequence[Request]) -> list[Response | HoldfastError]:
        """Answer reads that came together, on any node, from its own state: each with its answer, or with what `handle`
        would raise. They have one deadline, the first one's. Raises Fatal; Sealed when the node is sealed before they
        are answered; and what a read barrier raises, unless all of them may be stale."""
        if not requests:
            return []
        self._check_serving()
        timeout_s, deadline = requests[0].timeout_s, None
        self._in_flight += len(requests)
        try:
            if not self._consensus.current() and any(one.consistency is not Consistency.STALE for one in requests):
                deadline = Deadline(timeout_s)
                await self._until_current(deadline)
            if len(requests) == 1 and timeout_s > 0 and (answer := await self._in_turn.answer(requests[0])) is not None:
                return [answer]
            answers = await self._read_together(self._together(requests), deadline or Deadline(timeout_s))
        finally:
            self._in_flight -= len(requests)
        self._gate()  # sealed while they were being recorded: then nobody gets them
        return answers

    def _together(self, requests: Sequence[Request]) -> ReadsTogether:
        begin = self._committer.transaction
        return ReadsTogether(requests, self._admission, self._accept, begin, self._runtime.now, self._node_id)

    async def _read_together(self, together: ReadsTogether, deadline: Deadline) -> list[Response | HoldfastError]:
        try:
            left: Sequence[int] = range(len(together.requests))
            if len(left) > 1:  # one by itself has been looked up
                await self._in_a_turn(together, together.answer_again, left, deadline)
                left = [place for place in left if together.answers[place] is None]
            for first in range(0, len(left), AT_ONCE_MAX):
                if first:
                    await asyncio.sleep(0)  # the event loop has other work, too
                places = left[first : first + AT_ONCE_MAX]
                await self._in_a_turn(together, together.repeat, places, deadline)
                for place in places:
                    if together.answers[place] is None:
                        together.answers[place] = await self._read_with_others(place, deadline, together)
        finally:
            together.begin_recording()
        return await together.recorded()

    async def _in_a_turn(
        self,
        together: ReadsTogether,
        answer: Callable[[Sequence[int]], Coroutine[Any, Any, None]],
        places: Sequence[int],
        deadline: Deadline,
    ) -> None:
        """Answer some at once. Each that is not answered is asked for its own outcome afterwards."""
        if await together.begin_turn(self._rate_limiter):
            with contextlib.suppress(TimeoutError):
                await deadline.within(answer(places), self._consensus.overdue, self._alarms)

    async def _read_with_others(
        self, place: int, deadline: Deadline, together: ReadsTogether
    ) -> Response | HoldfastError:
        """The answer to a read, or what it raises. Its outcome is recorded with those of others."""
        try:
            request = together.requests[place]
            # One with an id may become a write, which must not be proposed after the id's time.
            call = self._accept(request, deadline if request.request_id is None else None)
            await self._limit(call)
            try:
                response = await self._in_time(call, self._committer.current(call, self._answer, call.begun))
            except asyncio.CancelledError:
                call.trail.abandoned()
                raise
            except _MustWrite:
                call.begun = None  # in which it was answered as a read
                return as_lenient(call, await self._write(call))
            except (AuditFailed, NotLeader):
                raise  # not an outcome: another node will decide, or nothing can be recorded
            except HoldfastError as error:
                together.record(place, call.trail, call.trail.lines_of_outcome(error=error))
                raise
            together.record(place, call.trail, call.trail.lines_of_outcome(response=response))
            return as_lenient(call, response)
        except Fatal:
            raise
        except HoldfastError as error:
            return error

    async def _answer(self, call: Call, txn: Transaction) -> Response:
        if call.request.operation.writes:
            admitted = await self._admission.again_unless_other(call, txn) or await self._admit_read(call, txn)
            if not admitted.route.spec.reads:
                raise _MustWrite
        else:
            admitted = self._admission.again(call, txn) or await self._admit_read(call, txn)
        return await self._respond(call, txn, admitted)

    async def _respond(self, call: Call, txn: Transaction, admitted: Admitted) -> Response:
        """The answer to a read that is allowed."""
        call.trail.decided(at=admitted.context.now)
        response = await run(txn, admitted)
        if txn.writes and admitted.route.spec.reads:
            raise _MustWrite
        assert not txn.writes, "a handler of a read has written"
        asks = response.lease is not None or response.act is not None
        assert not asks, "a handler of a read gives a lease, or acts: its operation must say that it writes"
        return response

    async def _admit_read(self, call: Call, txn: Transaction) -> Admitted:
        try:
            known = await self._admission.identify(call, txn)
        except (PermissionDenied, NamespaceLocked):
            if self._admission.takes_a_use(call):  # a refusal takes one too
                raise _MustWrite from None
            raise
        if call.request.wrap_ttl_s or self._admission.takes_a_use(call):
            raise _MustWrite
        admitted = await self._admission.route(call, txn, known)
        if admitted.route.spec.writes:
            raise _MustWrite
        return admitted

    # --- writes

    async def _write(self, call: Call) -> Response:
        """On the leader, and what it lets an action do after that."""
        if (begun := self._actions.begun(call.request)) is not None:
            return await self._audited(call, self._actions.repeated(call, begun))
        response = await (self._retries.write(call) if self._needs_own_id(call.request) else self._on_leader(call))
        return await self._actions.resume(call.request, response) if response.granted else response

    def _needs_own_id(self, request: Request) -> bool:
        """Whether this node retries a write under its own request id. Not where the write may be committed in two
        parts, as a login or a wrapped response on a performance secondary is: the record proves only the first part."""
        if not request.node_retries or request.request_id is not None or request.leave:
            return False
        return not (self.splits_writes and (request.wrap_ttl_s or not request.token or "auth/" in request.path))

    async def _retry_write(self, call: Call) -> Response:
        """Return the recorded response of an earlier attempt, or else make another attempt.

        The record is returned without authorizing the request again. The caller is still waiting for the attempt that
        was authorized, and that attempt may have used up or revoked the token."""
        await self._until_current(call.deadline)
        recorder = call.recorder(self._gate())
        assert recorder is not None, "a write is retried only under a request id"
        recorded = await self._consensus.duplicate_of(recorder.key)
        if recorded is None:
            return await self._on_leader(call)

        async def replay() -> Response:
            with contextlib.suppress(Unauthenticated, PermissionDenied, NamespaceLocked):
                await self._committer.current(call, self._admission.identify)  # for the audit entries
            call.committed = True
            return await recorder.open(recorded)

        response = await self._audited(call, replay())
        if response.refusal:
            raise PermissionDenied(response.refusal)
        return response

    async def _on_leader(self, call: Call) -> Response:
        """Here, or forwarded there once. Tried again within the deadline while nothing was appended."""
        if call.request.as_stored:  # the answer may be kept or sent on
            call.request = msgspec.structs.replace(call.request, as_stored=False)
        clock = asyncio.get_running_loop().time
        handed_over_at = clock() + self._limits.hand_over_s
        for attempt in itertools.count():
            if await self._leads(call):
                try:
                    return await self._audited(call, self._writes.commit(call))
                except NotLeader:
                    pass
            elif (leader_id := self._consensus.leader_id()) == self._node_id:
                pass  # since a moment ago
            elif call.request.forwarded_by:
                raise NotLeader("this node does not lead (any more)", details={"leader_id": leader_id})
            elif not leader_id:
                raise NoLeader("no leader is known: an election is under way or quorum is lost; try again")
            else:
                try:
                    forwarding = self._forwarder.forward(leader_id, self._forwarded(call))
                    if call.request.node_retries and call.request.request_id is not None:
                        return await self._retries.until_leader_changes(leader_id, forwarding)
                    return await forwarding
                except Unavailable as error:
                    # A leader without keys changes nothing, and hands leadership on to a node that has them.
                    handing_over = isinstance(error, Sealed) and clock() < handed_over_at
                    if type(error) not in _UNDELIVERED and not handing_over:
                        raise
            await self._committer.pause(call, attempt)
            self._gate()
        raise AssertionError("the loop ends by its deadline")

    async def _leads(self, call: Call) -> bool:
        """Whether this node leads; then its state holds all that was committed before."""
        if self._consensus.settled(()) is not None:  # says as much as the status, for a hundredth of its cost
            return True
        if self._consensus.leader_id() != self._node_id:
            return False
        status = self._consensus.status()
        if status.role is Role.LEADER and not status.ready:
            await self._consensus.read_barrier(timeout_s=call.deadline.remaining_s())
        return status.role is Role.LEADER

    def _forwarded(self, call: Call) -> Request:
        return msgspec.structs.replace(call.request, forwarded_by=self._node_id, timeout_s=call.deadline.remaining_s())

    # --- what reads and writes share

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
