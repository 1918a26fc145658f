"""Carries out actions (`plugin/actions.py`): on the right node, once, after token, policy and the audit of the
decision, and with their outcome recorded before anybody is answered.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import Any, TypeVar

import msgspec
import structlog

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.mounts.router import DeclaredAction, members_of
from holdfast.core.namespaces import canonical
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Call, Forwarder
from holdfast.core.pipeline.committer import Committer
from holdfast.core.pipeline.idempotency import fingerprint
from holdfast.core.pipeline.postprocess import ignoring
from holdfast.core.plugin import Caller, Operation
from holdfast.core.plugin.contract import Action, ActionContext, Guard
from holdfast.core.policy.approvals import Waiting, decoded
from holdfast.core.policy.guard import NeedsLeave, check_leave
from holdfast.core.request import Request, Response
from holdfast.core.tokens import Known
from holdfast.proto.errors import (
    AuditFailed,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    NoLeader,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    Unimplemented,
    Uninitialized,
)
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

STRANGERS_PER_MINUTE, STRANGERS_PER_ADDRESS = 120, 60
"""How many requests without a token a node takes for what shares protect, and how many of them from one address, so
that one machine cannot keep the holders of shares away: people give shares more slowly than that."""

BEGUN_MAX, KEPT_S = 256, 60.0
"""How many answers are kept for who asks again under the same request id, and for how long."""

NOBODY = Caller()
_ROOT_ONLY = "nodes are operated from the root namespace: send the request without a namespace"

_log = structlog.stdlib.get_logger(__name__)

Decide = Callable[[Call], Awaitable[Caller]]
"""Who asks; raises what refuses them."""

Audited = Callable[[Call, Coroutine[Any, Any, Known]], Awaitable[Known]]
"""Waits for a decision within the call's deadline, and records a refusal."""

T = TypeVar("T")


class Waits(FailedPrecondition):
    """What is no write has to be approved first. answer: the wrapping token, for who can be given one."""

    def __init__(self, answer: Response) -> None:
        super().__init__(
            "this takes the approval of others, and what comes as a stream cannot wait for it: ask for a token that"
            " may do it, by a role that takes approval"
        )
        self.answer = answer


class Actions:
    """See the module. accept: makes a call of a request, or refuses what is malformed. write: has the leader serve one.
    gate: the open barrier; raises Uninitialized or Sealed."""

    def __init__(
        self,
        node_id: str,
        *,
        consensus: Consensus,
        forwarder: Forwarder,
        admission: Admission,
        committer: Committer,
        accept: Callable[[Request], Call],
        write: Callable[[Call], Awaitable[Response]],
        audited: Audited,
        gate: Callable[[], Barrier],
    ) -> None:
        self._node_id = node_id
        self._consensus = consensus
        self._forwarder = forwarder
        self._admission = admission
        self._committer = committer
        self._accept = accept
        self._write = write
        self._audited = audited
        self._gate = gate
        self._unauthenticated: deque[tuple[float, str]] = deque()
        self._begun: dict[tuple[bytes, int, bytes], asyncio.Task[Response]] = {}
        self.check_tokens: Callable[[], None] | None = None
        """Raises while this node cannot know the tokens of its cluster; None while it can."""

    async def handle(self, request: Request, declared: DeclaredAction) -> Response:
        """Have the action done that a request asks for. Raises what it raises; NoLeader when nobody leads. What raises
        OutcomeUnknown has been done, or may have been; after anything else that is no fault of the action itself,
        nothing was done."""
        action = declared.action
        if request.wrap_ttl_s:
            raise Unimplemented("the answer to what operates a node cannot be wrapped: ask for it as it is")
        if action.guard is not Guard.TOKEN:
            request = msgspec.structs.replace(request, token="")
        if action.guard is not Guard.NOTHING and canonical(request.namespace):
            raise Unimplemented(_ROOT_ONLY)
        if request.forwarded_by and not action.on_leader:
            raise Unimplemented("this is about the node that is asked: ask that one, once it has been upgraded")
        try:
            if action.on_leader and not self._consensus.leads():
                return await self._forwarded(request)
            return await self._once(request, declared)
        except NotLeader as error:
            if request.forwarded_by:
                raise
            raise NoLeader("leadership is changing hands; try again") from error

    async def _forwarded(self, request: Request) -> Response:
        status = self._consensus.status()
        if request.forwarded_by:
            raise NotLeader("this node does not lead (any more)", details={"leader_id": status.leader_id})
        if not status.leader_id:
            raise NoLeader("no leader is known at the moment; try again") if status.peers else not_joined()
        forwarded = msgspec.structs.replace(request, forwarded_by=self._node_id)
        return await self._forwarder.forward(status.leader_id, forwarded, action=True)

    async def _once(self, request: Request, declared: DeclaredAction) -> Response:
        """Do it; or, when it comes again under its id, give the answer of the first time, which may be under way. So a
        client that waited too shortly, or lost the answer, has it done once. A refusal is no answer. Nothing is kept of
        what anybody may do as often as they like."""
        guard = declared.action.guard
        unauthenticated = guard is Guard.NOTHING and not declared.action.on_leader
        if request.request_id is None or not request.operation.writes or unauthenticated:
            return await self._done(request, declared)
        if (begun := self.begun(request)) is None:
            begun = self._begin(request, self._done(request, declared))
        elif guard is Guard.TOKEN:  # which may have been revoked since
            async with self._recorded(request, self._decision(declared, asks=False)):
                return await asyncio.shield(begun)
        return await asyncio.shield(begun)

    def begun(self, request: Request) -> asyncio.Task[Response] | None:
        """What was begun for the same request, under its id."""
        if not self._begun or request.request_id is None or request.leave:
            return None
        return self._begun.get(_key(request))

    async def repeated(self, call: Call, begun: asyncio.Task[Response]) -> Response:
        """The answer of an action that was unwrapped, for who asks again and has a valid token still."""
        await self._committer.up_to_date(call, self._admission.identify)
        return await asyncio.shield(begun)

    async def resume(self, request: Request, response: Response) -> Response:
        """Do the action that a request has unwrapped, which the leader says may be done now: on the leader, or on the
        node that was asked."""
        waiting = decoded(response.granted)
        asked = waiting.request(request)
        declared = self._admission.router.action(asked)
        assert declared is not None, "the leader has found it"
        if request.forwarded_by and not declared.action.on_leader:
            return response
        work = self._done(asked, declared, waiting)
        return await (work if request.request_id is None else asyncio.shield(self._begin(request, work)))

    def _begin(self, request: Request, work: Coroutine[Any, Any, Response]) -> asyncio.Task[Response]:
        """Have it done, whoever goes on waiting, and keep the answer for a while."""
        key = _key(request)
        if len(self._begun) >= BEGUN_MAX:
            work.close()
            raise Overloaded("too many nodes and keys are operated at once: try again in a minute")
        loop = asyncio.get_running_loop()

        def ended(task: asyncio.Task[Response]) -> None:
            error = None if task.cancelled() else task.exception()
            if error is None or isinstance(error, OutcomeUnknown):
                loop.call_later(KEPT_S, self._begun.pop, key, None)
            else:
                self._begun.pop(key, None)

        task = self._begun[key] = loop.create_task(work)
        task.add_done_callback(ended)
        return task

    async def _done(self, request: Request, declared: DeclaredAction, waited: Waiting | None = None) -> Response:
        action, shown, response = declared.action, request, None
        if action.guard is Guard.NOTHING:
            return await self._run(request, declared, NOBODY)
        decide = self._decision(declared, waited=waited)
        if action.guard is Guard.SHARES:
            decide = self._unasked
            self._let_in(request.remote_address)
            hidden = {name for name, member in declared.members.items() if member.secret}
            known = {name: value for name, value in request.data.items() if name not in hidden}
            shown = msgspec.structs.replace(request, data=known)  # shares are not recorded, not even hashed
        try:
            async with self._recorded(shown, decide) as caller:
                response = await self._run(request, declared, caller)
        except Waits as waits:
            return waits.answer
        except OutcomeUnknown:
            if response is None or not action.must_arrive(response):
                raise
            _log.error("answer_given_without_an_audited_outcome", request_id=request.id)
        return response

    def _decision(self, declared: DeclaredAction, *, asks: bool = True, waited: Waiting | None = None) -> Decide:
        return partial(self._permitted, action=declared.action, sudo=declared.sudo, asks=asks, waited=waited)

    async def _run(self, request: Request, declared: DeclaredAction, caller: Caller) -> Response:
        data, ignored = members_of(request, declared.members)
        response = await declared.action.run(ActionContext(request, declared.fields, data, caller))
        return msgspec.structs.replace(response, warnings=(*response.warnings, *ignoring(ignored)))

    def allowed(self, request: Request, *, asks: bool = True) -> AbstractAsyncContextManager[Caller]:
        """Do the body, on this node, if the request's token has `sudo` for it; its outcome is recorded before anybody
        is answered. For what answers with a stream. asks: whether codes are asked for where a rule wants them; else
        what comes after this sees to them.

        Raises Unauthenticated, PermissionDenied and what else a decision raises. AuditFailed means that nothing was
        done; what was done and could not be recorded is OutcomeUnknown."""
        return self._recorded(request, partial(self._permitted, asks=asks))

    async def with_leave(self, call: Call, decide: Callable[[], Awaitable[T]]) -> T:
        """Decide on what is no write; where a rule wants codes, have them count, and decide again. Raises Waits where
        one wants approval."""
        try:
            return await decide()
        except NeedsLeave as needed:
            answer = await self._write(self._accept(msgspec.structs.replace(call.request, leave=True)))
            if answer.wrap_info is not None:
                raise Waits(answer) from None
            call.settled = needed.proven
        return await decide()

    @asynccontextmanager
    async def _recorded(self, request: Request, decide: Decide) -> AsyncIterator[Caller]:
        call = self._accept(request)
        self._gate()
        caller = await decide(call)
        try:
            yield caller
        except HoldfastError as error:
            try:
                await call.trail.outcome(error=error)
            except AuditFailed:
                if not isinstance(error, OutcomeUnknown | Fatal):
                    raise
            raise
        try:
            await call.trail.outcome()
        except AuditFailed:
            if not request.operation.writes:
                raise
            raise OutcomeUnknown(
                "it was done and no audit device recorded its outcome: see to the audit devices, then look at the state"
            ) from None

    async def _unasked(self, call: Call) -> Caller:
        """No token is asked for; that somebody came is recorded."""
        await call.trail.prepare(self._committer.transaction())
        await call.trail.decision()
        return NOBODY

    async def _permitted(
        self,
        call: Call,
        *,
        action: Action | None = None,
        sudo: bool = True,
        asks: bool = True,
        waited: Waiting | None = None,
    ) -> Caller:
        """Who asks, if token and policies allow it; that they did is recorded. waited: what it was until now. asks: see
        `allowed`."""
        if self.check_tokens is not None:
            self.check_tokens()

        async def decide(call: Call, txn: Transaction) -> Known:
            known = await self._admission.identify(call, txn)
            if known.entry.num_uses:
                raise PermissionDenied("a token with a limited number of uses is no token for operating nodes")
            operation = call.request.operation
            operation = Operation.UPDATE if operation is Operation.CREATE else operation
            decisions = await self._admission.decisions(call, txn, known, operation, sudo=sudo, action=action)
            if not call.place.scope.is_root or call.place.missing:
                raise Unimplemented(_ROOT_ONLY)
            if asks:
                check_leave(call.settled, decisions, operation.value)
            await call.trail.decision()
            return known

        call.settled = waited
        if action is None or not action.alone:
            await self._consensus.read_barrier(timeout_s=call.deadline.remaining_s())
        known = await self.with_leave(call, lambda: self._audited(call, self._committer.current(call, decide)))
        return known.caller

    def _let_in(self, remote_address: str) -> None:
        """Raise Overloaded when unauthenticated clients ask more often than people would."""
        now, host = asyncio.get_running_loop().time(), remote_address.rpartition(":")[0]
        while self._unauthenticated and now - self._unauthenticated[0][0] > 60:
            self._unauthenticated.popleft()
        own = sum(name == host for _, name in self._unauthenticated)
        if own >= STRANGERS_PER_ADDRESS or len(self._unauthenticated) >= STRANGERS_PER_MINUTE:
            raise Overloaded(
                f"the leader takes {STRANGERS_PER_ADDRESS} calls of key ceremonies a minute from one address, and"
                f" {STRANGERS_PER_MINUTE} together",
                retry_after_ms=5000,
            )
        self._unauthenticated.append((now, host))

    def forget(self) -> None:
        """Drop the answers that are kept. To be called when the node is sealed."""
        for key in [key for key, task in self._begun.items() if task.done()]:
            del self._begun[key]


def _key(request: Request) -> tuple[bytes, int, bytes]:
    assert request.request_id is not None
    return request.request_id.client, request.request_id.sequence, fingerprint(request)


def not_joined() -> Uninitialized:
    """What a node answers that no cluster has let in yet. It must not send the caller to make new keys."""
    return Uninitialized(
        "this node belongs to no cluster yet: add it with `holdfast operator raft join`, asked of a node that is in one"
    )
