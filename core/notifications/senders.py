"""Sends the waiting messages, with one task for each subscription that has any."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress

import structlog

from holdfast.cluster.fail_stop import is_local_damage
from holdfast.common.tasks import BackgroundTasks
from holdfast.core.imports.state import is_activated
from holdfast.core.notifications import transport
from holdfast.core.notifications.filters import selects_message
from holdfast.core.notifications.messages import GAP, GapReason, Message
from holdfast.core.notifications.outbox import Outbox, Waiting
from holdfast.core.notifications.records import DESTINATIONS, MOUNT, Destinations, Subscription
from holdfast.core.notifications.services import Services
from holdfast.core.outbound.breaker import PROBE_INTERVAL_S
from holdfast.core.outbound.caller import calling_for
from holdfast.core.outbound.threads import run_in_thread
from holdfast.core.plugin import records
from holdfast.core.shares.queue import Tenant
from holdfast.proto.errors import Conflict, Overloaded, Unavailable
from holdfast.storage.inconsistency import checked

PAUSE_S_MIN = 1.0
PAUSE_S_MAX = 300.0

BYPASS_PAUSE_S = 64.0
"""The pause from which the sender tests whether only the first message fails. It follows the seventh attempt."""

OUTCOMES = DELIVERED, FAILED, DENIED = "delivered", "failed", "denied"

NOT_ENTITLED = (
    "the owner may see none of the selected types: check its token, its policies, its user or role, its entity and"
    " the namespace's lock, or set the URL again to become the owner"
)

_BARRIER_TIMEOUT_S = 5.0

log = structlog.stdlib.get_logger(__name__)


class _Held(Exception):
    """This node must not send now. That says nothing about the receiver."""


class Senders:
    """The senders of one leader's term."""

    def __init__(self, services: Services, outbox: Outbox, tasks: BackgroundTasks) -> None:
        self._services = services
        self._term = services.consensus.leader_term()
        self._outbox = outbox
        self._tasks = tasks
        self._running: dict[str, asyncio.Event] = {}
        """By subscription ID. The event ends the pause after a failure."""

    def start(self, subscriptions: Iterable[Subscription]) -> None:
        """Start a sender for each subscription that needs one."""
        for one in subscriptions:
            if not one.is_paused and one.id not in self._running and self._outbox.find_next(one.id) is not None:
                self._running[one.id] = asyncio.Event()
                self._tasks.spawn(self._run(one), name="notification sender")

    def retry_now(self, subscription_ids: Iterable[str]) -> None:
        """End the pauses of some senders."""
        for one in self._running.keys() & subscription_ids:
            self._running[one].set()

    async def _run(self, subscription: Subscription) -> None:
        changed = self._running[subscription.id]
        pause_s = PAUSE_S_MIN
        try:
            while (waiting := self._outbox.find_next(subscription.id)) is not None:
                changed.clear()
                error = await self._try(subscription, waiting)
                if error:
                    self._note_failure(subscription, error)
                if error and pause_s >= BYPASS_PAUSE_S:
                    await asyncio.sleep(PROBE_INTERVAL_S)  # a timeout has opened the receiver's breaker
                    if waiting.message.gap is not None:
                        await self._overtake_gap(subscription)
                    elif error not in transport.RETRY_LATER and await self._replace_with_gap(subscription, waiting):
                        error = ""
                with suppress(TimeoutError):
                    async with asyncio.timeout(pause_s if error else 0):
                        await changed.wait()
                pause_s = min(2 * pause_s, PAUSE_S_MAX) if error and not changed.is_set() else PAUSE_S_MIN
        except _Held:
            await asyncio.sleep(PAUSE_S_MIN)
        finally:
            del self._running[subscription.id]

    async def _replace_with_gap(self, subscription: Subscription, waiting: Waiting) -> bool:
        """Drop a message if the receiver accepts a gap in its place. Return whether it has left the queue."""
        message = waiting.message
        gap = Message(id=f"{message.id}/gap", type=GAP, time=self._services.runtime.now(), gap=GapReason.REJECTED)
        if await self._try(subscription, Waiting(0, gap)):
            return False
        self._services.counts.gaps[GapReason.REJECTED] += 1
        error = await self._try(subscription, waiting)  # an outage may have ended just before the gap
        if error in transport.RETRY_LATER:
            return False
        if error:
            log.warning("notification_dropped", subscription=subscription.api_path, type=message.type, cause=error)
            self._outbox.finish(subscription.id, waiting, is_delivered=False)
        return True

    async def _overtake_gap(self, subscription: Subscription) -> None:
        """Send the messages behind a gap that fails. The gap keeps waiting, and the subscription keeps failing."""
        while (queued := self._outbox.find_queued(subscription.id)) is not None:
            if await self._try(subscription, queued):
                return
            await asyncio.sleep(0)

    def _note_failure(self, subscription: Subscription, error: str) -> None:
        self._services.counts.attempts[FAILED] += 1
        progress = self._outbox.progress.get(subscription.id)
        if progress is not None and not progress.error:
            log.warning("notification_failed", subscription=subscription.api_path, cause=error)
        self._outbox.fail(subscription.id, error)

    async def _try(self, subscription: Subscription, waiting: Waiting) -> str:
        """Return why an attempt failed, or "". Raises _Held."""
        try:
            return await self._send(subscription, waiting)
        except (_Held, Unavailable, Overloaded, Conflict):
            raise _Held from None
        except Exception as error:  # noqa: BLE001  (its message may contain the URL)
            if is_local_damage(error):
                self._services.runtime.on_fatal(error)
                raise _Held from None
            return f"the leader failed with {type(error).__name__}: run `holdfast operator diagnose`"

    async def _send(self, known: Subscription, waiting: Waiting) -> str:
        services = self._services
        subscription, destinations = await self._read_current(known)
        if not selects_message(subscription, waiting.message):
            self._outbox.finish(subscription.id, waiting, is_delivered=False)
            return ""
        if not await services.rights.allows(subscription, waiting.message):
            if waiting.message.gap is not None or not await services.rights.sees_any_type(subscription):
                return NOT_ENTITLED
            services.counts.attempts[DENIED] += 1
            self._outbox.finish(subscription.id, waiting, is_delivered=False)
            return ""
        services.check_side_effects()
        now = services.runtime.now()
        with calling_for(subscription.id, Tenant(subscription.namespace, MOUNT), transport.TIMEOUT_S):
            error = await run_in_thread(
                transport.post, subscription, destinations, waiting.message, now, transport.TIMEOUT_S
            )
        if not error:
            services.counts.attempts[DELIVERED] += 1
            self._outbox.finish(subscription.id, waiting, is_delivered=True)
        return error

    async def _read_current(self, known: Subscription) -> tuple[Subscription, Destinations]:
        """Read the settings as of now, so that no attempt begins after a change was acknowledged. Raises _Held."""
        consensus = self._services.consensus
        if not consensus.current():
            await consensus.read_barrier(timeout_s=_BARRIER_TIMEOUT_S)
        txn = self._services.transaction()

        async def read() -> tuple[Subscription, Destinations]:
            subscription = await records.find(txn, known.storage_path, Subscription)
            if subscription is None or subscription.id != known.id or subscription.is_paused:
                raise _Held
            if consensus.leader_term() != self._term or not await is_activated(txn):
                raise _Held
            return subscription, await records.find(txn, DESTINATIONS, Destinations) or Destinations()

        return await checked(txn, read(), self._services.runtime.on_inconsistent)
