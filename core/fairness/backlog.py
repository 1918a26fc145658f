"""Backpressure from consensus to the queue of logins, so that a node starts no more of them than it can commit."""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable

from holdfast.core.fairness.limit import Limit

COMMITTING_MAX = 64

COUNTED_S = 2.0
"""A commit counts for at most this long, so that those that hang, as at an unreachable primary, do not stop others."""


class LoginBacklog:
    """The logins of this process that wait for their commit."""

    def __init__(self) -> None:
        self._counted_until: OrderedDict[object, float] = OrderedDict()
        self.limit = Limit("committing_logins", COMMITTING_MAX, self._counted_until.__len__)

    async def track[T](self, commit: Awaitable[T]) -> T:
        """Await the commit of a login."""
        self._counted_until[commit] = asyncio.get_running_loop().time() + COUNTED_S
        if len(self._counted_until) == COMMITTING_MAX:
            self.limit.note_reached()
        try:
            return await commit
        finally:
            self._counted_until.pop(commit, None)

    def has_room(self) -> bool:
        """Return whether another login may start."""
        while len(self._counted_until) >= COMMITTING_MAX:
            if next(iter(self._counted_until.values())) > asyncio.get_running_loop().time():
                return False
            self._counted_until.popitem(last=False)
        return True
