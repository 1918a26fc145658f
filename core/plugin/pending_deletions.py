"""Lets a plugin finish the external deletions that it has queued, before its mount and the queue are removed.

A plugin declares the attribute `pending_deletions`. `core/leases/deletions.py` uses it.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime

from holdfast.core.plugin.contract import StorageView
from holdfast.core.plugin.side_effects import NothingDone
from holdfast.proto.errors import FailedPrecondition, Rejected


class KeyPropagating(FailedPrecondition):
    """The provider has rejected a key that it may not know yet. The deletion is repeated within the request."""


@contextmanager
def using_root_key(*, is_new: bool) -> Iterator[None]:
    """Turn a provider's rejection into KeyPropagating, if `rotate-root` has only just created the mount's key."""
    try:
        yield
    except (NothingDone, FailedPrecondition, Rejected) as failure:
        error = failure.error if isinstance(failure, NothingDone) else failure
        if is_new and isinstance(error, FailedPrecondition | Rejected):
            raise KeyPropagating(f"the new key may need a minute to propagate; {error.message}") from None
        raise


@dataclass(frozen=True, kw_only=True)
class DeletionContext:
    """The context of one deletion."""

    now: datetime
    vault_mode: bool

    def check_write_ended(self, ends_at: float) -> None:
        """Raise FailedPrecondition before the Unix time until which a write may create or keep the object."""
        self._check_reached(ends_at, "a write may still be in progress")

    def check_absence_is_final(self, final_at: float) -> None:
        """Raise FailedPrecondition before the Unix time from which an object that was not found counts as deleted."""
        self._check_reached(final_at, "it was not found, but may still appear")

    def _check_reached(self, moment: float, reason: str) -> None:
        remaining_s = math.ceil(moment - self.now.timestamp())
        if remaining_s > 0:
            raise FailedPrecondition(f"{reason}: wait {remaining_s} s")


@dataclass(frozen=True, kw_only=True)
class PendingDeletions:
    """A queue of deletions in a mount's storage."""

    find: Callable[[StorageView], Awaitable[Mapping[str, str]]]
    """Returns a description of each deletion's object, without secrets, by a name that the plugin chooses."""
    finish: Callable[[DeletionContext, StorageView, str], Awaitable[str | None]]
    """Performs the named deletion, even if it is not due, and removes it from the queue. It may return a warning.

    It raises a HoldfastError or NothingDone if the object may remain. The periodic task may run at the same time.
    """
