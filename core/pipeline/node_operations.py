"""Runs actions (`plugin/internal/node_actions.py`): operations, such as sealing, that cannot run in a transaction.

An action runs once, on the appropriate node, after it is authorized and audited. Its outcome is audited before the
response is sent.

`Guard` selects the authorization: a token; only the key shares that the action verifies, which are never audited and
are rate-limited; `RECOVERY`, which is the same for an operation token, except that a failure of all audit devices does
not stop the action; or none, for what a sealed node must serve. An action marked `alone` is authorized from local
state, so a node without a quorum can be sealed. If it only reads, it ends with stale reads, because that state may lack
a revocation. One with `in_outage` uses local state only when a read barrier fails, and only for a limited time.

A disaster recovery secondary serves no requests (`ClusterRole.check_serving`) but runs actions, because it must be
operated, sealed and promoted. Token-authorized actions are unavailable during a full copy, when the token data may be
incomplete.
"""

import asyncio
import dataclasses
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from typing import Any

import msgspec
import structlog

from holdfast.common.tasks import shield
from holdfast.core.audit.trail import CANCELLED
from holdfast.core.mounts.router import DeclaredAction, parse_parameters, with_nulls_replaced
from holdfast.core.namespaces import canonical
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Call, Forwarder
from holdfast.core.pipeline.caller_reads import CallerReads
from holdfast.core.pipeline.committer import Step
from holdfast.core.pipeline.final_slash import check_final_slash
from holdfast.core.pipeline.idempotency import fingerprint
from holdfast.core.pipeline.intake import Intake, audit_error
from holdfast.core.pipeline.postprocess import ignored_parameters_warning
from holdfast.core.pipeline.preconditions import uncheckable
from holdfast.core.pipeline.shield import Shield
from holdfast.core.plugin import Caller, Operation
from holdfast.core.plugin.internal.contract import ActionContext, Guard
from holdfast.core.plugin.internal.node_actions import OutageAccess
from holdfast.core.plugin.internal.restricting_parameters import check_nulls, find_nulls
from holdfast.core.policy.approvals import PendingRequest, decode_pending_request
from holdfast.core.policy.guard import NeedsAuthorization, check_authorization
from holdfast.core.request import Request, Response
from holdfast.proto.errors import (
    AuditFailed,
    FailedPrecondition,
    HoldfastError,
    Inconsistent,
    NoLeader,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unavailable,
    Unimplemented,
    Uninitialized,
)
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.inconsistency import (
    Inconsistency,
)
from holdfast.storage.transaction import Transaction

UNAUTHENTICATED_PER_MINUTE, UNAUTHENTICATED_PER_ADDRESS = 120, 60
"""Per-minute limits on unauthenticated key share requests, in total and per address. The per-address limit stops one
machine from locking out share holders. People submit shares far more slowly.
"""

BEGUN_MAX, KEPT_S = 256, 60.0
"""The number of responses that are cached for retries with the same request id, and their lifetime in seconds."""

_BRIEF_BARRIER_S = 1.0

NOBODY = Caller()
_ROOT_ONLY = "node operations are available only in the root namespace: send the request without a namespace"

_log = structlog.stdlib.get_logger(__name__)

Decide = Callable[[Call], Awaitable[Caller]]
"""Authorizes a call and returns the caller, or raises the denial."""


class ApprovalRequired(FailedPrecondition):
    """A node operation or a stream needs control group approval first.

    response: the one with the wrapping token, if it can be returned.
    """

    def __init__(self, response: Response) -> None:
        super().__init__(
            "this operation requires approval, which a streaming request cannot wait for: use a token that is"
            " allowed to perform it, created from a role that requires approval"
        )
        self.response = response


@dataclasses.dataclass(eq=False, repr=False)
class ActionRunner:
    """Authorizes, deduplicates, runs and audits actions. authorize: `Dispatcher.authorize`."""

    intake: Intake
    admission: Admission
    forwarder: Forwarder
    authorize: Callable[[Request], Awaitable[Response]]
    shield: Shield
    _unauthenticated: deque[tuple[float, str]] = dataclasses.field(default_factory=deque)
    _begun: dict[tuple[bytes, int, bytes], asyncio.Task[Response]] = dataclasses.field(default_factory=dict)
    _behind_since_s: float | None = None
    """Since when the read barriers of `_prefer_current` have failed."""

    async def handle(self, request: Request, declared: DeclaredAction) -> Response:
        """Run the requested action. Raises the action's errors, and NoLeader.

        After OutcomeUnknown the action may have run. After any other error that does not come from the action itself,
        it has not run.
        """
        try:
            return await self._dispatch(request, declared)
        except HoldfastError as error:
            if (access := declared.action.in_outage) is None:
                raise
            was_authorized = access.end_reader(request)
            if not (was_authorized and isinstance(error, Unavailable)):
                raise
        finishing = dataclasses.replace(declared.action, run=access.finish)
        return await self._run(request, dataclasses.replace(declared, action=finishing), NOBODY)

    async def _dispatch(self, request: Request, declared: DeclaredAction) -> Response:
        action = declared.action.select(request)
        declared = dataclasses.replace(declared, action=action)
        if request.precondition is not None:
            raise uncheckable("a node operation runs outside a transaction")
        if request.wrap_ttl_s:
            raise Unimplemented(
                "the response of a node operation cannot be wrapped: send the request without a wrap TTL"
            )
        if action.guard is not Guard.TOKEN:
            request = msgspec.structs.replace(request, token="")
        if action.guard is not Guard.NOTHING and canonical(request.namespace):
            raise Unimplemented(_ROOT_ONLY)
        if request.forwarded_by and not action.on_leader:
            raise Unimplemented(
                "this operation applies to the node that receives it: upgrade that node, then send the request to"
                " it again"
            )
        is_status_or_seal = not action.on_leader and (action.guard is Guard.NOTHING or action.alone)
        if not is_status_or_seal:
            self.intake.check_awake()
        if action.without_cluster is not None and not self.intake.consensus.status().peers:
            await action.without_cluster()
        try:
            if action.on_leader and not self.intake.consensus.leads():
                return await self._forward(request, declared)
            return await self._run_once(request, declared)
        except NotLeader as error:
            if request.forwarded_by:
                raise
            raise NoLeader("a leader change is in progress: retry the request") from error

    async def _forward(self, request: Request, declared: DeclaredAction) -> Response:
        status = self.intake.consensus.status()
        if request.forwarded_by:
            raise NotLeader("this node is not the leader", details={"leader_id": status.leader_id})
        if not status.leader_id:
            raise NoLeader("no leader is currently known: retry the request") if status.peers else not_joined()
        forwarded = msgspec.structs.replace(request, forwarded_by=self.intake.node_id)
        if request.never_waits and await self.intake.committer.transaction().feature_level() < FeatureLevel.V0_10:
            forwarded = msgspec.structs.replace(forwarded, never_waits=False)  # the leader may not know the field
        halfway = asyncio.get_running_loop().time() + request.timeout_s / 2  # the response must not be late
        response = await self.forwarder.forward_action(status.leader_id, forwarded)
        if declared.action.after_forwarding is not None:
            await declared.action.after_forwarding(halfway)
        return response

    async def _run_once(self, request: Request, declared: DeclaredAction) -> Response:
        """Run an action, or join an earlier attempt with the same request id, so that retries are idempotent.

        Errors are not cached, nor are the responses of unauthenticated actions that are safe to repeat.
        """
        guard = declared.action.guard
        unauthenticated = guard is Guard.NOTHING and not declared.action.on_leader
        if request.request_id is None or not request.operation.writes or unauthenticated:
            return await self._execute(request, declared)
        if (begun := self.begun(request)) is None:
            begun = self._begin(request, self._execute(request, declared))
        elif guard is Guard.TOKEN:  # the token may have been revoked since
            async with self._audit_outcome(request, partial(self._authorize, declared=declared, asks=False)):
                return await shield(begun)
        return await shield(begun)

    def begun(self, request: Request) -> asyncio.Task[Response] | None:
        """Return the task of an earlier attempt with the same request id, if any."""
        if not self._begun or request.request_id is None:
            return None
        return self._begun.get(_key(request))

    async def repeated(self, call: Call, begun: asyncio.Task[Response]) -> Response:
        """Return the saved response of an approved node operation to a retry, if its token is still valid."""
        await self.intake.committer.up_to_date(call, self.admission.authenticate)
        return await shield(begun)

    async def resume(self, request: Request, response: Response) -> Response:
        """Run a node operation that a control group approved and `request` has unwrapped.

        It runs on the leader or on the node that received the request.
        """
        waiting = decode_pending_request(response.granted)
        approved = waiting.request(request)
        declared = self.admission.router.action(approved)
        assert declared is not None, "the leader has already routed this action"
        if request.forwarded_by and not declared.action.on_leader:
            return response
        work = self._execute(approved, declared, waiting)
        return await (work if request.request_id is None else shield(self._begin(request, work)))

    def _begin(self, request: Request, work: Coroutine[Any, Any, Response]) -> asyncio.Task[Response]:
        """Start a node operation as a task that outlives its caller, and cache its response for retries."""
        key = _key(request)
        if len(self._begun) >= BEGUN_MAX:
            work.close()
            raise Overloaded("too many node and key operations are in progress: retry in a minute")
        loop = asyncio.get_running_loop()

        def ended(task: asyncio.Task[Response]) -> None:
            error = None if task.cancelled() else task.exception()
            # An error's frames can hold the root key and key shares, which a sealed node must not retain.
            if error is None or (isinstance(error, OutcomeUnknown) and not self._is_sealed()):
                loop.call_later(KEPT_S, self._begun.pop, key, None)
            else:
                self._begun.pop(key, None)

        task = self._begun[key] = loop.create_task(work)
        task.add_done_callback(ended)
        return task

    def _is_sealed(self) -> bool:
        try:
            self.intake.gate()
        except Unavailable as error:
            return isinstance(error, Sealed)
        return False

    async def _execute(
        self, request: Request, declared: DeclaredAction, waited: PendingRequest | None = None
    ) -> Response:
        action = declared.action
        audited = request
        response: Response | None = None
        if action.guard is Guard.NOTHING:
            return await self._run(request, declared, NOBODY)
        decide: Decide = partial(self._authorize, declared=declared, waited=waited)
        if action.guard is not Guard.TOKEN:
            decide = self._audit_unauthenticated
            self._limit_unauthenticated(request.remote_address)
            secret_names = {name for name, field in declared.parameters.items() if field.secret}
            known = {name: value for name, value in request.data.items() if name not in secret_names}
            audited = msgspec.structs.replace(request, data=known)  # never audit key shares, even as hashes
        if action.guard is Guard.RECOVERY:
            return await self.shield.run(partial(self._recover, request, audited, declared), lambda: True)
        is_running = False

        async def run_audited() -> Response:
            nonlocal is_running, response
            async with self._audit_outcome(audited, decide) as caller:
                is_running = True
                response = await self._run(request, declared, caller)
            return response

        try:
            return await self.shield.run(run_audited, lambda: is_running and request.operation.writes)
        except ApprovalRequired as waits:
            return waits.response
        except OutcomeUnknown:
            if response is None or not action.must_arrive(response):
                raise
            _log.error("answer_given_without_an_audited_outcome", request_id=request.id)
            return response

    async def _recover(self, request: Request, audited: Request, declared: DeclaredAction) -> Response:
        """Run an action whether or not an audit device works. Those that do record `audited`."""
        call = self.intake.accept(audited)
        self.intake.gate()
        try:
            with suppress(AuditFailed):
                await self._audit_unauthenticated(call)
        except Inconsistent:  # the audit settings may be what the action repairs
            return await self._run(request, declared, NOBODY)
        try:
            response = await self._run(request, declared, NOBODY)
        except HoldfastError as error:
            with suppress(AuditFailed):
                await call.trail.outcome(error=error)
            raise
        with suppress(AuditFailed):
            await call.trail.outcome()
        return response

    async def _run(self, request: Request, declared: DeclaredAction, caller: Caller) -> Response:
        parameters, read_settings = declared.parameters, declared.read_settings
        sent = request
        if request.vault_api:
            sent = with_nulls_replaced(request, parameters, declared.fields, clears=read_settings is not None)
        data, ignored = parse_parameters(sent, parameters, declared.endpoint)
        reads = CallerReads(self.intake, self.admission, request)
        try:
            if read_settings is not None and (nulls := find_nulls(request.data, parameters)):
                with suppress(NotFound):
                    stored = await read_settings.run(ActionContext(request, declared.fields, {}, caller, reads))
                    check_nulls(nulls, parameters, stored.data or {})
            response = await declared.action.run(ActionContext(request, declared.fields, data, caller, reads))
        except BadRecord as error:  # an action has its own transactions, and is never repeated
            self.intake.runtime.on_inconsistent(Inconsistency(problem=error.message))
            raise Inconsistent(error.message) from None
        return msgspec.structs.replace(response, warnings=(*response.warnings, *ignored_parameters_warning(ignored)))

    def allowed(self, request: Request, *, asks: bool = True) -> AbstractAsyncContextManager[Caller]:
        """Return a context manager that requires `sudo` for the request and audits the outcome of its body.

        Used for streaming operations on this node.
        asks: whether to enforce a policy's MFA and approval requirements here. If False, a later step must enforce
            them.
        Raises Unauthenticated, PermissionDenied and other admission errors. AuditFailed means that nothing was done.
        OutcomeUnknown means that the body ran but could not be audited.
        """
        return self._audit_outcome(request, partial(self._authorize, declared=None, asks=asks))

    async def with_authorization[T](self, call: Call, decide: Step[T]) -> T:
        """Authorize an action or stream. If a policy requires MFA, verify the codes in a write and authorize again.

        Raises ApprovalRequired if a policy requires approval.
        """
        intake = self.intake
        try:
            return await intake.audited(call, intake.committer.current(call, decide))
        except NeedsAuthorization as needed:
            response = await self.authorize(call.request)
            if response.wrap_info is not None:
                raise ApprovalRequired(response) from None
            call = msgspec.structs.replace(call, approval=needed.proven)
        return await intake.audited(call, intake.committer.current(call, decide))

    @asynccontextmanager
    async def _audit_outcome(self, request: Request, decide: Decide) -> AsyncIterator[Caller]:
        call = self.intake.accept(request)
        self.intake.gate()
        caller = await decide(call)
        try:
            yield caller
        except asyncio.CancelledError:
            if not request.operation.writes:  # the outcome of a write that still runs elsewhere is unknown
                call.trail.close(CANCELLED)
            raise
        except HoldfastError as error:
            await audit_error(call, error)
            raise
        try:
            await call.trail.outcome()
        except AuditFailed:
            if not request.operation.writes:
                raise
            raise OutcomeUnknown(
                "the operation completed, but no audit device recorded its outcome: repair the audit devices,"
                " then check the state"
            ) from None

    async def _audit_unauthenticated(self, call: Call) -> Caller:
        """Audit a request that requires no token."""
        txn = self.intake.committer.transaction()
        await self.intake.committer.checked(txn, call.trail.prepare(txn))
        await call.trail.decision()
        return NOBODY

    async def _authorize(
        self, call: Call, declared: DeclaredAction | None, waited: PendingRequest | None = None, *, asks: bool = True
    ) -> Caller:
        """Authorize and audit a request, and return the caller.

        declared: None for a stream. waited: the approved request. asks: whether to enforce MFA and approval here.
        """
        action, sudo = (None, True) if declared is None else (declared.action, declared.sudo)
        if (check_tokens := self.intake.role().check_tokens) is not None:
            check_tokens()

        async def decide(call: Call, txn: Transaction) -> Caller:
            admission = self.admission
            request = call.request
            target = await admission.locate(call, txn)
            token = await admission.identify(target)
            if token.entry.num_uses:
                raise PermissionDenied("a token with a use limit cannot be used for node operations")
            operation = Operation.UPDATE if request.operation is Operation.CREATE else request.operation
            decisions = (await admission.authorize(target, token, operation, sudo=sudo)).decisions
            if not target.namespace_path.scope.is_root or target.namespace_path.missing:
                raise Unimplemented(_ROOT_ONLY)
            if request.has_final_slash:
                await check_final_slash(admission.router, txn, request)
            if asks:
                check_authorization(call.approval, decisions, operation.value)
            await call.trail.decision()
            return token.caller

        if action is not None and action.in_outage is not None:
            await self._prefer_current(action.in_outage)
        elif action is None or not action.alone:
            await self.intake.consensus.read_barrier(timeout_s=call.deadline.remaining_s())
            self.intake.check_awake()
        elif not call.request.operation.writes:
            self.intake.check_leader()
        return await self.with_authorization(msgspec.structs.replace(call, approval=waited), decide)

    async def _prefer_current(self, access: OutageAccess) -> None:
        """Wait briefly until this node is current. Raises Unavailable if its state may be too old to use instead."""
        consensus = self.intake.consensus
        try:
            await consensus.read_barrier(timeout_s=_BRIEF_BARRIER_S)
            self._behind_since_s = None
        except Unavailable:
            now_s = self.intake.runtime.monotonic()
            if self._behind_since_s is None:
                self._behind_since_s = now_s
            if max(consensus.contact().leader_age_s, now_s - self._behind_since_s) > access.stale_s:
                raise
        self.intake.check_leader()

    def _limit_unauthenticated(self, remote_address: str) -> None:
        """Raise Overloaded if unauthenticated clients exceed the rate limit for key ceremonies."""
        now = asyncio.get_running_loop().time()
        host = remote_address.rpartition(":")[0]
        while self._unauthenticated and now - self._unauthenticated[0][0] > 60:
            self._unauthenticated.popleft()
        from_host = sum(name == host for _, name in self._unauthenticated)
        if from_host >= UNAUTHENTICATED_PER_ADDRESS or len(self._unauthenticated) >= UNAUTHENTICATED_PER_MINUTE:
            raise Overloaded(
                f"too many key ceremony requests: the limit is {UNAUTHENTICATED_PER_ADDRESS} a minute per address"
                f" and {UNAUTHENTICATED_PER_MINUTE} in total",
                retry_after_ms=5000,
            )
        self._unauthenticated.append((now, host))

    def clear_caches(self) -> None:
        """Clear the cached responses. Call this when the node is sealed."""
        for key in [key for key, task in self._begun.items() if task.done()]:
            del self._begun[key]


def _key(request: Request) -> tuple[bytes, int, bytes]:
    assert request.request_id is not None
    return request.request_id.client, request.request_id.sequence, fingerprint(request)


def not_joined() -> Uninitialized:
    """Return the error for a node that has not joined a cluster. It must not suggest initializing a new one."""
    return Uninitialized(
        "this node has not joined a cluster yet: add it by running `holdfast operator raft join` against a"
        " cluster member. If the node has cluster.retry_join, `holdfast status` shows why it is still waiting"
    )
