"""The messages that wait, and what the leader must still store of them. It does no I/O after `load`."""

from collections import Counter, deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from holdfast.cluster.runtime import Runtime
from holdfast.core.notifications.messages import GAP, AnnouncedItem, AttentionItem, GapReason, Message
from holdfast.core.notifications.records import ANNOUNCED, MESSAGES, PROGRESS, Progress
from holdfast.core.plugin import records
from holdfast.core.plugin.names import all_names, paced
from holdfast.storage.inconsistency import isolated
from holdfast.storage.transaction import Transaction

MESSAGES_MAX = 10_000

Writes = dict[str, records.Record | None]
"""Records by path; None deletes."""


@dataclass
class Counts:
    """What has happened since the node started, for the metrics."""

    attempts: Counter[str] = field(default_factory=Counter)
    gaps: Counter[GapReason] = field(default_factory=Counter)


class Waiting(NamedTuple):
    """A subscription's next message."""

    number: int
    """0 for a gap."""
    message: Message


class Unstored(NamedTuple):
    """The changes at one moment."""

    writes: Writes
    last_number: int


class Outbox:
    """Each message is stored once, and is deleted when no subscription waits for it."""

    def __init__(self, runtime: Runtime, counts: Counts) -> None:
        self.progress: dict[str, Progress] = {}
        self.announced: dict[str, AnnouncedItem] = {}
        self.is_urgent = False
        """Whether there is a new message or gap to store. Other changes can wait."""
        self._runtime = runtime
        self._counts = counts
        self._messages: dict[int, Message] = {}
        self._references = Counter[int]()
        self._queues: dict[str, deque[int]] = {}
        self._unproven: set[str] = set()
        """The subscriptions that have failed to send a real message. An accepted gap does not end that failure."""
        self._uncounted: set[str] = set()
        """The subscriptions whose `Progress.waiting` is outdated."""
        self._last_number = 0
        self._stored_number = 0
        self._writes: Writes = {}

    def __len__(self) -> int:
        return len(self._messages)

    @property
    def has_changes(self) -> bool:
        """Whether anything is not stored yet."""
        return bool(self._writes or self._uncounted)

    async def load(self, txn: Transaction, subscription_ids: Collection[str]) -> None:
        """Read the stored state. A record that cannot be read is deleted, and becomes a gap."""
        self.progress = await self._load_folder(txn, PROGRESS, Progress)
        self.announced = await self._load_folder(txn, ANNOUNCED, AnnouncedItem)
        messages = {int(name): one for name, one in (await self._load_folder(txn, MESSAGES, Message)).items()}
        is_damaged = bool(self._writes)
        self._queues = {one: deque() for one in self.progress}
        self.set_subscriptions(subscription_ids)
        async for number in paced(sorted(messages)):
            recipients = messages[number].recipients
            waiting = [one for one in recipients if one in self.progress and self.progress[one].done < number]
            self._enqueue(number, messages[number], waiting)
        self._last_number = max([0, *messages, *(progress.done for progress in self.progress.values())])
        self._stored_number = self._last_number
        self._uncounted = {one for one, queue in self._queues.items() if len(queue) != self.progress[one].waiting}
        self._unproven = set(filter(self._may_have_failed_a_message, self.progress))
        if is_damaged:
            self.add_gap(subscription_ids, GapReason.INTERRUPTED)

    def set_subscriptions(self, subscription_ids: Collection[str]) -> None:
        """Add the new subscriptions, and drop the others with their messages."""
        for gone in self.progress.keys() - subscription_ids:
            for number in self._queues.pop(gone):
                self._release(number)
            del self.progress[gone]
            self._unproven.discard(gone)
            self._uncounted.discard(gone)
            self._writes[f"{PROGRESS}/{gone}"] = None
        for one in subscription_ids:
            self.progress.setdefault(one, Progress())
            self._queues.setdefault(one, deque())
        for announced in list(self.announced.values()):
            if not all(one in self.progress for one in announced.recipients):
                self.set_announced(announced.item, announced.recipients)

    def add(self, message: Message, recipients: Sequence[str]) -> None:
        """Queue a message. If the outbox is then too large, the longest queues lose their oldest messages."""
        if not (recipients := [one for one in recipients if one in self._queues]):
            return
        self._last_number += 1
        self._enqueue(self._last_number, message, recipients)
        self._writes[f"{MESSAGES}/{self._last_number}"] = replace(message, recipients=tuple(recipients))
        self.is_urgent = True
        self._uncounted.update(recipients)
        while len(self._messages) > MESSAGES_MAX:
            longest = max(self._queues, key=lambda one: len(self._queues[one]))
            self._pop(longest, len(self._queues[longest]) // 10 + 1)
            self.add_gap([longest], GapReason.OVERFLOW)

    def add_gap(self, recipients: Collection[str], reason: GapReason) -> None:
        """Tell subscriptions that messages may be missing. This replaces a gap that is not delivered yet."""
        gap = Message(id=self._runtime.random_bytes(16).hex(), type=GAP, time=self._runtime.now(), gap=reason)
        for one in self.progress.keys() & recipients:
            self._update(one, gap=gap)
            self._counts.gaps[reason] += 1
            self.is_urgent = True

    def set_announced(self, item: AttentionItem, recipients: Sequence[str]) -> None:
        """Record which subscriptions know that an item needs attention."""
        digest = item.digest
        if remaining := tuple(one for one in recipients if one in self.progress):
            self.announced[digest] = AnnouncedItem(item=item, recipients=remaining)
        else:
            self.announced.pop(digest, None)
        self._writes[f"{ANNOUNCED}/{digest}"] = self.announced.get(digest)

    def find_next(self, subscription_id: str) -> Waiting | None:
        """Return what a subscription sends next."""
        if (progress := self.progress.get(subscription_id)) is not None and progress.gap is not None:
            return Waiting(0, progress.gap)
        return self.find_queued(subscription_id)

    def find_queued(self, subscription_id: str) -> Waiting | None:
        """Return the first message besides a gap. It is sent only once it is stored, so that its ID is stable."""
        queue = self._queues.get(subscription_id)
        return Waiting(queue[0], self._messages[queue[0]]) if queue and queue[0] <= self._stored_number else None

    def finish(self, subscription_id: str, waiting: Waiting, *, is_delivered: bool) -> None:
        """Remove a message that was delivered or dropped. An overflow may have removed it meanwhile."""
        if (progress := self.progress.get(subscription_id)) is None:
            return
        queue = self._queues[subscription_id]
        if progress.gap is waiting.message:
            self._update(subscription_id, gap=None)
        elif queue and queue[0] == waiting.number:
            self._pop(subscription_id)
        if is_delivered and waiting.message.gap is None:
            self._unproven.discard(subscription_id)
        if subscription_id in self._unproven:
            return
        if is_delivered:
            self._update(subscription_id, delivered=self._runtime.now())
        if (is_delivered or not queue) and self.progress[subscription_id].gap is None:
            self._update(subscription_id, failing_since=None, error="")

    def note_undelivered(self, subscription_id: str) -> None:
        """Keep a subscription's failure until its receiver accepts a message that is not a gap."""
        if subscription_id in self.progress and subscription_id not in self._unproven:
            self._unproven.add(subscription_id)
            self._update(subscription_id)

    def fail(self, subscription_id: str, error: str) -> None:
        """Record a failed attempt. One that fails like the last changes no record."""
        if (progress := self.progress.get(subscription_id)) is not None and progress.error != error:
            self._update(subscription_id, error=error, failing_since=progress.failing_since or self._runtime.now())

    def set_warnings(self, subscription_id: str, warnings: tuple[str, ...]) -> None:
        """Record why a subscription's owner would get nothing that a filter selects."""
        progress = self.progress.get(subscription_id)
        if progress is not None and progress.warnings != warnings:
            self._update(subscription_id, warnings=warnings)

    def list_unstored(self, *, with_counts: bool = True) -> Unstored:
        """Return the changes to store. Call `mark_stored` afterwards.

        with_counts: whether to include the records in which only the number of waiting messages has changed.
        """
        while with_counts and self._uncounted:
            self._update(self._uncounted.pop())
        self.is_urgent = False
        return Unstored(dict(self._writes), self._last_number)

    def mark_stored(self, unstored: Unstored) -> None:
        """Forget the changes that were stored, unless their records have changed again."""
        self._stored_number = unstored.last_number
        for path, record in unstored.writes.items():
            if self._writes[path] is record:
                del self._writes[path]

    async def _load_folder[R](self, txn: Transaction, folder: str, kind: type[R]) -> dict[str, R]:
        found, damaged = await load_folder(txn, folder, kind)
        self._writes |= dict.fromkeys(f"{folder}/{name}" for name in damaged)
        return dict(found)

    def _may_have_failed_a_message(self, subscription_id: str) -> bool:
        """Return whether a subscription is failing, and not only because of a gap that waits."""
        progress = self.progress[subscription_id]
        has_other_gap = progress.gap is not None and progress.gap.gap is not GapReason.REJECTED
        is_likely = bool(self._queues[subscription_id]) or not has_other_gap  # the record may predate level 8
        return bool(progress.error) and (progress.has_failed_message or is_likely)

    def _enqueue(self, number: int, message: Message, recipients: Sequence[str]) -> None:
        if not recipients:
            self._writes[f"{MESSAGES}/{number}"] = None
            return
        self._messages[number] = replace(message, recipients=())
        self._references[number] = len(recipients)
        for one in recipients:
            self._queues[one].append(number)

    def _pop(self, subscription_id: str, count: int = 1) -> None:
        numbers = [self._queues[subscription_id].popleft() for _ in range(count)]
        for number in numbers:
            self._release(number)
        self._update(subscription_id, done=numbers[-1])

    def _release(self, number: int) -> None:
        self._references[number] -= 1
        if not self._references[number]:
            del self._references[number]
            del self._messages[number]
            self._writes[f"{MESSAGES}/{number}"] = None

    def _update(self, subscription_id: str, **changes: object) -> None:
        progress = replace(
            self.progress[subscription_id],
            waiting=len(self._queues[subscription_id]),
            has_failed_message=subscription_id in self._unproven,
            **changes,
        )
        self.progress[subscription_id] = progress
        self._uncounted.discard(subscription_id)
        self._writes[f"{PROGRESS}/{subscription_id}"] = progress


async def load_folder[R](txn: Transaction, folder: str, kind: type[R]) -> tuple[Mapping[str, R], Sequence[str]]:
    """Return a folder's records by name, and the names of those that cannot be read. Run it under `checked_job`."""
    found = {}
    damaged = []
    async for name in paced(await all_names(txn, folder)):
        mark = txn.read_mark()
        async with isolated(txn) as item:
            if (record := await records.find(txn, f"{folder}/{name}", kind)) is not None:
                found[name] = record
        if item.is_skipped:
            damaged.append(name)
        txn.discard_reads(mark)
    return found, damaged
