"""Exclusive use of the log, for a batch that is computed from a scan of the state.

A precondition covers one key, so it cannot detect a record that is created between the scan and the batch.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from holdfast.proto.errors import Conflict, Overloaded


class Exclusion:
    """Lets one task at a time suspend the proposals of all others. term: returns the current Raft term."""

    def __init__(self, term: Callable[[], int]) -> None:
        self._term = term
        self._held_in_term = 0
        self._released = asyncio.Event()
        self.holder: asyncio.Task[object] | None = None
        """The only task that may propose; None if all may."""

    @asynccontextmanager
    async def held(self, *, timeout_s: float) -> AsyncIterator[None]:
        """Make the current task the holder, unless it is. Raises the errors of `wait_for_turn`."""
        if self.holder is asyncio.current_task():
            yield
            return
        await self.wait_for_turn(timeout_s=timeout_s)
        self.holder, self._held_in_term = asyncio.current_task(), self._term()
        self._released.clear()
        try:
            yield
        finally:
            self.holder = None
            self._released.set()

    async def wait_for_turn(self, *, timeout_s: float) -> float:
        """Wait until the current task may propose, and return what remains of the timeout.

        Raise Overloaded at the timeout. In the holder, raise Conflict if another leader may have written meanwhile.
        """
        if self.holder is asyncio.current_task():
            if self._term() != self._held_in_term:
                raise Conflict("the leader changed during the operation: retry")
            return timeout_s
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        try:
            async with asyncio.timeout_at(deadline):
                while self.holder is not None:
                    await self._released.wait()
        except TimeoutError:
            raise Overloaded("writes are paused while the cluster's keys or data are replaced: retry") from None
        return max(0.0, deadline - loop.time())
