"""Runs a request's external side effect between two writes: its intent and its result (see `plugin/side_effects.py`).

Any step may be interrupted. The intent's lease then expires, and its revocation undoes the side effect.

A suspended leader may run a side effect late. It checks the deadline before each step, and the external system drops
silent sessions, so nothing takes effect later than 60 s after the intent, including clock skew. An unconfirmed lease is
revoked again then.

Clients retry on another node after a second of silence, with the same request id. A side effect with an id therefore
continues when its caller is cancelled, and the retry waits for its result. Without an id, it is left to its lease,
unless the request is audited. Response wrapping happens in the confirming write, so that it covers the fields that the
side effect adds.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from datetime import timedelta
from functools import partial
from typing import Any

import msgspec
import structlog

from holdfast.cluster.peer.stats import RateLimitedLog
from holdfast.common.tasks import shield
from holdfast.core.deadline import Deadline
from holdfast.core.fairness.queue import Tenant
from holdfast.core.fairness.share import FairShare
from holdfast.core.leases import store
from holdfast.core.leases.engine_calls import private_bytes
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.leases.holders import Holders, schedule_check
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.outbound.caller import calling_for
from holdfast.core.outbound.lanes import Lanes
from holdfast.core.outbound.resources import CALLS_PER_DESTINATION_MAX, WAITING_MAX
from holdfast.core.pipeline.call import Admitted, Call, Evaluated, Intent, Write
from holdfast.core.pipeline.committer import Committer, Reevaluate
from holdfast.core.pipeline.contexts import tenant_of, view_of
from holdfast.core.pipeline.failures import attribute_to_mount
from holdfast.core.plugin.side_effects import (
    SIDE_EFFECT_S,
    NothingDone,
    SideEffectContext,
    StepEnded,
    SteppedSideEffect,
)
from holdfast.core.request import NewLease, Response, SideEffect
from holdfast.proto.errors import (
    Corruption,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    Inconsistent,
    Unavailable,
    Unreachable,
)
from holdfast.storage.transaction import Transaction

SIDE_EFFECTS_MAX = 1024
"""The limit on concurrent side effects of all mounts."""

_RESULT_S = 0.5
"""The part of a request's time that a further step leaves for storing its result."""

SLOW_S = 1.0
"""The duration above which a call to an external system is logged as slow, in seconds."""

LOG_EVERY_S = 10.0
"""The minimum log interval per engine and error, since every request fails while a database is down."""

log = structlog.stdlib.get_logger(__name__)


class SideEffectRunner:
    """Runs side effects, and confirms or revokes their leases.

    check_side_effects: raises Unavailable while this cluster must not change external systems.
    """

    def __init__(self, committer: Committer, check_side_effects: Callable[[], None]) -> None:
        self._check_side_effects = check_side_effects
        self._committer = committer
        self._runtime = runtime = committer.runtime
        self._log = RateLimitedLog(structlog.get_logger(__name__), clock=runtime.monotonic, interval_s=LOG_EVERY_S)
        self._lanes = Lanes("destination_side_effects", CALLS_PER_DESTINATION_MAX)
        self._share = FairShare("side_effects", capacity=SIDE_EFFECTS_MAX, waiting_max=WAITING_MAX)
        self.limits = (self._lanes, self._share)
        self._in_progress: dict[tuple[bytes, int], asyncio.Task[Response]] = {}

    async def reserve(self, write: Write, admitted: Admitted, side_effect: SideEffect) -> None:
        """Take the slots for a side effect. Raises Reevaluate after waiting for them, or Overloaded at the deadline.

        A burst waits here, before its intents are stored, because a side effect has only SIDE_EFFECT_S afterwards.
        """
        mount = admitted.route.mount
        if mount is None:
            raise FailedPrecondition("only mounted engines can have external side effects")
        if write.side_effect_slots is not None:
            return
        tenant = _tenant(admitted)
        has_waited = False
        with ExitStack() as slots:
            for share in (self._lanes.lane((mount.uuid, side_effect.destination)), self._share):
                if not share.try_acquire(tenant):
                    has_waited = True
                    await share.acquire(tenant, write.call.deadline.at)
                slots.callback(share.release, tenant)
            write.side_effect_slots = slots.pop_all()
        if has_waited:
            raise Reevaluate  # the token may have expired, and the lease must begin now

    def intended(self, side_effect: SideEffect, admitted: Admitted, lease: LeaseEntry | None) -> Intent:
        """Return the description of a pending change to an external system and of its lease."""
        self._check_side_effects()
        until = Deadline(SIDE_EFFECT_S)
        if lease is None:
            return Intent(side_effect, admitted, "", SideEffectContext(until))
        expires_at = lease.issued + timedelta(seconds=lease.first_ttl_s)
        return Intent(side_effect, admitted, lease.id, SideEffectContext(until, expires_at))

    async def earlier(self, call: Call) -> None:
        """Wait for the side effect of an earlier attempt with the same request id, whose result also serves this retry.

        Raises Unavailable if the external system failed, because the client would otherwise never see the cause.
        """
        request_id = call.request.request_id
        task = self._in_progress.get((request_id.client, request_id.sequence)) if request_id is not None else None
        if task is None:
            return
        await asyncio.wait([task], timeout=call.deadline.remaining_s())
        failed = task.exception() if task.done() and not task.cancelled() else None
        if isinstance(failed, Unavailable):
            raise type(failed)(failed.message, details=dict(failed.details))

    async def run(self, write: Write, intent: Intent, response: Response) -> Response:
        """Run a side effect, commit its result and return the response. After an error it has not run or is being
        undone.

        With a client-supplied request id, the side effect continues if the caller is cancelled, because the client will
        retry. Without one, no client could receive the result.
        """
        call = write.call
        request_id = call.request.request_id
        if request_id is None or call.own_id:
            return await self._run(call, intent, response)
        call.deadline.sent = True
        own = Call(call.request, Deadline(2 * SIDE_EFFECT_S), call.trail)
        task = asyncio.create_task(self._run(own, intent, response))
        key = (request_id.client, request_id.sequence)
        self._in_progress[key] = task
        assert write.side_effect_slots is not None, "taken by reserve()"
        slots = write.side_effect_slots.pop_all()

        def over(task: asyncio.Task[Response]) -> None:
            slots.close()
            if self._in_progress.get(key) is task:
                del self._in_progress[key]
            if not task.cancelled():
                task.exception()  # mark as retrieved: the caller may be gone

        task.add_done_callback(over)
        return await shield(task)

    async def _run(self, call: Call, intent: Intent, response: Response) -> Response:
        call.deadline.sent = True  # a caller that times out does not know the outcome
        try:
            added = await self._do_steps(call, intent)
        except NothingDone as nothing:
            attribute_to_mount(nothing.error, intent.admitted)
            await self._abort(call, intent, undo=False)
            raise nothing.error from None
        except HoldfastError as error:
            attribute_to_mount(error, intent.admitted)
            await self._abort(call, intent, undo=True)
            raise
        response = _limit_duration(response, intent.side_effect)

        async def record(call: Call, txn: Transaction) -> Evaluated:  # noqa: ARG001  (the form of a Step)
            await self._record(intent, txn)
            result = msgspec.structs.replace(response, data={**(response.data or {}), **added}) if added else response
            return Evaluated(result if intent.wrap is None else await intent.wrap(txn, result))

        return (await self._committer.commit(call, record)).response

    async def _do_steps(self, call: Call, intent: Intent) -> Mapping[str, Any] | None:
        """Each step is fenced and follows a write, as a new side effect would."""
        context = intent.context
        while True:
            try:
                return await self._do(intent, context)
            except StepEnded:
                remaining_s = call.deadline.at - asyncio.get_running_loop().time() - _RESULT_S
                if remaining_s < _RESULT_S:
                    raise
            self._check_side_effects()
            context = SideEffectContext(Deadline(min(SIDE_EFFECT_S, remaining_s)))
            await self._committer.commit_change(call, partial(self._checkpoint, intent))
            call.deadline.sent = True

    async def _checkpoint(self, intent: Intent, txn: Transaction) -> None:
        assert isinstance(intent.side_effect, SteppedSideEffect)
        await _check_mounted(intent, txn)
        await intent.side_effect.checkpoint(view_of(txn, intent.admitted.route), self._runtime.now())

    async def _do(self, intent: Intent, context: SideEffectContext) -> Mapping[str, Any] | None:
        """Run the side effect and return its extra response fields. Raises NothingDone or a HoldfastError.

        A slow or failing external system is logged, so that operators do not blame the node.
        """
        began_s = self._runtime.monotonic()
        problem = ""
        try:
            timeout_s = context.until.remaining_s()
            async with asyncio.timeout(timeout_s):
                with calling_for(intent.admitted.context.mount_uuid, _tenant(intent.admitted), timeout_s):
                    return await intent.side_effect.do(context)
        except StepEnded:
            raise
        except Corruption as error:  # a side effect has no storage, so this is not local damage
            problem = Inconsistent.reason
            raise Inconsistent(error.message) from None
        except (NothingDone, HoldfastError) as error:
            met = error.error if isinstance(error, NothingDone) else error
            problem = met.reason if isinstance(met, Unavailable) else ""
            raise
        except TimeoutError:
            problem = "TimeoutError"
            raise Unreachable("this mount's external system timed out: check that it is reachable") from None
        except Exception as error:  # noqa: BLE001  (whatever it is, it is the engine's failure)
            # Omit the message and the traceback, which may contain secrets.
            problem = type(error).__name__
            raise Unavailable(f"this mount's external system failed ({problem}): check that it is working") from None
        finally:
            took_s = self._runtime.monotonic() - began_s
            if problem or took_s > SLOW_S:
                cause = f"{intent.admitted.route.mount_type} {problem}".rstrip()
                self._log.warning("act_failed" if problem else "act_slow", cause=cause, took_s=round(took_s, 1))

    async def _record(self, intent: Intent, txn: Transaction) -> None:
        await _check_mounted(intent, txn)
        if intent.lease:
            await self._confirm(intent, txn)
        if intent.side_effect.record is not None:
            await intent.side_effect.record(view_of(txn, intent.admitted.route))

    async def _confirm(self, intent: Intent, txn: Transaction) -> None:
        """Replace the lease's provisional TTL with its real TTL."""
        view = txn.view(LEASES_PREFIX)
        now = self._runtime.now()
        entry = await _load_unconfirmed(txn, intent)
        if entry is not None:
            confirmed = msgspec.structs.replace(entry, ttl_s=entry.first_ttl_s, unconfirmed_until=None)
            if intent.side_effect.lifetime_s is not None:
                confirmed = _limit_lease(confirmed, intent.side_effect.lifetime_s())
            if intent.side_effect.lease_private is not None:
                private = private_bytes(NewLease(private=dict(intent.side_effect.lease_private())), entry.mount_type)
                confirmed = msgspec.structs.replace(confirmed, private=private)
            ended, expires_at = await Holders(txn, now).token_expiration(entry)
            if not ended:
                store.change(view, entry, schedule_check(confirmed, expires_at))
                return
        raise Unavailable(
            "the lease expired before its secret was created, and the secret is being revoked: retry the request"
        )

    async def _abort(self, call: Call, intent: Intent, *, undo: bool) -> None:
        """Revoke the lease now, or delete it if there is nothing to undo.

        A failure is harmless: the lease will expire.
        """
        call.deadline.sent = False

        async def end(txn: Transaction) -> None:
            view = txn.view(LEASES_PREFIX)
            entry = await _load_unconfirmed(txn, intent)
            if entry is not None and undo:
                store.mark_for_revocation(view, entry, self._runtime.now())
            elif entry is not None:
                store.remove(view, entry)
            if not undo and intent.side_effect.forget is not None and await _is_mounted(intent, txn):
                await intent.side_effect.forget(view_of(txn, intent.admitted.route))

        try:
            await self._committer.commit_change(call, end)
        except Fatal:
            raise
        except HoldfastError as error:
            log.info("act_is_undone_later", problem=error.reason)


def _limit_duration(response: Response, side_effect: SideEffect) -> Response:
    if side_effect.lifetime_s is None:
        return response
    return msgspec.structs.replace(response, lease_duration_s=min(response.lease_duration_s, side_effect.lifetime_s()))


def _limit_lease(entry: LeaseEntry, lifetime_s: int) -> LeaseEntry:
    ttl_s = min(entry.ttl_s, lifetime_s)
    return msgspec.structs.replace(entry, ttl_s=ttl_s, first_ttl_s=ttl_s, max_ttl_s=min(entry.max_ttl_s, lifetime_s))


def _tenant(admitted: Admitted) -> Tenant:
    return tenant_of(admitted.context.scope, admitted.route.mount_path, admitted.token)


async def _check_mounted(intent: Intent, txn: Transaction) -> None:
    if not await _is_mounted(intent, txn):
        raise FailedPrecondition("the mount was disabled or changed during the request: retry the request")


async def _is_mounted(intent: Intent, txn: Transaction) -> bool:
    """Return whether the mount still exists unchanged. Makes the mount table a precondition."""
    table = await find_mount_table(txn, intent.admitted.context.scope)
    mount = intent.admitted.route.mount
    return table is not None and mount is not None and table.by_uuid.get(mount.uuid) == mount


async def _load_unconfirmed(txn: Transaction, intent: Intent) -> LeaseEntry | None:
    if not intent.lease:
        return None
    entry = await store.load(txn.view(LEASES_PREFIX), intent.lease)
    held = entry is not None and entry.state is LeaseState.HELD and entry.unconfirmed_until is not None
    return entry if held else None
