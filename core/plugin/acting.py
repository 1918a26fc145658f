"""Acting outside: how a request changes something that no transaction holds, such as a database's users.

A handler may run more than once, so it changes nothing outside. It stores what is intended, and answers with
`Response(act=Act(...))`. Then, once and on the leader:

1. What it put into its view, and the lease that it asks for, are committed. That is the intent. Such a lease ends by
   itself within CONFIRMED_S, and its end has the engine's `revoke` undo the act, whether it was carried out or not.
2. `Act.do` acts, until its deadline, which counts from the intent.
3. `Act.record` puts what came of it into the view, the lease gets its own terms, and the caller the answer: one write.

So whatever crashes between two steps, there is a lease for all that was made. The outside name belongs into the intent,
`NewLease.private`, so that `revoke` knows what may have been made. An intent without a lease stands in the engine's
records, where its periodic work finds it and carries it out: such an act must be one that can be done again.

*Late acts.* A node that was stopped in the midst of an act goes on when it is woken, after another one has undone the
act. An act therefore lets nothing take effect later than LATE_S after its intent: it asks its `Deadline` before each
step, and has the outside system keep a time limit of its own. A lease whose act was not confirmed is taken back once
more when that time is over.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
from typing import Any, TypeVar

from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.request import Act
from holdfast.proto.errors import HoldfastError

__all__ = ["ACT_S", "CONFIRMED_S", "LATE_S", "Act", "ActContext", "Deadline", "NothingDone", "Threads", "in_order"]

T = TypeVar("T")

ACT_S = 15.0
"""How long an act may take, in seconds."""

CONFIRMED_S = 30
"""How long a lease lives whose act is not confirmed, in seconds."""

LATE_S = 60
"""How long after its intent an act may still take effect, in seconds: ACT_S, as long again until the outside system has
given up on a node that is silent, and the rest for clocks that differ."""


@dataclass(frozen=True)
class ActContext:
    """What an act is given. until: its end; to be asked right before each step outside. lease_ends: when the lease ends
    that the answer comes with, unless it is renewed."""

    until: Deadline
    lease_ends: datetime | None = None


class NothingDone(Exception):
    """Raised by an act that surely changed nothing outside, such as one that reached nobody: its lease is forgotten and
    `revoke` not called; `Act.forget` is. error: what the caller gets."""

    def __init__(self, error: HoldfastError) -> None:
        super().__init__(error.reason)
        self.error = error


def in_order(*steps: Callable[[], object]) -> None:
    """Do the steps of an act. One that surely did nothing says so of all of them only where it is the first."""
    for number, step in enumerate(steps):
        try:
            step()
        except NothingDone as nothing:
            if number:
                raise nothing.error from None
            raise


class Threads:
    """Runs the calls of a library that blocks, each in a thread. name: of what they are for. A call goes on when nobody
    waits for it any more, so it has to keep its deadline itself."""

    def __init__(self, name: str, threads_max: int = 32) -> None:
        self._pool = ThreadPoolExecutor(threads_max, name)

    async def __call__(self, function: Callable[..., T], /, *args: Any) -> T:
        """What a function gives."""
        return await asyncio.shield(asyncio.get_running_loop().run_in_executor(self._pool, function, *args))

    async def undo(self, function: Callable[..., object], /, *args: Any) -> None:
        """Take back what an act made, when its lease ends. The function gets its deadline as the last argument."""
        try:
            await self(function, *args, Deadline(ACT_S))
        except NothingDone as nothing:
            raise nothing.error from None
