"""Compares what needs attention with what each subscription was told, and queues the differences."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from msgspec.structs import replace

from holdfast.cluster.runtime import Runtime
from holdfast.core.attention.fallbacks import FallbackReports, ReadFallbacks, fallback_scans
from holdfast.core.attention.scan import MountChecks, Scan
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.notifications.filters import may_select_below, selects_attention, selects_item, selects_type
from holdfast.core.notifications.messages import ADDED, REMINDER, REMOVED, AttentionItem, Format, Message
from holdfast.core.notifications.outbox import Outbox
from holdfast.core.notifications.records import Subscription
from holdfast.core.notifications.review import review_owners
from holdfast.core.notifications.rights import OwnerRights
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason
from holdfast.core.plugin.names import paced
from holdfast.core.scheduling.throttle import throttle
from holdfast.storage.inconsistency import isolated
from holdfast.storage.transaction import Transaction

ITEMS_MAX = 10_000

REMINDER_DAYS = 1, 7
"""How long before an expiry a reminder is due, shortest first."""

_PAGE = 50
"""The number of items whose visibility is decided between two turns of the event loop."""


@dataclass(eq=False, repr=False)
class _Unchecked:
    """Where a survey could not look. An item that is missing there may still need attention."""

    has_silent_node: bool
    bases: set[str] = field(default_factory=set)
    namespaces: set[str] = field(default_factory=set)

    def may_hide(self, item: AttentionItem) -> bool:
        if item.kind is Kind.DEPENDENCY and self.has_silent_node:
            return True
        return item.base in self.bases or (bool(item.base) and item.base.startswith(tuple(self.namespaces)))


@dataclass(frozen=True, kw_only=True, eq=False, repr=False)
class Survey:
    """transaction: begins a transaction without the caches, which a scan would displace."""

    checks: MountChecks
    read_fallbacks: ReadFallbacks
    rights: OwnerRights
    transaction: Callable[[], Transaction]
    runtime: Runtime

    async def run(self, subscriptions: Sequence[Subscription], outbox: Outbox) -> None:
        """Review the owners, and queue the changes of `sys/attention`."""
        entitled = await review_owners(self.rights, subscriptions, outbox)
        followers = [one for one in subscriptions if selects_attention(one)]
        reports = await self.read_fallbacks("") if followers else {}
        unchecked = _Unchecked(has_silent_node=None in reports.values())
        items = await self._find_items(followers, reports, outbox, unchecked) if followers else {}
        await self._announce_removed(followers, entitled, items, outbox, unchecked)
        await self._remind(followers, entitled, items, outbox)
        await self._announce_added([one for one in followers if one.id in entitled], items, outbox)

    async def _find_items(
        self, subscriptions: Sequence[Subscription], reports: FallbackReports, outbox: Outbox, unchecked: _Unchecked
    ) -> dict[str, AttentionItem]:
        """Return the items that are announced or selected, by digest."""
        found: dict[str, AttentionItem] = {}
        room = ITEMS_MAX - len(outbox.announced)
        txn = self.transaction()
        txn.on_skipped = self.runtime.on_inconsistent
        steps = 0
        async for scan in self._list_scans(txn, subscriptions, reports, unchecked):
            async for _, items in scan.run(txn):
                steps += 1
                await throttle(steps)
                for one in items:
                    if one.reason is Reason.UNCHECKED:
                        unchecked.bases.add(scan.base)
                    item = _to_record(scan, one)
                    if (digest := item.digest) in outbox.announced:
                        found[digest] = item
                    elif room > 0 and any(selects_item(subscription, item) for subscription in subscriptions):
                        found[digest] = item
                        room -= 1
        return found

    async def _list_scans(
        self, txn: Transaction, subscriptions: Sequence[Subscription], reports: FallbackReports, unchecked: _Unchecked
    ) -> AsyncIterator[Scan]:
        now = self.runtime.now()
        for scan in (*self.checks.cluster_scans(txn, now), *await fallback_scans(txn, now, reports)):
            yield scan
        default_s, longest_s = self.rights.requests.admission.contexts.ttls_s
        system = AttentionContext(now, default_s or longest_s, longest_s)
        async for scope in paced((await stored_namespaces(txn)).scopes()):
            if not (within := [one for one in subscriptions if may_select_below(one, scope.path)]):
                continue
            table = None
            async with isolated(txn) as read:
                table = await find_mount_table(txn, scope)
            if read.is_skipped:
                unchecked.namespaces.add(scope.path)
            for path, mount in ({} if table is None else table.mounts).items():
                if any(may_select_below(one, scope.path + path) for one in within):
                    for scan in self.checks.scans(system, scope, path, mount):
                        yield scan

    async def _announce_removed(
        self,
        subscriptions: Sequence[Subscription],
        entitled: Collection[str],
        items: dict[str, AttentionItem],
        outbox: Outbox,
        unchecked: _Unchecked,
    ) -> None:
        """A chat reads a removal as "all is well", so it gets none while the object has another item."""
        by_id = {one.id: one for one in subscriptions if selects_type(one, REMOVED)}
        reasons = {item.object_key: item.reason for item in items.values()}
        async for digest, announced in paced(list(outbox.announced.items())):
            item = announced.item
            if digest in items or unchecked.may_hide(item):
                continue
            recipients = [by_id[one] for one in announced.recipients if one in by_id and selects_item(by_id[one], item)]
            if (remaining := reasons.get(item.object_key)) is not None:
                recipients = [one for one in recipients if one.message_format is Format.STANDARD]
                item = replace(item, remaining_reason=remaining)
            outbox.add(self._to_message(REMOVED, item), await self._omit_denied(recipients, entitled, item))
            outbox.set_announced(item, ())

    async def _remind(
        self,
        subscriptions: Sequence[Subscription],
        entitled: Collection[str],
        items: dict[str, AttentionItem],
        outbox: Outbox,
    ) -> None:
        """Remind those who know of an expiry. The announced item records which reminder was the last."""
        reminded = [one for one in subscriptions if selects_type(one, REMINDER)]
        async for digest, item in paced(items.items()):
            known = outbox.announced.get(digest)
            if known is None or item.reminder_days is None:
                continue
            if (known.item.due, known.item.reminder_days) == (item.due, item.reminder_days):
                continue
            candidates = [one for one in reminded if one.id in known.recipients and selects_item(one, item)]
            outbox.add(self._to_message(REMINDER, item), await self._omit_denied(candidates, entitled, item))
            outbox.set_announced(item, _list_informed(outbox, digest))

    async def _announce_added(
        self, subscriptions: Sequence[Subscription], items: dict[str, AttentionItem], outbox: Outbox
    ) -> None:
        informed = defaultdict[str, list[Subscription]](list)
        for subscription in subscriptions:
            new = [
                item
                async for digest, item in paced(items.items())
                if subscription.id not in _list_informed(outbox, digest) and selects_item(subscription, item)
            ]
            for start in range(0, len(new), _PAGE):
                for item in await self.rights.select_visible(subscription, new[start : start + _PAGE]):
                    informed[item.digest].append(subscription)
                await asyncio.sleep(0)
        async for digest, recipients in paced(informed.items()):
            item = items[digest]
            outbox.add(self._to_message(ADDED, item), [one.id for one in recipients if selects_type(one, ADDED)])
            if item.reminder_days is not None:  # it would only repeat the announcement to the others
                unaware = [one for one in recipients if selects_type(one, REMINDER) and not selects_type(one, ADDED)]
                outbox.add(self._to_message(REMINDER, item), [one.id for one in unaware])
            outbox.set_announced(item, [*_list_informed(outbox, digest), *(one.id for one in recipients)])

    async def _omit_denied(
        self, informed: Sequence[Subscription], entitled: Collection[str], item: AttentionItem
    ) -> list[str]:
        """Return the IDs of those who may still see an item. For a suspended owner, the sender decides later."""
        return [one.id for one in informed if one.id not in entitled or await self.rights.select_visible(one, [item])]

    def _to_message(self, message_type: str, item: AttentionItem) -> Message:
        return Message(id=self.runtime.random_bytes(16).hex(), type=message_type, time=self.runtime.now(), item=item)


def _to_record(scan: Scan, item: Item) -> AttentionItem:
    return AttentionItem(
        base=scan.base,
        path=item.subject.path,
        kind=item.subject.kind,
        revealed_by=item.subject.revealed_by,
        reason=item.reason,
        due=item.due,
        name=item.name,
        reminder_days=_find_reminder(item, scan.context.now),
    )


def _find_reminder(item: Item, now: datetime) -> int | None:
    if item.reason is not Reason.EXPIRING or item.due is None:
        return None
    return next((days for days in REMINDER_DAYS if item.due - now <= timedelta(days=days)), None)


def _list_informed(outbox: Outbox, digest: str) -> tuple[str, ...]:
    announced = outbox.announced.get(digest)
    return () if announced is None else announced.recipients
