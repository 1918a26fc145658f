"""Sends the waiting messages, with one task for each subscription that has any."""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import suppress
from weakref import WeakValueDictionary

import structlog
from msgspec.structs import replace

from holdfast.cluster.fail_stop import is_local_damage
from holdfast.cluster.raft.consensus import Applied
from holdfast.common.tasks import BackgroundTasks
from holdfast.core.fairness.queue import Tenant
from holdfast.core.imports.state import is_activated
from holdfast.core.notifications import transport
from holdfast.core.notifications.filters import selects_message
from holdfast.core.notifications.messages import GAP, GapReason, Message
from holdfast.core.notifications.outbox import Outbox, Waiting
from holdfast.core.notifications.records import DESTINATIONS, MOUNT, Destinations, Subscription
from holdfast.core.notifications.retries import Rejections, Result
from holdfast.core.notifications.rights import NOT_ENTITLED
from holdfast.core.notifications.services import Services
from holdfast.core.outbound.breaker import PROBE_INTERVAL_S
from holdfast.core.outbound.caller import calling_for
from holdfast.core.outbound.threads import run_in_thread
from holdfast.core.plugin import records
from holdfast.proto.errors import Conflict, OutcomeUnknown, Overloaded, Unavailable
from holdfast.storage.inconsistency import checked
from holdfast.storage.transaction import Transaction

PAUSE_S_MIN = 1.0
PAUSE_S_MAX = 300.0

OVERTAKE_PAUSE_S = 64.0
"""The pause from which messages overtake a gap that fails. It follows the seventh attempt."""

OUTCOMES = DELIVERED, FAILED, DENIED = "delivered", "failed", "denied"

SKIPPED = "a failing message was skipped, and no other has arrived since"

_CONSENSUS_TIMEOUT_S = 5.0

_START_INTERVAL_S = 0.004
"""The least time between the starts of one namespace's attempts. Many busy threads would starve the event loop."""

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
        self._changed: set[str] = set()
        self._turns = WeakValueDictionary[str, asyncio.Lock]()
        """By namespace."""
        self._rejections = defaultdict[str, Rejections](Rejections)

    def start(self, subscriptions: Iterable[Subscription]) -> None:
        """Skip what the owners have asked to skip, and start or wake the senders that have work."""
        for subscription_id in self._changed:
            self._rejections.pop(subscription_id, None)
            if (changed := self._running.get(subscription_id)) is not None:
                changed.set()
        self._changed.clear()
        for one in subscriptions:
            self._skip_if_asked(one)
            if one.id not in self._running and not one.is_paused and self._outbox.find_next(one.id) is not None:
                self._running[one.id] = asyncio.Event()
                self._tasks.spawn(self._run(one), name="notification sender")

    def retry_now(self, subscription_ids: Collection[str]) -> None:
        """Let the next `start` end the pauses of subscriptions that were changed or deleted."""
        self._changed.update(subscription_ids)

    def _skip_if_asked(self, subscription: Subscription) -> None:
        outbox = self._outbox
        progress = outbox.progress.get(subscription.id)
        if progress is None or progress.done != subscription.skip_after:
            return
        if (waiting := outbox.find_queued(subscription.id)) is not None:
            outbox.add_gap([subscription.id], GapReason.REJECTED)
            self._drop(subscription, waiting, SKIPPED)

    def _drop(self, subscription: Subscription, waiting: Waiting, cause: str) -> None:
        log.warning("notification_dropped", subscription=subscription.api_path, type=waiting.message.type, cause=cause)
        self._outbox.note_undelivered(subscription.id)
        self._outbox.fail(subscription.id, cause)
        self._outbox.finish(subscription.id, waiting, is_delivered=False)

    async def _run(self, subscription: Subscription) -> None:
        changed = self._running[subscription.id]
        pause_s = PAUSE_S_MIN
        try:
            while (waiting := self._outbox.find_next(subscription.id)) is not None:
                changed.clear()
                result = await self._try(subscription, waiting)
                if result.error:
                    self._note_failure(subscription, result.error)
                    result = await self._bypass_if_due(subscription, waiting, result, pause_s)
                await self._pause(changed, result, pause_s if result.error else 0)
                pause_s = min(2 * pause_s, PAUSE_S_MAX) if result.error and not changed.is_set() else PAUSE_S_MIN
        except _Held:
            await asyncio.sleep(PAUSE_S_MIN)
        finally:
            del self._running[subscription.id]

    async def _pause(self, changed: asyncio.Event, result: Result, pause_s: float) -> None:
        """Wait, at least as long as the receiver has asked, or until the settings change."""
        with suppress(TimeoutError):
            async with asyncio.timeout(max(pause_s, result.find_requested_pause_s(self._services.runtime.now()))):
                await changed.wait()

    async def _bypass_if_due(
        self, subscription: Subscription, waiting: Waiting, failure: Result, pause_s: float
    ) -> Result:
        """Try to get past a message that keeps failing. Return the result that decides the next pause."""
        is_gap = waiting.message.gap is not None
        if not (pause_s >= OVERTAKE_PAUSE_S if is_gap else self._may_drop(subscription)):
            return failure
        changed = self._running[subscription.id]
        await self._pause(changed, failure, PROBE_INTERVAL_S)  # a timeout has opened the receiver's breaker
        if changed.is_set():
            return failure
        if is_gap:
            return await self._overtake_gap(subscription) or Result(failure.error)
        return await self._replace_with_gap(subscription, waiting)

    def _may_drop(self, subscription: Subscription) -> bool:
        return self._rejections[subscription.id].allow_drop(self._services.runtime.monotonic())

    async def _replace_with_gap(self, subscription: Subscription, waiting: Waiting) -> Result:
        """Drop a message if the receiver accepts a gap in its place, and still rejects the message."""
        message = waiting.message
        gap = Message(id=f"{message.id}/gap", type=GAP, time=self._services.runtime.now(), gap=GapReason.REJECTED)
        if (result := await self._try(subscription, Waiting(0, gap))).error:
            return result
        self._services.counts.gaps[GapReason.REJECTED] += 1
        result = await self._try(subscription, waiting)  # an outage may have ended just before the gap
        if not result.error or not self._may_drop(subscription):
            return result
        self._drop(subscription, waiting, f"a message was dropped, and no other has arrived since: {result.error}")
        return Result(retry_after=result.retry_after)

    async def _overtake_gap(self, subscription: Subscription) -> Result | None:
        """Send the messages behind a gap that fails, and return the first failure. The gap keeps waiting."""
        while (queued := self._outbox.find_queued(subscription.id)) is not None:
            if (result := await self._try(subscription, queued)).error:
                return result
            await asyncio.sleep(0)
        return None

    def _note_failure(self, subscription: Subscription, error: str) -> None:
        self._services.counts.attempts[FAILED] += 1
        progress = self._outbox.progress.get(subscription.id)
        if progress is not None and not progress.error:
            log.warning("notification_failed", subscription=subscription.api_path, cause=error)
        self._outbox.fail(subscription.id, error)

    async def _try(self, subscription: Subscription, waiting: Waiting) -> Result:
        """Make one attempt. Raises _Held."""
        try:
            result = await self._send(subscription, waiting)
        except _Held, Unavailable, Overloaded, Conflict, OutcomeUnknown:
            raise _Held from None
        except Exception as error:  # noqa: BLE001  (its message may contain the URL)
            if is_local_damage(error):
                self._services.runtime.on_fatal(error)
                raise _Held from None
            result = Result(f"the leader failed with {type(error).__name__}: run `holdfast operator diagnose`")
        rejections = self._rejections[subscription.id]
        if waiting.message.gap is None:
            rejections.note(waiting.message.id, result, self._services.runtime.monotonic())
        elif result.error:
            rejections.reset()
        return result

    async def _send(self, known: Subscription, waiting: Waiting) -> Result:
        services = self._services
        turn = self._turns.setdefault(known.namespace_uuid, asyncio.Lock())
        await turn.acquire()
        asyncio.get_running_loop().call_later(_START_INTERVAL_S, turn.release)
        subscription, destinations = await self._read_current(known)
        if not selects_message(subscription, waiting.message):
            self._outbox.finish(subscription.id, waiting, is_delivered=False)
            return Result()
        if not await services.rights.allows(subscription, waiting.message):
            return await self._withhold(subscription, waiting)
        services.check_side_effects()
        now = services.runtime.now()
        timeout_s = transport.TIMEOUT_S
        with calling_for(subscription.id, Tenant(subscription.namespace, MOUNT), timeout_s):
            result = await run_in_thread(
                transport.post, subscription, destinations, waiting.message, services.cluster_name, now, timeout_s
            )
        if not result.error:
            services.counts.attempts[DELIVERED] += 1
            self._outbox.finish(subscription.id, waiting, is_delivered=True)
        elif waiting.message.gap is None:
            self._outbox.note_undelivered(subscription.id)
        if result.is_gone and await self._pause_gone(subscription):
            self._note_failure(subscription, result.error)
            raise _Held
        return result

    async def _withhold(self, subscription: Subscription, first: Waiting) -> Result:
        """Replace a denied message, and the denied ones behind it, with one gap. Without any access, they wait."""
        rights = self._services.rights
        waiting: Waiting | None = first
        while waiting is not None:
            if (loss := await rights.explain_loss(subscription)) or waiting.message.gap is not None:
                return Result(loss or NOT_ENTITLED)
            self._services.counts.attempts[DENIED] += 1
            if (progress := self._outbox.progress.get(subscription.id)) is not None and progress.gap is None:
                self._outbox.add_gap([subscription.id], GapReason.ACCESS)
            self._outbox.finish(subscription.id, waiting, is_delivered=False)
            await asyncio.sleep(0)
            waiting = self._outbox.find_queued(subscription.id)
            if waiting is not None and await rights.allows(subscription, waiting.message):
                break
        return Result()

    async def _pause_gone(self, sent: Subscription) -> bool:
        """Pause a subscription whose receiver has responded with 410. Return whether that was done."""
        consensus = self._services.consensus
        txn = self._services.transaction()
        current = await self._read_subscription(txn, sent)
        if current.url != sent.url:
            return False
        records.save(txn, current.storage_path, replace(current, is_paused=True, is_gone=True))
        return isinstance(await consensus.propose(txn.batch(), timeout_s=_CONSENSUS_TIMEOUT_S), Applied)

    async def _read_current(self, known: Subscription) -> tuple[Subscription, Destinations]:
        """Read the settings as of now, so that no attempt begins after a change was acknowledged. Raises _Held."""
        consensus = self._services.consensus
        if not consensus.current():
            await consensus.read_barrier(timeout_s=_CONSENSUS_TIMEOUT_S)
        txn = self._services.transaction()

        async def read() -> tuple[Subscription, Destinations]:
            subscription = await self._read_subscription(txn, known)
            return subscription, await records.find(txn, DESTINATIONS, Destinations) or Destinations()

        return await checked(txn, read(), self._services.runtime.on_inconsistent)

    async def _read_subscription(self, txn: Transaction, known: Subscription) -> Subscription:
        """Raises _Held unless this node may send for it."""
        subscription = await records.find(txn, known.storage_path, Subscription)
        if subscription is None or subscription.id != known.id or subscription.is_paused:
            raise _Held
        if self._services.consensus.leader_term() != self._term or not await is_activated(txn):
            raise _Held
        return subscription
