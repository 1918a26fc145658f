"""Turns the writes of the log into waiting messages, and stores them with the position that it has reached."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from holdfast.cluster.raft.consensus import Applied, Transition
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.notifications.access_changes import AccessChanges
from holdfast.core.notifications.chat import assign_recipients
from holdfast.core.notifications.filters import may_select_below, selects_event, selects_type
from holdfast.core.notifications.messages import GapReason, Message
from holdfast.core.notifications.outbox import Outbox, load_folder
from holdfast.core.notifications.records import DESTINATIONS, POSITION, SUBSCRIPTIONS, Position, Subscription
from holdfast.core.notifications.services import Services
from holdfast.core.notifications.tail import Apply, Tail
from holdfast.core.plugin import records
from holdfast.core.plugin.names import paced
from holdfast.core.watch.event_source import Gap
from holdfast.core.watch.events import Event
from holdfast.proto.errors import Conflict, Corruption, Inconsistent, NotLeader
from holdfast.storage import restore_id
from holdfast.storage.batch import MAX_BATCH_BYTES
from holdfast.storage.inconsistency import TornRead, checked_job, isolated
from holdfast.storage.keyring import UnknownTerm
from holdfast.storage.transaction import Transaction

STORE_INTERVAL_S = 1.0
"""How often changes are stored that are not urgent. A new leader repeats the deliveries of this time."""

LAG_MAX = 200
"""How many log entries without an event may follow the stored position. A restarted node reads them from its log."""

_WRITES_PER_STEP = 200
_TIMEOUT_S = 10.0


class Recorder:
    """The state of one leader's term. Call `load` first.

    on_change: receives the IDs of the subscriptions that are new, or whose settings or destinations have changed.
    """

    def __init__(
        self, services: Services, tail: Tail, outbox: Outbox, on_change: Callable[[Collection[str]], None]
    ) -> None:
        self.subscriptions: dict[str, Subscription] = {}
        self.term = services.consensus.leader_term()
        """0 once nothing more may be stored."""
        self._services = services
        self._tail = tail
        self._outbox = outbox
        self._on_change = on_change
        self._access_changes = AccessChanges(services, outbox, on_change)
        self._position = Position(history_id="", restore_id=b"", index=0)
        self._stored_index = 0
        self._has_advanced = False
        """Whether the position has passed a write that could not be told from an event without its values."""
        self._stored_s = -STORE_INTERVAL_S

    @property
    def has_changes(self) -> bool:
        """Whether anything remains to be stored."""
        return self._outbox.has_changes or self._has_advanced or self._position.index - self._stored_index > LAG_MAX

    async def load(self) -> None:
        """Continue from the stored position, or queue a gap if it belongs to another log or to restored data."""
        txn = self._services.transaction()
        here = await self._services.find_position(txn)
        stored = await self._run_job(txn, self._load(txn, here))
        if (stored.history_id, stored.restore_id) == (here.history_id, here.restore_id) and stored.index <= here.index:
            self._position = stored
            self._stored_index = stored.index
            return
        is_restored = stored.restore_id != here.restore_id and restore_id.is_digest(here.restore_id)
        if is_restored and stored.history_id != here.history_id:
            await self._pause_restored(here)
        self._skip_to(here)

    async def record(self) -> bool:
        """Queue the messages of the next writes, and return whether more are ready."""
        await self._bridge()
        await self._access_changes.check_all(self.subscriptions)
        written = 0
        for apply in self._tail.list_after(self._position.index):
            if written >= _WRITES_PER_STEP:
                return True
            await self._record_apply(apply)
            self._position = replace(self._position, index=apply.last_index)
            written += len(apply.transitions)
        return False

    async def store(self, *, is_forced: bool = False) -> None:
        """Store the changes if they are due. Raises Unavailable, OutcomeUnknown or Conflict."""
        now_s = self._services.runtime.monotonic()
        is_due = self.has_changes and now_s - self._stored_s >= STORE_INTERVAL_S
        if not (is_forced or is_due or self._outbox.is_urgent):
            return
        if not (self.subscriptions or self._outbox.has_changes or await self._services.transaction().probe(POSITION)):
            return  # no subscription can be read, and each write would wake the job for another
        unstored = self._outbox.list_unstored(with_counts=is_due or is_forced)
        # The position follows the messages that it covers, and a gap precedes the deletion of those that it replaces.
        puts = [(path, record) for path, record in unstored.writes.items() if record is not None]
        deletes = [(path, None) for path, record in unstored.writes.items() if record is None]
        await self._commit([*puts, *deletes, (POSITION, self._position if self.subscriptions else None)])
        self._outbox.mark_stored(unstored)
        self._stored_index = self._position.index
        self._has_advanced = False
        if is_due or is_forced:
            self._stored_s = now_s
        self._tail.trim(self._stored_index)

    async def _load(self, txn: Transaction, here: Position) -> Position:
        await self._load_subscriptions()
        await self._outbox.load(txn, self.subscriptions)
        stored = None
        async with isolated(txn) as item:
            stored = await records.find(txn, POSITION, Position)
        if item.is_skipped:
            return self._position  # it belongs to no log
        starts = [subscription.start for subscription in self.subscriptions.values()]
        return stored or min(starts, key=lambda start: (start.history_id == here.history_id, start.index), default=here)

    async def _load_subscriptions(self) -> None:
        """Read the subscriptions, and delete those of deleted namespaces."""
        txn = self._services.transaction()
        found, _ = await self._run_job(txn, load_folder(txn, SUBSCRIPTIONS, Subscription))
        uuids = {"", *(await self._run_job(txn, stored_namespaces(txn))).paths_by_uuid}
        if ended := [(one.storage_path, None) for one in found.values() if one.namespace_uuid not in uuids]:
            await self._commit(ended)
        before = self.subscriptions
        self.subscriptions = {one.id: one for one in found.values() if one.namespace_uuid in uuids}
        self._outbox.set_subscriptions(self.subscriptions)
        if changed := [one for one in {*before, *self.subscriptions} if before.get(one) != self.subscriptions.get(one)]:
            self._on_change(changed)

    async def _pause_restored(self, here: Position) -> None:
        """Pause the subscriptions of another cluster's snapshot, because that cluster may still send."""
        for known in self.subscriptions.values():
            txn = self._services.transaction()
            current = await records.find(txn, known.storage_path, Subscription)
            if current is not None and not current.is_paused and current.start.restore_id != here.restore_id:
                records.save(txn, current.storage_path, replace(current, is_paused=True, is_restored=True))
                await self._propose(txn)
        await self._load_subscriptions()

    async def _bridge(self) -> None:
        """Pass the entries that the tail lacks. They are a gap, unless the log shows that they had no event."""
        while (until := self._tail.complete_after) > self._position.index:
            keys = self._services.log.list_written_keys(self._position.index, until)
            await self._load_subscriptions()
            if keys is None or any([self._may_concern(key) is not False async for key in paced(keys)]):
                self._skip_to(replace(self._position, index=until))
            else:
                self._position = replace(self._position, index=until)

    def _may_concern(self, key: bytes) -> bool | None:
        """Return whether a write may have an event, or None if its keys were replaced, as on a new secondary."""
        try:
            return self._services.source.may_concern(key)
        except Corruption:
            return None

    def _skip_to(self, position: Position) -> None:
        self._outbox.add_gap(self.subscriptions, GapReason.INTERRUPTED)
        self._position = position
        self._has_advanced = True

    async def _record_apply(self, apply: Apply) -> None:
        txn = self._services.transaction()
        subscriptions_key = txn.physical(SUBSCRIPTIONS)
        destinations_key = txn.physical(DESTINATIONS)
        if any(transition.key.startswith(subscriptions_key) for transition in apply.transitions):
            await self._load_subscriptions()
        async for transition in paced(apply.transitions):
            if transition.key == destinations_key:
                self._on_change(self.subscriptions)
            elif (may_concern := self._may_concern(transition.key)) is None:
                self._outbox.add_gap(self.subscriptions, GapReason.INTERRUPTED)
                return
            elif may_concern:
                self._has_advanced = True
                await self._record_transition(transition)

    async def _record_transition(self, transition: Transition) -> None:
        try:
            found = await self._services.source.read(transition)
        except TornRead, UnknownTerm, Inconsistent:
            self._outbox.add_gap(self.subscriptions, GapReason.INTERRUPTED)
            return
        selected = []
        for one in found:
            if isinstance(one, Gap):
                await self._record_gap(one)
            else:
                selected.append((one, await self._select_recipients(one)))
        for event, recipients in assign_recipients(selected):
            message = Message(id=event.id, type=event.type, time=event.time, event=event)
            self._outbox.add(message, [one.id for one in recipients])

    async def _select_recipients(self, event: Event) -> list[Subscription]:
        candidates = [one for one in self.subscriptions.values() if selects_event(one, event)]
        return await _select(candidates, partial(self._sees_event, event))

    async def _sees_event(self, event: Event, subscription: Subscription) -> bool:
        access, is_allowed = await self._services.rights.decide_event(subscription, event)
        if not is_allowed:  # the access may return before the next step looks
            with suppress(Conflict, Inconsistent):  # the caller would queue the event as undecided
                await self._access_changes.note(subscription, access)
        return is_allowed

    async def _record_gap(self, gap: Gap) -> None:
        if not gap.mount_path:
            await self._load_subscriptions()
        prefix = gap.namespace + gap.mount_path
        candidates = [
            one
            for one in self.subscriptions.values()
            if may_select_below(one, prefix) and gap.concerns(partial(selects_type, one))
        ]
        recipients = await _select(candidates, lambda one: self._services.rights.sees_events_below(one, prefix))
        self._outbox.add_gap([one.id for one in recipients], GapReason.MOUNT_CHANGED)

    async def _commit(self, writes: Sequence[tuple[str, records.Record | None]]) -> None:
        """Commit writes in their order, in as many batches as they need. No request reads them before it writes."""
        txn = self._services.transaction()
        for count, (path, record) in enumerate(writes, 1):
            if record is None:
                txn.delete(path)
            else:
                records.save(txn, path, record)
            if count == len(writes) or not count % _WRITES_PER_STEP or txn.written_bytes > MAX_BATCH_BYTES // 2:
                await self._propose(txn)
                txn = self._services.transaction()

    async def _propose(self, txn: Transaction) -> None:
        consensus = self._services.consensus
        await txn.get(POSITION)  # a restore changes its revision
        if not self.term or self.term != consensus.leader_term():
            raise NotLeader("this node's term has ended")
        if not isinstance(await consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S), Applied):
            raise Conflict("the state of the notifications changed while it was being stored")

    def _run_job[T](self, txn: Transaction, work: Awaitable[T]) -> Awaitable[T]:
        return checked_job(txn, work, self._services.runtime.on_inconsistent)


async def _select(
    candidates: Sequence[Subscription], sees: Callable[[Subscription], Awaitable[bool]]
) -> list[Subscription]:
    """Return the entitled candidates. The number of waiting messages must not reveal hidden writes."""
    selected = []
    for count, subscription in enumerate(candidates, 1):
        try:
            if await sees(subscription):
                selected.append(subscription)
        except Conflict, Inconsistent:  # the sender decides
            selected.append(subscription)
        if not count % 10:
            await asyncio.sleep(0)
    return selected
