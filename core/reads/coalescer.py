"""Coalesces single reads that arrive in the same event loop iteration.

On a busy node, several reads from different clients arrive in every iteration. Those whose responses are cached, or
whose decisions are cached and whose handlers only read storage, are served as one batch (`batch.py`) in the next
iteration.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.reads.batch import ReadBatch
from holdfast.core.reads.decision_cache import DecisionCache, Tier
from holdfast.core.request import Request, Response
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.storage.cache import RecordCache

READS_PER_ITERATION_MAX = 32
"""The number of reads served before yielding to other tasks: a few milliseconds of work."""

_Waiting = tuple[Request, Tier, asyncio.Future[Response | HoldfastError | None]]


class ReadCoalescer:
    """Collects single reads into batches.

    new_batch: creates a batch.
    overdue: returns whether a more urgent task is waiting.
    gate: raises if the node is sealed.
    """

    def __init__(
        self,
        new_batch: Callable[[Sequence[Request]], ReadBatch],
        decisions: DecisionCache,
        cache: RecordCache,
        limiter: RateLimiter | None,
        overdue: Callable[[], bool],
        gate: Callable[[], object],
    ) -> None:
        self._new_batch = new_batch
        self._decisions = decisions
        self._cache = cache
        self._limiter = limiter
        self._overdue = overdue
        self._gate = gate
        self._waiting: list[_Waiting] = []
        self._tasks: set[asyncio.Task[None]] = set()

    async def serve(self, request: Request) -> Response | HoldfastError | None:
        """Return the audited response to a read, or None if it must be evaluated individually.

        The caller must already have satisfied the read's consistency level.
        """
        if (tier := self._decisions.find_tier(request, self._cache.value)) is None:
            return None
        future: asyncio.Future[Response | HoldfastError | None] = asyncio.get_running_loop().create_future()
        self._waiting.append((request, tier, future))
        if len(self._waiting) == 1:
            self._begin()
        return await future

    def _begin(self) -> None:
        task = asyncio.create_task(self._serve_waiting())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve_waiting(self) -> None:
        for _ in iter(self._overdue, False):
            await asyncio.sleep(0)
        waiting, self._waiting = self._waiting[:READS_PER_ITERATION_MAX], self._waiting[READS_PER_ITERATION_MAX:]
        if self._waiting:
            self._begin()  # in the next iteration
        responses: Sequence[Response | HoldfastError | None] = [None] * len(waiting)
        try:
            responses = await self._serve(waiting)
        except Fatal as error:
            for _, _, future in waiting:
                if not future.done():
                    future.set_exception(error)
        except HoldfastError:
            pass  # fall back to individual evaluation
        finally:
            for (_, _, future), response in zip(waiting, responses, strict=True):
                if not future.done():
                    future.set_result(response)

    async def _serve(self, waiting: Sequence[_Waiting]) -> Sequence[Response | HoldfastError | None]:
        batch = self._new_batch([request for request, _, _ in waiting])
        hits = [index for index, (_, tier, _) in enumerate(waiting) if tier is Tier.RESPONSE]
        try:
            if await batch.begin_iteration(self._limiter):
                await batch.serve_cached_responses(hits)
                if len(hits) < len(waiting):
                    batch.serve_cached_decisions([n for n, (_, tier, _) in enumerate(waiting) if tier is Tier.DECISION])
        finally:
            batch.begin_recording()
        await batch.recorded()
        self._gate()  # withhold the responses if the node was sealed during the audit write
        return batch.responses
