"""Remembers when the leases of the current and the next slot are due, so that they need not wait for the slot's end.

This is only a hint. Each lease is read again when it is checked, and one that is missed here is found after its slot.
"""

import math
from datetime import datetime

from holdfast.core.leases import store
from holdfast.core.plugin import StorageView
from holdfast.core.scheduling.throttle import throttle
from holdfast.storage.inconsistency import isolated

PRECISION_S = 0.25
"""Due times are rounded up to a multiple of this, so that leases that end close together share their commits."""

_REFRESH_S = 0.75
"""The interval between listings of slots that have leases. It is below the shortest TTL."""

_PER_SLOT_MAX = 1250
"""What the default rate revokes during a slot. Further leases would wait in the queue anyway."""

_READS_MAX = 250
"""The leases read in one step, so that a full slot ahead does not delay those that are due."""


class UpcomingLeases:
    """One leader's view of the leases that are due soon."""

    def __init__(self) -> None:
        self._leases: dict[str, tuple[float, str]] = {}
        """The rounded due time and the ID of each lease, by the path of its index entry."""
        self._refresh_at_s = -math.inf

    @property
    def is_idle(self) -> bool:
        """Whether the slots were empty when they were last listed."""
        return self._refresh_at_s == -math.inf

    async def refresh(self, view: StorageView, now: datetime, clock_s: float) -> None:
        """Read the leases that are new in the two slots, and forget those that have left. clock_s: monotonic time."""
        if clock_s < self._refresh_at_s:
            return
        paths = await store.upcoming(view, now, limit=_PER_SLOT_MAX)
        self._leases = {path: self._leases[path] for path in paths if path in self._leases}
        self._refresh_at_s = clock_s + _REFRESH_S if paths else -math.inf
        unread = [path for path in paths if path not in self._leases]
        for count, path in enumerate(unread[:_READS_MAX], 1):
            await throttle(count)
            async with isolated(view):
                if (entry := await store.load_indexed(view, path)) is not None:
                    self._leases[path] = math.ceil(entry.due.timestamp() / PRECISION_S) * PRECISION_S, entry.id

    def pop_due(self, now: datetime, *, limit: int) -> list[str]:
        """Remove up to `limit` due leases, oldest first, and return their IDs. One that stays stored is read again."""
        now_s = now.timestamp()
        due = sorted((due_s, path) for path, (due_s, _) in self._leases.items() if due_s <= now_s)
        return [self._leases.pop(path)[1] for _, path in due[:limit]]

    def until_next_s(self, now: datetime) -> float:
        """Return the time until the next lease is due, or infinity."""
        return min((due_s for due_s, _ in self._leases.values()), default=math.inf) - now.timestamp()
