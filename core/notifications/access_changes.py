"""Queues a gap when an owner's access to the selected messages changes.

It does not matter whether an event was withheld meanwhile, because the gap would then reveal a hidden write.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from holdfast.core.notifications.messages import GapReason
from holdfast.core.notifications.outbox import Outbox
from holdfast.core.notifications.owner_access import OwnerAccess
from holdfast.core.notifications.records import Subscription
from holdfast.core.notifications.services import Services
from holdfast.proto.errors import Conflict, Inconsistent

_UNDECIDED_PAUSE_S = 60.0
"""How long an owner with an inconsistent record is left alone. Each attempt reports the record."""


class _Seen(NamedTuple):
    subscription: Subscription
    access: OwnerAccess


class AccessChanges:
    """The owners' access as one leader's term last saw it.

    on_change: receives the ID of a subscription whose owner's access has changed.
    """

    def __init__(self, services: Services, outbox: Outbox, on_change: Callable[[Collection[str]], None]) -> None:
        self._services = services
        self._outbox = outbox
        self._on_change = on_change
        self._seen: dict[str, _Seen] = {}
        self._paused_until_s: dict[str, float] = {}

    async def check_all(self, subscriptions: Mapping[str, Subscription]) -> None:
        """Look at every owner. That costs a lookup in the cache for each one whose records are unchanged."""
        now_s = self._services.runtime.monotonic()
        self._paused_until_s = {one: end_s for one, end_s in self._paused_until_s.items() if end_s > now_s}
        for gone in self._seen.keys() - subscriptions.keys():
            del self._seen[gone]
        for subscription in subscriptions.values():
            if subscription.id in self._paused_until_s:
                continue
            try:
                await self.note(subscription, await self._services.rights.find_access(subscription))
            except Conflict:
                continue
            except Inconsistent:  # the others must not wait for its repair
                self._paused_until_s[subscription.id] = now_s + _UNDECIDED_PAUSE_S

    async def note(self, subscription: Subscription, access: OwnerAccess) -> None:
        """Take the access by which an event was decided, or the current one. Raises Inconsistent."""
        if access.loss is not None and self._outbox.progress[subscription.id].gap is None:
            self._outbox.add_gap([subscription.id], GapReason.ACCESS)  # it waits until the access returns
        seen = self._seen.get(subscription.id)
        if seen is not None and seen.access is access:
            return
        if seen is not None and seen.subscription.types == subscription.types:  # other types are the user's own change
            if seen.access.loss is not access.loss:
                self._on_change([subscription.id])
            elif await self._services.rights.differ(subscription, seen.access, access):
                self._outbox.add_gap([subscription.id], GapReason.ACCESS)
                self._on_change([subscription.id])
        self._seen[subscription.id] = _Seen(subscription, access)
        await asyncio.sleep(0)  # deriving it took a while
