"""Finds the irrevocable leases that are due for another revocation attempt."""

from collections.abc import Sequence
from datetime import datetime

from holdfast.core.leases import store
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.leases.times import overdue
from holdfast.core.plugin import StorageView
from holdfast.core.scheduling.throttle import throttle
from holdfast.storage.inconsistency import isolated

PAGE = 100

_PAGE_PAUSE_S = 1.0
_ROUND_PAUSE_S = 10.0


class IrrevocableScan:
    """Cycles through the irrevocable leases, whose index is not ordered by time."""

    def __init__(self) -> None:
        self._after = ""
        self._resume_at_s = 0.0

    @property
    def in_round(self) -> bool:
        """Whether the current round has further pages."""
        return bool(self._after)

    async def next_due(self, view: StorageView, now: datetime, clock_s: float) -> list[LeaseEntry]:
        """Return the leases in the next page whose retry is due, or nothing between pages."""
        if clock_s < self._resume_at_s:
            return []
        refs = await view.list("irrevocable", after=self._after, limit=PAGE)
        self._after = refs[-1] if len(refs) >= PAGE else ""
        self._resume_at_s = clock_s + (_PAGE_PAUSE_S if self._after else _ROUND_PAUSE_S)
        entries = await _load(view, [f"irrevocable/{ref}" for ref in refs])
        return [entry for entry in entries if overdue(entry.due, now)]


async def _load(view: StorageView, paths: Sequence[str]) -> list[LeaseEntry]:
    entries = []
    for position, path in enumerate(paths, 1):
        await throttle(position)
        async with isolated(view):
            lease_id = await store.read_index(view, path)
            if lease_id is not None and (entry := await store.load(view, lease_id)) is not None:
                entries.append(entry)
    return entries
