"""The write path on the leader: authorize, take the object's lock, then evaluate and propose until there is no
conflict.

A rejected write still consumes a token use, and a rejected login counts toward the user lockout.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from datetime import timedelta

import msgspec
import structlog

from holdfast.cluster.raft.consensus import Outcome
from holdfast.cluster.runtime import Runtime
from holdfast.core.logins import lockout
from holdfast.core.logins.lockout import NAMELESS_MAX, NAMELESS_OF_MOUNT_MAX, FailedLogins, LoginThrottle
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mark_used
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Call, HandOver, Limits
from holdfast.core.pipeline.committer import REJECTED, Committer, Reevaluate
from holdfast.core.pipeline.contexts import view_of
from holdfast.core.pipeline.deferral import Deferral
from holdfast.core.pipeline.failures import attribute_to_mount
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.core.pipeline.postprocess import Postprocessor
from holdfast.core.pipeline.secondary import SecondaryWrites, check_use_left, count_use
from holdfast.core.pipeline.side_effects import SideEffectRunner
from holdfast.core.pipeline.unique_names import UniqueNames
from holdfast.core.plugin import LoginRefused
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import (
    FailedPrecondition,
    Fatal,
    HoldfastError,
    NoSpace,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.batch import Batch
from holdfast.storage.transaction import Transaction

log = structlog.stdlib.get_logger(__name__)

_DECISION_AGE_MAX = timedelta(seconds=1)
"""A write that waited longer for its lock is authorized again, at the current time."""


STAGED_WRITES_MIN = 8
"""With this many writes in flight, each yields between its stages (see `WritePath._end_stage`)."""

_NO_TURN = nullcontext()

REFUSED_BY = "refused_by"
"""The error detail that holds the auth method's type when Unauthenticated refers to a login, not to a token."""


class WritePath:
    """Commits writes on the leader. check_disk_space: raises NoSpace when secrets engines must not store more data.

    in_worker: whether this is a worker process, which cannot complete a login, a lease or a side effect.
    """

    def __init__(
        self,
        admission: Admission,
        committer: Committer,
        postprocessor: Postprocessor,
        acting: SideEffectRunner,
        *,
        runtime: Runtime,
        limits: Limits,
        check_disk_space: Callable[[], None],
        deferral: Deferral,
        unique_names: UniqueNames,
        in_worker: bool = False,
    ) -> None:
        self._in_worker = in_worker
        self._in_flight = 0
        self._admission = admission
        self._committer = committer
        self._postprocessor = postprocessor
        self._acting = acting
        self._runtime = runtime
        self._check_disk_space = check_disk_space
        self._deferral = deferral
        self._unique_names = unique_names
        self._locks = KeyedLocks(waiters_max=limits.waiters_max, total_max=limits.writes_max)
        self.secondary = SecondaryWrites(admission, committer, runtime=runtime, limits=limits)
        self._failed_logins = FailedLogins()
        self._login_throttle = LoginThrottle()
        self._nameless = LoginThrottle(of_mount_max=NAMELESS_OF_MOUNT_MAX, total_max=NAMELESS_MAX)

    def forget(self) -> None:
        """Reset the counts of failed logins."""
        self._failed_logins.forget()

    async def commit(self, call: Call) -> Response:
        """Commit a request. If its token has a use limit, a rejected request also consumes a use."""
        if call.request.request_id is not None:
            await self._acting.earlier(call)
        self._in_flight += 1
        try:
            response = await self._authorize_and_commit(call)
        except (Unavailable, OutcomeUnknown, Fatal):
            raise
        except HoldfastError as error:
            if call.trail.token is not None and call.trail.token.num_uses:
                await self._consume_use(call)
            if isinstance(error, LoginRefused):
                method = error.details[REFUSED_BY]
                effective = {"id": call.request.id, "remote_address": call.request.remote_address}
                log.info("login_refused", method=method, reason=error.why, **effective)
            if isinstance(error, Unauthenticated | PermissionDenied):
                await self._lock_out(call)
            raise
        finally:
            self._in_flight -= 1
        if response.refusal:
            raise refusal_error(response)
        if response.follow_up is not None:
            warnings = await self._committer.follow_up(call, response.follow_up)
            return msgspec.structs.replace(response, follow_up=None, warnings=(*response.warnings, *warnings))
        return response if call.intent is None else await self._acting.act(call, call.intent, response)

    async def commit_for_worker(self, batch: Batch, lock_key: str, timeout_s: float) -> Outcome:
        """Propose a worker process's batch under its object's lock. Reject the batch instead of waiting for the lock.

        The worker then hands the request over, so it queues here like any other, and a worker never holds a lock.
        """
        if lock_key in self._locks or self.secondary.primary is not None:
            return REJECTED
        try:
            self._check_disk_space()
        except NoSpace:
            return REJECTED
        async with self._locks.hold(lock_key) if lock_key else _NO_TURN:
            return await self._committer.propose_for_worker(batch, timeout_s)

    async def _lock_out(self, call: Call) -> None:
        """Store a user lockout after too many failed logins.

        If the write fails, the lockout still applies on this node and is stored at the next attempt.
        """
        alias, now = call.alias, self._runtime.now()
        if alias is None or not self._failed_logins.reached(*alias, now.timestamp(), call.lockout):
            return

        async def lock(call: Call, txn: Transaction) -> None:
            lockout.record(txn.view(lockout.lockout_prefix(call.namespace_path.scope)), *alias, now, call.lockout)

        await self._committer.commit_change(call, lock)
        self._failed_logins.clear(*alias)

    async def _consume_use(self, call: Call) -> None:
        async def take(call: Call, txn: Transaction) -> None:
            await count_use(call, txn, await self._admission.recognize(call, txn))

        async with self._token_turn(call):
            await self._committer.commit_change(call, take)

    def _token_turn(self, call: Call) -> AbstractAsyncContextManager[None]:
        token = call.trail.token
        if self.secondary.primary is None or token is None or not token.num_uses:
            return _NO_TURN
        return self.secondary.token_turn(call, token.accessor)

    async def _authorize_and_commit(self, call: Call) -> Response:
        """Authorize, then evaluate and propose until a proposal does not conflict.

        The request's audit entry is written concurrently with the evaluation, which changes nothing. It is complete
        before anything is proposed or rejected, and before a handler calls an external server or serves an
        unauthenticated client.
        """
        await self._end_stage()
        begun, (admitted, lock_key) = await self._first_admission(call)
        call.lock_key = lock_key
        call.trail.begin_decision()
        if call.open or admitted.route.spec.asks_outside:
            await call.trail.decision()
        else:
            await self._end_stage()

        async def evaluate(call: Call, txn: Transaction) -> Response:
            effective = admitted
            if txn is not begun:
                effective = await self._admission.admit(call, txn)
            try:
                response = await self._evaluate(call, txn, effective)
            except HoldfastError:
                await call.trail.decision()
                raise
            await call.trail.decision()  # a device may have been enabled in the meantime
            return response

        canonical = await self._canonical_alias(begun, admitted)
        async with self._token_turn(call), self._lock_for(call, admitted, lock_key, canonical):
            try:
                recent = self._runtime.now() - admitted.context.now < _DECISION_AGE_MAX
                return await self._committer.commit(
                    call, evaluate, begun=begun if recent else None, admit=self._admission.admit
                )
            finally:
                self._postprocessor.ended(call)
                self._count_login_attempt(call)

    async def _end_stage(self) -> None:
        """On a busy node, let the other writes of this event loop iteration reach the same point.

        The whole write path does not fit in the CPU's caches, so running one stage for many writes costs less.
        """
        if self._in_flight >= STAGED_WRITES_MIN:
            await asyncio.sleep(0)

    async def _first_admission(self, call: Call) -> tuple[Transaction, tuple[Admitted, str]]:
        """Authenticate, route and authorize a write.

        On a performance secondary, do so again if the request's mount may not have been replicated yet.
        """
        first_txn, call.begun = call.begun, None
        try:
            return await self._committer.evaluate_optimistically(call, self._admit, first_txn)
        except NotFound as error:
            try:
                await self.secondary.confirm_missing_route(call, error)
            except Reevaluate:
                return await self._committer.evaluate_optimistically(call, self._admit)
            raise

    async def _admit(self, call: Call, txn: Transaction) -> tuple[Admitted, str]:
        """Authenticate, route and authorize a request. Also return the key of the lock it needs, or "" for none."""
        admitted = await self._admission.admit(call, txn)
        route, in_turn = admitted.route, admitted.route.spec.in_turn
        if call.request.unique_name:
            return admitted, self._unique_names.lock_key(route)
        if isinstance(in_turn, bool):
            return admitted, route.object_key if in_turn else ""
        object_name = await in_turn(admitted.context, view_of(txn, route))
        return admitted, f"{route.view_prefix}/{object_name}" if object_name else ""

    def _count_login_attempt(self, call: Call) -> None:
        """Count a failed login however its request ended. Otherwise a client could guess without limit by choosing a
        deadline that passes between the rejection and the response.
        """
        if call.alias is None:
            return
        if call.refused:
            self._failed_logins.failed(*call.alias, self._runtime.now().timestamp(), call.guess(), call.lockout)
        elif call.committed:
            self._failed_logins.clear(*call.alias)

    async def _canonical_alias(self, txn: Transaction, admitted: Admitted) -> str:
        """Return the canonical name of the account that a login tries, so that all its names share one failure count.

        Return "" if failures are to be counted under the name that the client sent.
        """
        route = admitted.route
        if route.spec.canonical_alias is None or route.mount is None:
            return ""
        async with self._login_throttle.acquire(route.mount.accessor, ""):
            return await route.spec.canonical_alias(admitted.context, view_of(txn, route))

    def _lock_for(
        self, call: Call, admitted: Admitted, lock_key: str, canonical: str
    ) -> AbstractAsyncContextManager[None]:
        """Return the lock for the written object or the login name.

        Unauthenticated requests use a separate queue, so that they cannot crowd out writes. lock_key: "" for no object.
        """
        route = admitted.route
        if route.spec.optional_lockout is not None and route.mount is not None:
            config = route.mount.config.user_lockout
            if config is not None and not config.disabled:
                call.lockout, call.alias = config, (route.mount.accessor, route.spec.optional_lockout(admitted.context))
        if route.spec.alias is None or route.mount is None:
            if call.open and not call.unauthenticated:
                return self._nameless.acquire(route.view_prefix, lock_key)
            return self._locks.hold(lock_key or f"{route.object_key}/{id(call)}")
        accessor, alias = route.mount.accessor, canonical or route.spec.alias(admitted.context)
        call.lockout = route.mount.config.user_lockout or lockout.DEFAULTS
        call.alias = (accessor, alias) if alias and route.spec.lockout and not call.lockout.disabled else None
        return self._login_throttle.acquire(accessor, alias)

    async def _evaluate(self, call: Call, txn: Transaction, admitted: Admitted) -> Response:
        """Run the handler and postprocess its response.

        txn: includes the admission's reads as preconditions, so revoking the token concurrently makes the write
            conflict.
        """
        if admitted.stores:
            self._check_disk_space()
        if call.alias is not None:
            view = txn.view(lockout.lockout_prefix(call.namespace_path.scope))
            await lockout.check(view, *call.alias, self._runtime.now(), self._failed_logins, call.lockout)
        call.refused, on_secondary = False, self.secondary.primary is not None
        call.without_primary = self.secondary.primary is not None and not self.secondary.primary.reachable
        check_use_left(call, admitted.known)
        txn.check_listings(checked=admitted.context.operation.writes or admitted.route.spec.writes)
        try:
            if call.request.unique_name:
                await self._unique_names.check(txn, admitted.route, in_worker=self._in_worker)
            result, effective = await run(txn, admitted), admitted
            if self._in_worker and (result.login or result.lease or result.act or result.resume):
                raise HandOver
            if result.resume is not None:
                effective = await self._admission.resume(call, txn, result.resume)
                if effective.stores:
                    self._check_disk_space()
                if effective.route.spec.action is None:
                    result = await run(txn, effective)
                else:  # the action runs after this commit
                    result = Response(granted=msgspec.msgpack.encode(result.resume))
        except Unauthenticated as error:
            call.refused = not isinstance(error, LoginRefused) or error.counts
            error.details[REFUSED_BY] = admitted.route.mount_type
            raise
        except HoldfastError as error:
            attribute_to_mount(error, admitted)
            await self.secondary.confirm_rejection(call, admitted, error)
            raise
        if effective.route.mount is not None and effective.route.mount.unused and txn.writes:
            await mark_used(txn, ROOT, effective.route.mount_path)
        if on_secondary:
            await self.secondary.confirm_result(call, txn, effective, result)
        response = result if result.refusal else await self._postprocessor.finish(txn, call, effective, result)
        if call.without_primary:
            await self._deferral.defer(call, txn, effective)
        if admitted.known.entry.num_uses:
            if on_secondary:
                await self.secondary.claim_use(call, txn, admitted.known)
            await count_use(call, txn, admitted.known)
        return response


def refusal_error(response: Response) -> HoldfastError:
    """Return the error for a request that the handler rejected but whose writes were still committed.

    The error denies access, unless the response has a failure status.
    """
    return FailedPrecondition(response.refusal) if response.status else PermissionDenied(response.refusal)


def run(txn: Transaction, admitted: Admitted) -> Awaitable[Response]:
    """Run the handler of an admitted request."""
    spec = admitted.route.spec
    response = spec.handler(admitted.context, view_of(txn, admitted.route))
    if admitted.context.operation is Operation.LIST and not (spec.writes or spec.reads):
        # A list is not a snapshot. Otherwise a long one would start over whenever one of its records changed, and a
        # wrapped one would have every record as a precondition. What authorized the request is still checked.
        return txn.unchecked(response)
    return response
