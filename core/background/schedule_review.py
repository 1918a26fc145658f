"""Walks a mount's index of deadlines, so that its engine can correct those that a fast clock has set.

An engine otherwise reads only the entries that are due. The position is kept in memory, so each new leader starts over.
"""

from collections.abc import Awaitable, Callable

import structlog

from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.walking import walk
from holdfast.proto.errors import Fatal, Unavailable
from holdfast.storage.transaction import Transaction

PAGE = 100

EVERY_S = 24 * 3600.0
"""The time between reviews, which find the deadlines from a step that was too brief to be noticed."""

_log = structlog.stdlib.get_logger(__name__)


class ScheduleReview:
    """One step's part of a review. after: the last entry that was reviewed, or None if the review is complete."""

    def __init__(self, after: str | None) -> None:
        self.after = after

    async def run(
        self, txn: Transaction, view: StorageView, folder: str, correct: Callable[[str], Awaitable[bool]]
    ) -> bool:
        """Implement `PeriodicContext.review`."""
        if self.after is None:
            return False
        entries = await txn.unchecked(walk(view, folder, after=self.after, limit=PAGE))
        has_corrected = False
        for entry in entries:
            savepoint = txn.savepoint()
            try:
                has_corrected |= await correct(entry)
            except Fatal, Unavailable:
                raise
            except Exception as error:  # noqa: BLE001  (a plugin may raise anything; the item reports it when it is due)
                txn.roll_back(savepoint)
                _log.info("schedule_not_reviewed", error=type(error).__name__)
        self.after = entries[-1] if len(entries) == PAGE else None
        return has_corrected or self.after is not None
