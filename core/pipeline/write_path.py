"""The write path on the leader: authorize, take the object's lock, then evaluate and propose until there is no
conflict.

A rejected write still consumes a token use, and a rejected login counts toward the user lockout.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, nullcontext
from datetime import timedelta
from typing import NamedTuple

import msgspec
import structlog

from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mark_used
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.binary_requests import BinaryRequests
from holdfast.core.pipeline.call import Admitted, Call, Evaluated, Write
from holdfast.core.pipeline.committer import Committer, Reevaluate
from holdfast.core.pipeline.contexts import view_of
from holdfast.core.pipeline.deferral import Deferral
from holdfast.core.pipeline.failures import attribute_to_mount
from holdfast.core.pipeline.fenced_revocation import TOKEN_REVOCATIONS, pass_fence
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.core.pipeline.logins import LoginAttempt, Logins
from holdfast.core.pipeline.postprocess import Postprocessor
from holdfast.core.pipeline.preconditions import check_precondition
from holdfast.core.pipeline.restriction_guard import run_guarded
from holdfast.core.pipeline.secondary import SecondaryWrites, check_approval_unused, check_use_left, count_use
from holdfast.core.pipeline.side_effects import SideEffectRunner
from holdfast.core.pipeline.unique_names import UniqueNames
from holdfast.core.plugin import LoginDenied
from holdfast.core.request import BEARER_LOGINS, Response
from holdfast.proto.errors import (
    LOGIN_METHOD,
    NO_LOCKOUT,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.transaction import Transaction

log = structlog.stdlib.get_logger(__name__)

_DECISION_AGE_MAX = timedelta(seconds=1)
"""A write that waited longer for its lock is authorized again, at the current time."""


STAGED_WRITES_MIN = 8
"""With this many writes in flight, each yields between its stages (see `WritePath._end_stage`)."""

_TOKEN_CREATIONS = frozenset(("auth/token", pattern) for pattern in ("create", "create-orphan", "create/{role}"))

_NO_TURN = nullcontext()


class WriteStages(NamedTuple):
    """The stages that the leader's write path and the remote one share."""

    admission: Admission
    postprocessor: Postprocessor
    side_effects: SideEffectRunner
    secondary: SecondaryWrites
    deferral: Deferral
    unique_names: UniqueNames
    logins: Logins
    check_disk_space: Callable[[], None]
    """Raises NoSpace when secrets engines must not store more data."""
    binary: BinaryRequests | None = None


class _LateLock:
    """A slot for a wrapped read, which writes only its own token and so may overlap with other reads of its object.

    After a conflict it queues for the object's lock, because the object's writers could otherwise starve it.
    """

    def __init__(self, locks: KeyedLocks, key: str, call: Call) -> None:
        self._locks = locks
        self._key = key
        self._call = call
        self._held = AsyncExitStack()

    async def __aenter__(self) -> None:
        await self._hold(f"{self._key}/{id(self._call)}")

    async def __aexit__(self, *_error: object) -> None:
        await self._held.aclose()

    async def take(self) -> None:
        """Exchange the slot for the object's lock. Holding both could leave no slot for the writers ahead."""
        await self._held.aclose()
        await self._hold(self._key)

    async def _hold(self, key: str) -> None:
        await self._held.enter_async_context(self._locks.hold(key, self._call.deadline.at))


class WritePath:
    """Commits writes on the leader."""

    def __init__(self, stages: WriteStages, committer: Committer) -> None:
        self._stages = stages
        self._committer = committer
        self._in_flight = 0
        self.locks = committer.limits.new_write_locks()

    async def commit(self, call: Call, begun: Transaction | None) -> Response:
        """Commit a request. begun: a transaction to continue, if its reads are still valid."""
        if call.request.request_id is not None:
            await self._stages.side_effects.earlier(call)
        write = Write(call)
        try:
            return await self._commit(write, begun)
        finally:
            if write.side_effect_slots is not None:
                write.side_effect_slots.close()

    async def _commit(self, write: Write, begun: Transaction | None) -> Response:
        call = write.call
        try:
            evaluated = await self._authorize_and_commit(write, begun)
        except OutcomeUnknown, Fatal:
            raise
        except HoldfastError as error:
            await self._stages.secondary.release_approval(write)
            if isinstance(error, Unavailable):
                raise
            if call.trail.token is not None and call.trail.token.num_uses:
                call.trail.decided(error)
                await call.trail.decision()
                await self._consume_use(write)
            if call.confirm_codes is not None:
                await self._committer.commit_change(call, call.confirm_codes)
                call.committed = False
            if isinstance(error, LoginDenied):
                origin = {"id": call.request.id, "remote_address": call.request.remote_address}
                log.info("login_refused", method=error.details[LOGIN_METHOD], reason=error.why, **origin)
            raise
        response = evaluated.response
        intent = evaluated.intent
        if evaluated.for_plugin is not None:
            assert self._stages.binary is not None, "the router found the engine"
            response = await self._stages.binary.run(call, evaluated.for_plugin)
        if response.refusal:
            raise rejection_error(response)
        if response.follow_up is not None:
            warnings = await self._committer.follow_up(call, response.follow_up)
            return msgspec.structs.replace(response, follow_up=None, warnings=(*response.warnings, *warnings))
        return response if intent is None else await self._stages.side_effects.run(write, intent, response)

    async def _consume_use(self, write: Write) -> None:
        async def take(txn: Transaction) -> None:
            await count_use(write, txn, await self._stages.admission.recognize(write.call, txn))

        async with self._token_turn(write):
            await self._committer.commit_change(write.call, take)

    def _token_turn(self, write: Write) -> AbstractAsyncContextManager[None]:
        token = write.call.trail.token
        secondary = self._stages.secondary
        if token is None or not token.num_uses or secondary.primary is None:
            return _NO_TURN
        return secondary.token_turn(write, token.accessor)

    async def _authorize_and_commit(self, write: Write, begun: Transaction | None) -> Evaluated:
        """Authorize, then evaluate and propose until a proposal does not conflict.

        The request's audit entry is written concurrently with the evaluation, which changes nothing. It is complete
        before anything is proposed or rejected, and before a handler calls an external server or serves an
        unauthenticated client.
        """
        call = write.call
        stages = self._stages
        login = None
        self._in_flight += 1
        try:
            await self._end_stage()
            begun, (admitted, lock_key) = await self._first_admission(write, begun)
            call.trail.begin_decision()
            if admitted.is_public or admitted.route.spec.calls_external:
                await call.trail.decision()
            else:
                await self._end_stage()
            login, slot = await stages.logins.begin(admitted, lock_key)

            async def evaluate(call: Call, txn: Transaction) -> Evaluated:
                current = admitted if txn is begun else await self._admit(call, txn)
                try:
                    evaluated = await self._evaluate(write, login, current)
                except HoldfastError:
                    await call.trail.decision()
                    raise
                await call.trail.decision()  # a device may have been enabled in the meantime
                return evaluated

            take_lock = None
            if call.request.wrap_ttl_s and lock_key and _only_reads(admitted):
                slot = late = _LateLock(self.locks, lock_key, call)
                take_lock = late.take
                lock_key = ""
            async with (
                self._token_turn(write),
                slot or self.locks.hold(lock_key or f"{admitted.route.object_key}/{id(call)}", call.deadline.at),
            ):
                try:
                    recent = abs(self._committer.runtime.now() - admitted.context.now) < _DECISION_AGE_MAX
                    return await self._committer.commit(
                        call, evaluate, begun if recent else None, self._admit, lock_key, take_lock
                    )
                finally:
                    stages.postprocessor.ended(write)
                    if login is not None:
                        stages.logins.count(call, login)
        except Unauthenticated, PermissionDenied:
            if login is not None:
                await stages.logins.lock_out(call, login)
            raise
        finally:
            self._in_flight -= 1

    async def _end_stage(self) -> None:
        """On a busy node, let the other writes of this event loop iteration reach the same point.

        The whole write path does not fit in the CPU's caches, so running one stage for many writes costs less.
        """
        if self._in_flight >= STAGED_WRITES_MIN:
            await asyncio.sleep(0)

    async def _first_admission(
        self, write: Write, begun: Transaction | None
    ) -> tuple[Transaction, tuple[Admitted, str]]:
        """Authorize a write. On a performance secondary, do so again if its mount may not have been replicated yet."""
        try:
            return await self._committer.evaluate_optimistically(write.call, self._admit_with_lock, begun)
        except NotFound as error:
            try:
                await self._stages.secondary.confirm_missing_route(write, error)
            except Reevaluate:
                return await self._committer.evaluate_optimistically(write.call, self._admit_with_lock)
            raise

    def _admit(self, call: Call, txn: Transaction) -> Awaitable[Admitted]:
        return self._stages.admission.admit(call, txn)

    async def _admit_with_lock(self, call: Call, txn: Transaction) -> tuple[Admitted, str]:
        """Authenticate, route and authorize a request. Also return the key of the lock it needs, or "" for none."""
        admitted = await self._admit(call, txn)
        route = admitted.route
        serialize = admitted.route.spec.serialize
        if call.request.unique_name:
            return admitted, self._stages.unique_names.lock_key(route)
        if isinstance(serialize, bool):
            return admitted, route.object_key if serialize else ""
        object_name = await serialize(admitted.context, view_of(txn, route))
        return admitted, f"{route.view_prefix}/{object_name}" if object_name else ""

    async def _evaluate(self, write: Write, login: LoginAttempt | None, admitted: Admitted) -> Evaluated:
        """Run the handler and postprocess its response. The admission's reads are preconditions too."""
        call = write.call
        txn = admitted.target.txn
        stages = self._stages
        secondary = self._stages.secondary
        primary = secondary.primary
        without_primary = primary is not None and not primary.reachable
        txn.lacks_primary = without_primary
        if admitted.stores:
            stages.check_disk_space()
        if login is not None:
            await stages.logins.check(txn, login)
        check_use_left(write, admitted.token)
        txn.check_listings(checked=admitted.context.operation.writes or admitted.route.spec.writes)
        try:
            effective, result = await self._run(call, admitted)
        except Unauthenticated as error:
            if login is not None:
                login.rejected = not isinstance(error, LoginDenied) or error.counts
            else:
                error.details[NO_LOCKOUT] = "true"
            error.details[LOGIN_METHOD] = admitted.route.mount_type
            raise
        except HoldfastError as error:
            attribute_to_mount(error, admitted)
            await secondary.confirm_rejection(write, admitted, error)
            raise
        check_approval_unused(write)
        if effective.route.mount is not None and effective.route.mount.unused and txn.writes:
            await mark_used(txn, ROOT, effective.route.mount_path)
        if primary is not None:
            await secondary.confirm_result(write, txn, effective, result)
        evaluated = Evaluated(result)
        if result.for_plugin:
            evaluated = Evaluated(result, needs_entry=False, for_plugin=effective)
        elif not result.refusal:
            evaluated = await stages.postprocessor.finish(
                write, effective, result, without_primary=without_primary, is_fenced_bearer=self._is_fenced_bearer(call)
            )
        if without_primary:
            await stages.deferral.defer(txn, effective, evaluated)
        if primary is not None:
            await secondary.claim_approval(write, txn)
        if admitted.token.entry.num_uses:
            if primary is not None:
                await secondary.claim_use(write, txn, admitted.token)
            await count_use(write, txn, admitted.token)
        issues_token = call.trail.issued_token is not None or effective.route.endpoint in _TOKEN_CREATIONS
        if issues_token and not txn.writes and evaluated.intent is None:  # an empty entry would pass the fence
            # A bearer login's token never leaves the node, so it only authenticates the request that follows.
            return evaluated._replace(needs_entry=False, passes_fence=call.request.needs == BEARER_LOGINS)
        if primary is None and evaluated.response.auth and _is_plain_renewal(call, admitted):
            return evaluated._replace(is_repeatable=True)
        if effective.route.mount is None and effective.route.endpoint in TOKEN_REVOCATIONS:
            return pass_fence(evaluated, self._committer.check_fence)
        return evaluated

    def _is_fenced_bearer(self, call: Call) -> bool:
        """Return whether a request is a bearer login on the leader of a fenced primary."""
        if call.request.needs != BEARER_LOGINS or call.is_remote:
            return False
        try:
            self._committer.check_fence()
        except Unavailable:
            return True
        return False

    async def _run(self, call: Call, admitted: Admitted) -> tuple[Admitted, Response]:
        """Run the handler. If it unwraps an approved request, run that one too, and return its admission instead."""
        call.trail.issued_token = None  # that of an earlier evaluation
        if call.request.unique_name:
            await self._stages.unique_names.check(admitted.target.txn, admitted.route, is_remote=call.is_remote)
        result = await self._run_checked(admitted)
        if result.resume is None:
            return admitted, result
        call.wrapping_token = result.resume.wrapping_token
        approved = await self._stages.admission.resume(call, admitted.target.txn, result.resume.request)
        if approved.stores:
            self._stages.check_disk_space()
        if approved.route.spec.action is not None:  # the action runs after this commit
            return approved, Response(granted=msgspec.msgpack.encode(result.resume.request))
        return approved, await self._run_checked(approved)

    async def _run_checked(self, admitted: Admitted) -> Response:
        if (precondition := admitted.target.call.request.precondition) is not None:
            await check_precondition(self._stages.admission, admitted, precondition)
        return await run_guarded(admitted)


def _only_reads(admitted: Admitted) -> bool:
    """Return whether a request changes neither its object nor its token."""
    if admitted.is_public or admitted.token.entry.num_uses:
        return False
    return not (admitted.context.operation.writes or admitted.route.spec.writes)


def _is_plain_renewal(call: Call, admitted: Admitted) -> bool:
    """Return whether a write renews its own token, consumes nothing, and is retried only by this node."""
    if not call.own_id or admitted.route.endpoint != ("auth/token", "renew-self"):
        return False
    return not (admitted.token.entry.num_uses or call.request.mfa or call.request.wrap_ttl_s)


def rejection_error(response: Response) -> HoldfastError:
    """Return the error for a request that the handler rejected but whose writes were still committed.

    The error denies access, unless the response has a failure status.
    """
    return FailedPrecondition(response.refusal) if response.status else PermissionDenied(response.refusal)
