"""Expensive work of handlers, such as hashing a password: in threads, few at once, with a bounded queue."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

from holdfast.proto.errors import Overloaded

T = TypeVar("T")

RUNNING_MAX = 2
"""How many pieces of work run at once. Each may need tens of megabytes of memory and a core."""

WAITING_MAX = 64
"""How many requests without a token wait for their turn. One more is refused at once."""

OUTSIDE_MAX = 16
"""How many requests wait for other servers at once, in threads of their own: they need no core."""

KNOWN_WAITING_MAX = 4096
"""The same of those with a token, who have a pool of their own: so a flood of logins keeps no signature waiting."""


STRANGERS_NICE = 10
"""How much the threads that work for those without a token stand back: where others want the processor too, they get a
tenth of what each of those gets. So a storm of logins costs reads and writes little, on the leader above all."""


class WorkerPool:
    """The threads of one node. running_max, waiting_max: see the module's constants. name: of threads that it shares
    with nobody. nice: how much those stand back for the node's other threads."""

    def __init__(
        self, *, running_max: int = RUNNING_MAX, waiting_max: int = WAITING_MAX, name: str = "", nice: int = 0
    ) -> None:
        begin = functools.partial(_stand_back, nice)
        self._threads = ThreadPoolExecutor(running_max, name, begin) if name else None
        self._running_max = running_max
        self._waiting_max = waiting_max
        self._running = 0
        self._waiting: list[asyncio.Future[None]] = []

    async def run(self, function: Callable[..., T], *args: Any) -> T:
        """Wait for a turn and work. Raises Overloaded at once when too many wait.

        A caller that goes away leaves its work running: the turn ends with the work, not with the caller."""
        await self._turn()
        loop = asyncio.get_running_loop()
        try:
            work = loop.run_in_executor(self._threads, functools.partial(function, *args))
        except BaseException:
            self._done()
            raise
        work.add_done_callback(lambda _work: self._done())
        return await asyncio.shield(work)

    async def _turn(self) -> None:
        if self._running < self._running_max:
            self._running += 1
            return
        if len(self._waiting) >= self._waiting_max:
            raise Overloaded("this node does as much expensive work as it may at once: try again in a moment")
        turn = asyncio.get_running_loop().create_future()
        self._waiting.append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if turn.done() and not turn.cancelled():
                self._done()  # the turn came together with the end of the wait
            elif turn in self._waiting:  # `_done` drops a cancelled turn that it reaches first
                self._waiting.remove(turn)
            raise

    def _done(self) -> None:
        while self._waiting:
            turn = self._waiting.pop(0)
            if not turn.done():
                turn.set_result(None)
                return
        self._running -= 1

    def __repr__(self) -> str:
        return f"<WorkerPool running={self._running} waiting={len(self._waiting)}>"


def _stand_back(nice: int) -> None:
    """Lower the priority of this thread by so much: Linux has one for each. Where it may not be lowered, it stays."""
    if nice:
        thread = threading.get_native_id()
        with contextlib.suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, thread, min(os.getpriority(os.PRIO_PROCESS, thread) + nice, 19))


class Memo:
    """The work of one request: each function and its arguments once, however often the request is evaluated."""

    __slots__ = ("_results", "_workers")

    def __init__(self, workers: WorkerPool) -> None:
        self._workers = workers
        self._results: dict[tuple[Any, ...], Any] = {}

    async def __call__(self, function: Callable[..., T], /, *args: Any) -> T:
        """See Compute in the plug-in contract."""
        key = (function, *args)
        if key not in self._results:
            self._results[key] = await self._workers.run(function, *args)
        found: T = self._results[key]
        return found

    def __repr__(self) -> str:
        return f"<Memo of {len(self._results)}>"
