"""Reads that come in one turn of the event loop, each by itself.

A busy node always has several, from as many clients. Those whose answers are kept go on together in the next turn:
they share all that reads of one message share (`batch.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.reads.batch import ReadsTogether
from holdfast.core.reads.decision_cache import DecisionCache
from holdfast.core.request import Request, Response
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.storage.cache import RecordCache

AT_ONCE_MAX = 32
"""How many are answered before others have their turn: about a millisecond."""

_Waiting = tuple[Request, asyncio.Future[Response | HoldfastError | None]]


class ReadsInTurn:
    """See the module. together: of some requests. overdue: whether something else on the event loop goes first. gate:
    raises when the node is sealed."""

    def __init__(
        self,
        together: Callable[[Sequence[Request]], ReadsTogether],
        kept: DecisionCache,
        cache: RecordCache,
        limiter: RateLimiter | None,
        overdue: Callable[[], bool],
        gate: Callable[[], object],
    ) -> None:
        self._together = together
        self._kept = kept
        self._cache = cache
        self._limiter = limiter
        self._overdue = overdue
        self._gate = gate
        self._waiting: list[_Waiting] = []
        self._tasks: set[asyncio.Task[None]] = set()

    async def answer(self, request: Request) -> Response | HoldfastError | None:
        """The answer to a read, recorded; None where it is to be asked for by itself. This node's state is current."""
        name = self._kept.name_of_answer(request)
        if name is None or self._cache.find(name) is None:
            return None
        answered: asyncio.Future[Response | HoldfastError | None] = asyncio.get_running_loop().create_future()
        self._waiting.append((request, answered))
        if len(self._waiting) == 1:
            self._begin()
        return await answered

    def _begin(self) -> None:
        task = asyncio.create_task(self._answer_waiting())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _answer_waiting(self) -> None:
        for _ in iter(self._overdue, False):
            await asyncio.sleep(0)
        waiting, self._waiting = self._waiting[:AT_ONCE_MAX], self._waiting[AT_ONCE_MAX:]
        if self._waiting:
            self._begin()  # in the next turn
        answers: Sequence[Response | HoldfastError | None] = [None] * len(waiting)
        try:
            answers = await self._answers([request for request, _ in waiting])
        except Fatal as error:
            for _, answered in waiting:
                if not answered.done():
                    answered.set_exception(error)
        except HoldfastError:
            pass  # each is asked for its own outcome
        finally:
            for (_, answered), answer in zip(waiting, answers, strict=True):
                if not answered.done():
                    answered.set_result(answer)

    async def _answers(self, requests: Sequence[Request]) -> Sequence[Response | HoldfastError | None]:
        together = self._together(requests)
        try:
            if await together.begin_turn(self._limiter):
                await together.answer_again(range(len(requests)))
        finally:
            together.begin_recording()
        await together.recorded()
        self._gate()  # sealed while they were being recorded: then nobody gets them
        return together.answers
