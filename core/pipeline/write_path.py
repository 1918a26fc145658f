"""What a write is on the leader: decided on, evaluated in its turn, and proposed until nothing comes in between. One
that is refused takes a use of its token, and counts as a guess if it was a login."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from datetime import timedelta

import msgspec
import structlog

from holdfast.cluster.runtime import Runtime
from holdfast.core import tokens
from holdfast.core.logins import lockout
from holdfast.core.logins.lockout import NAMELESS_MAX, NAMELESS_OF_MOUNT_MAX, FailedLogins, LoginThrottle
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Call, Limits
from holdfast.core.pipeline.committer import Committer
from holdfast.core.pipeline.contexts import view_of
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.core.pipeline.postprocess import Postprocessor
from holdfast.core.pipeline.side_effects import Acting
from holdfast.core.plugin import LoginRefused
from holdfast.core.request import Operation, Response
from holdfast.core.tokens import Known
from holdfast.proto.errors import (
    Fatal,
    HoldfastError,
    OutcomeUnknown,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.transaction import Transaction

log = structlog.stdlib.get_logger(__name__)

_DECIDED_AGO_MAX = timedelta(seconds=1)
"""A write that waited longer for its turn is decided on again, by the time that it is then."""


REFUSED_BY = "refused_by"
"""Names, in the details of an Unauthenticated about who logs in and not about a token, the type of the auth method."""


class Writes:
    """See the module. check_room: raises NoSpace when secret engines are to store nothing more."""

    def __init__(
        self,
        admission: Admission,
        committer: Committer,
        postprocessor: Postprocessor,
        acting: Acting,
        *,
        runtime: Runtime,
        limits: Limits,
        check_room: Callable[[], None],
    ) -> None:
        self._admission = admission
        self._committer = committer
        self._postprocessor = postprocessor
        self._acting = acting
        self._runtime = runtime
        self._check_room = check_room
        self._locks = KeyedLocks(waiters_max=limits.waiters_max, total_max=limits.writes_max)
        self._failed_logins = FailedLogins()
        self._login_throttle = LoginThrottle()
        self._nameless = LoginThrottle(of_mount_max=NAMELESS_OF_MOUNT_MAX, total_max=NAMELESS_MAX)

    def forget(self) -> None:
        """Drop what was counted."""
        self._failed_logins.forget()

    async def commit(self, call: Call) -> Response:
        """Commit what the request does. A refusal takes a use of a token that has a limited number of them, as well."""
        if call.request.request_id is not None:
            await self._acting.earlier(call)
        try:
            response = await self._evaluated(call)
        except (Unavailable, OutcomeUnknown, Fatal):
            raise
        except HoldfastError as error:
            if call.trail.token is not None and call.trail.token.num_uses:
                await self._take_a_use(call)
            if isinstance(error, LoginRefused):
                method = error.details[REFUSED_BY]
                asked = {"id": call.request.id, "remote_address": call.request.remote_address}
                log.info("login_refused", method=method, reason=error.why, **asked)
            if isinstance(error, Unauthenticated | PermissionDenied):
                await self._lock_out(call)
            raise
        if response.refusal:
            raise PermissionDenied(response.refusal)
        return response if call.intent is None else await self._acting.act(call, call.intent, response)

    async def _lock_out(self, call: Call) -> None:
        """Record a lock when too many logins have failed under a name. One that cannot be recorded holds on this node,
        and is recorded with the next attempt."""
        alias, now = call.alias, self._runtime.now()
        if alias is None or not self._failed_logins.reached(*alias, now.timestamp()):
            return

        async def lock(call: Call, txn: Transaction) -> None:
            lockout.record(txn.view(lockout.lockout_prefix(call.place.scope)), *alias, now)

        await self._committer.commit_change(call, lock)
        self._failed_logins.clear(*alias)

    async def _take_a_use(self, call: Call) -> None:
        async def take(call: Call, txn: Transaction) -> None:
            await _use(txn, await self._admission.recognize(call, txn))

        await self._committer.commit_change(call, take)

    async def _evaluated(self, call: Call) -> Response:
        """Decide, then evaluate and propose until a proposal does not conflict.

        The audit devices take the decision while the request is evaluated, which changes nothing. They have it before
        anything is proposed or refused, and before others are asked or strangers served."""
        limited, call.begun = call.begun, None
        begun, (admitted, meets) = await self._committer.evaluate_optimistically(call, self._admit, limited)
        call.trail.begin_decision()
        if call.open or admitted.route.spec.asks_outside:
            await call.trail.decision()

        async def evaluate(call: Call, txn: Transaction) -> Response:
            asked = admitted
            if txn is not begun:
                asked = await self._admission.admit(call, txn)
            try:
                response = await self._evaluate(call, txn, asked)
            except HoldfastError:
                await call.trail.decision()
                raise
            await call.trail.decision()  # which a device may be there for by now that was not before
            return response

        async with self._turn(call, admitted, meets, await self._canonical_alias(begun, admitted)):
            try:
                recent = self._runtime.now() - admitted.context.now < _DECIDED_AGO_MAX
                return await self._committer.commit(
                    call, evaluate, begun=begun if recent else None, admit=self._admission.admit
                )
            finally:
                self._postprocessor.ended(call)
                self._count_guess(call)

    async def _admit(self, call: Call, txn: Transaction) -> tuple[Admitted, str]:
        """The request, if it is allowed, and the object that it waits for; empty for none."""
        admitted = await self._admission.admit(call, txn)
        route, in_turn = admitted.route, admitted.route.spec.in_turn
        if isinstance(in_turn, bool):
            return admitted, route.object_key if in_turn else ""
        named = await in_turn(admitted.context, view_of(txn, route))
        return admitted, f"{route.view_prefix}/{named}" if named else ""

    def _count_guess(self, call: Call) -> None:
        """Count a login that was refused, however its request ended: who chose a deadline that passes between the
        refusal and its answer would guess without end."""
        if call.alias is None:
            return
        if call.refused:
            self._failed_logins.failed(*call.alias, self._runtime.now().timestamp(), call.guess())
        elif call.committed:
            self._failed_logins.clear(*call.alias)

    async def _canonical_alias(self, txn: Transaction, admitted: Admitted) -> str:
        """Resolve the name that a login tries, so that all names of an account share one count of failures. Returns ""
        if the tried name counts."""
        route = admitted.route
        if route.spec.canonical_alias is None or route.mount is None:
            return ""
        async with self._login_throttle.acquire(route.mount.accessor, ""):
            return await route.spec.canonical_alias(admitted.context, view_of(txn, route))

    def _turn(self, call: Call, admitted: Admitted, meets: str, canonical: str) -> AbstractAsyncContextManager[None]:
        """Wait for the writes to the same object, or for the logins under the same name. What needs no token takes its
        place among the attempts without a token, and none of a write. meets: the object; empty for none."""
        route = admitted.route
        if route.spec.alias is None or route.mount is None:
            if call.open and not call.unauthenticated:
                return self._nameless.acquire(route.view_prefix, meets)
            return self._locks.hold(meets or f"{route.object_key}/{id(call)}")
        accessor, alias = route.mount.accessor, canonical or route.spec.alias(admitted.context)
        call.alias = (accessor, alias) if alias and route.spec.lockout else None
        return self._login_throttle.acquire(accessor, alias)

    async def _evaluate(self, call: Call, txn: Transaction, admitted: Admitted) -> Response:
        """What the request does. txn: has what admitted it among its preconditions, so that a token that is revoked
        meanwhile makes the write conflict."""
        if admitted.stores:
            self._check_room()
        if call.alias is not None:
            view = txn.view(lockout.lockout_prefix(call.place.scope))
            await lockout.check(view, *call.alias, self._runtime.now(), self._failed_logins)
        call.refused = False
        try:
            answer, asked = await run(txn, admitted), admitted
            if answer.resume is not None:
                asked = await self._admission.resume(call, txn, answer.resume)
                if asked.stores:
                    self._check_room()
                if asked.route.spec.action is None:
                    answer = await run(txn, asked)
                else:  # which is done once this is committed
                    answer = Response(granted=msgspec.msgpack.encode(answer.resume))
        except Unauthenticated as error:
            call.refused = True
            error.details[REFUSED_BY] = admitted.route.mount_type
            raise
        response = answer if answer.refusal else await self._postprocessor.finish(txn, call, asked, answer)
        if admitted.known.entry.num_uses:
            await _use(txn, admitted.known)
        return response


def run(txn: Transaction, admitted: Admitted) -> Awaitable[Response]:
    """Have the handler answer a request that is allowed."""
    spec = admitted.route.spec
    response = spec.handler(admitted.context, view_of(txn, admitted.route))
    if admitted.context.operation is Operation.LIST and not (spec.writes or spec.reads):
        # A list is not a snapshot. Otherwise a long one would start over whenever one of its records changed, and a
        # wrapped one would have every record as a precondition. What authorized the request is still checked.
        return txn.unchecked(response)
    return response


async def _use(txn: Transaction, known: Known) -> None:
    """Count a use of a token."""
    await tokens.use(txn.view(tokens.tokens_prefix(known.scope)), known)
