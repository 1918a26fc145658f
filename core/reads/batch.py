"""Reads that come with one message.

Those that were decided on before share a transaction, a look at the token and at the rate limits, and a time, for each
turn of the event loop. Each is answered as it would be alone, and has two audit entries of its own. All entries are
taken to the devices at once, in the order of the reads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from datetime import datetime
from functools import partial
from operator import itemgetter
from typing import Any

import msgspec

from holdfast.core.audit.broker import AuditBroker
from holdfast.core.audit.reads import ReadLines
from holdfast.core.audit.trail import AuditTrail, Standing
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Call
from holdfast.core.pipeline.contexts import view_of
from holdfast.core.plugin.times import rfc3339
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.reads.decision_cache import CachedDecision, is_plain_read
from holdfast.core.request import Operation, Request, Response
from holdfast.proto.errors import AuditFailed, Fatal, HoldfastError
from holdfast.storage.transaction import Transaction


class ReadsTogether:
    """See the module. accept: makes a call of a request. begin: a new transaction; raises Sealed."""

    def __init__(
        self,
        requests: Sequence[Request],
        admission: Admission,
        accept: Callable[[Request], Call],
        begin: Callable[[], Transaction],
        now: Callable[[], datetime],
        node_id: str,
    ) -> None:
        self.requests = requests
        self.answers: list[Response | HoldfastError | None] = [None] * len(requests)
        """By the place of the request; None for one that has none yet."""
        self._admission = admission
        self._accept = accept
        self._begin = begin
        self._now = now
        self._node_id = node_id
        self._token: tuple[str | None, Hashable] = None, None
        self._repeated: list[tuple[int, Standing, str, Response | HoldfastError | None]] = []
        self._lines: list[tuple[int, AuditBroker, Sequence[bytes]]] = []
        self._begun: list[tuple[AuditBroker, Awaitable[bool]]] = []

    async def begin_turn(self, limiter: RateLimiter | None) -> bool:
        """Begin a turn of the event loop. Returns whether there is no rate limit that any of them could meet."""
        self._txn, self._decided_at = self._begin(), self._now()
        self._time = rfc3339(self._decided_at)
        return limiter is None or await limiter.idle(self._txn)

    async def answer_again(self, places: Sequence[int]) -> None:
        """Give those whose answers are kept what stands now in the place of the one member that is not kept."""
        txn, requests = self._txn, [self.requests[place] for place in places]
        found = self._admission.kept.answers(requests, txn, self._decided_at)
        answered = [(place, known) for place, known in zip(places, found, strict=True) if known is not None]
        if not answered:
            return
        try:
            members = await txn.opened([known.key for _, known in answered])
        except Fatal:
            raise
        except HoldfastError:
            return  # each is asked for its own outcome
        except asyncio.CancelledError:
            self._repeated += [(place, known.standing, self._time, None) for place, known in answered]
            raise
        if not txn.undisturbed:
            return
        for (place, known), member in zip(answered, members, strict=True):
            if member is not None:
                self._give(place, known.standing, known.with_member(member), known.mount_type)

    async def repeat(self, places: Sequence[int]) -> None:
        """Answer those that were decided on before, and of which nothing changes meanwhile. Raises Fatal."""
        admission, now = self._admission, self._decided_at
        for place in places:
            request = self.requests[place]
            if not is_plain_read(request):
                continue
            if not self._txn.undisturbed:
                self._txn = self._begin()
            txn, token = self._txn, self._name_of(request.token)
            used = txn.used
            kept = admission.kept.find(request, txn, token, now)
            if kept is None or kept.defaults is None:
                continue
            route = kept.admitted.route
            ask = partial(self._elsewhere, request, kept, txn)
            context = admission.contexts.again(kept, request, txn, data=kept.defaults, now=now, elsewhere=ask)
            answer: Response | HoldfastError
            try:
                answer = await route.spec.handler(context, view_of(txn, route))
            except Fatal:
                raise
            except HoldfastError as error:
                answer = error
            except asyncio.CancelledError:
                self._repeated.append((place, kept.standing, self._time, None))
                raise
            assert not txn.writes, "a handler of a read has written"
            if txn.undisturbed:
                if isinstance(answer, Response):
                    admission.kept.keep_answer(request, txn, token, kept, answer, used)
                self._give(place, kept.standing, answer, route.mount_type)

    def _name_of(self, token: str) -> Hashable:
        if self._token[0] != token:
            self._token = token, self._admission.kept.name_of(token)
        return self._token[1]

    def _give(self, place: int, standing: Standing, answer: Response | HoldfastError, mount_type: str) -> None:
        self._repeated.append((place, standing, self._time, answer))
        if self.requests[place].lenient and isinstance(answer, Response):
            answer = msgspec.structs.replace(answer, mount_type=mount_type)
        self.answers[place] = answer

    async def _elsewhere(
        self,
        request: Request,
        kept: CachedDecision,
        txn: Transaction,
        operation: Operation,
        path: str,
        data: Mapping[str, Any],
    ) -> Mapping[str, Any]:
        """See AskElsewhere."""
        call = self._accept(request)
        call.place = kept.place
        return await self._admission.subrequest(call, txn, kept.admitted.known, operation, path, data)

    def record(self, place: int, trail: AuditTrail, lines: Sequence[bytes]) -> None:
        """Have the lines of another read recorded with those of the others."""
        if lines and trail.broker is not None:
            self._lines.append((place, trail.broker, lines))

    def begin_recording(self) -> None:
        """Hand all lines over, at once."""
        record = ReadLines(self._node_id, rfc3339(self._now()))
        for place, standing, decided, answer in self._repeated:
            lines = record.of(standing, self.requests[place], answer, decided)
            if lines and standing.broker is not None:
                self._lines.append((place, standing.broker, lines))
        self._lines.sort(key=itemgetter(0))
        for broker in dict.fromkeys([broker for _, broker, _ in self._lines]):
            ours = [line for _, taker, lines in self._lines if taker is broker for line in lines]
            self._begun.append((broker, broker.begin(ours)))

    async def recorded(self) -> list[Response | HoldfastError]:
        """The answers, once that is done; AuditFailed in the place of those that could not be recorded."""
        for broker, begun in self._begun:
            try:
                await broker.taken(begun)
            except AuditFailed as error:
                for place, taker, _ in self._lines:
                    if taker is broker:
                        self.answers[place] = error
        return [answer for answer in self.answers if answer is not None]
