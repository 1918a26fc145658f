"""Retries writes across a leader change, for clients that send no request id and do not retry safely."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable

import msgspec

from holdfast.cluster.raft.consensus import Consensus, ConsensusStatus
from holdfast.cluster.runtime import Runtime
from holdfast.core.pipeline.call import Call
from holdfast.core.pipeline.idempotency import CLIENT_BYTES, RETRY_AGE_MS_MAX
from holdfast.core.request import RequestId, Response
from holdfast.proto.errors import SETTLING, Fatal, HoldfastError, NoLeader, OutcomeUnknown

UNKNOWN_OUTCOMES_MAX = 3
"""The maximum number of attempts of one write that may end with an unknown outcome.

More of them indicate a fault that a leader change does not resolve.
"""

Attempt = Callable[[Call], Awaitable[Response]]


class WriteRetries:
    """Gives a write a request id of this node, and retries the write while its outcome is unknown.

    attempt: makes the first attempt. retry: makes a later one. pause: backs off, given the number of the retry.
    """

    def __init__(
        self,
        consensus: Consensus,
        runtime: Runtime,
        *,
        attempt: Attempt,
        retry: Attempt,
        pause: Callable[[Call, int], Awaitable[None]],
    ) -> None:
        self._runtime = runtime
        self._attempt = attempt
        self._retry = retry
        self._pause = pause
        self._client = b""
        """The prefix of this node's request ids. Never logged or returned, so no client can fetch a recorded response.
        """
        self._sequence = itertools.count()
        self._forwards: dict[asyncio.Timeout, str] = {}
        consensus.on_role_change(self._interrupt_forwards)

    async def write(self, call: Call) -> Response:
        """Commit a write that has no request id. Raises OutcomeUnknown only if no retry could establish the outcome."""
        self._client = self._client or self._runtime.random_bytes(CLIENT_BYTES)
        request_id = RequestId(self._client, next(self._sequence))
        call.request = msgspec.structs.replace(call.request, request_id=request_id)
        call.own_id = True
        began_s = self._runtime.monotonic()
        try:
            return await self._attempt(call)
        except OutcomeUnknown as unknown:
            return await self._resolve(call, request_id, began_s, unknown)

    async def _resolve(self, first: Call, request_id: RequestId, began_s: float, unknown: OutcomeUnknown) -> Response:
        unknown_outcomes, retries = 1, itertools.count()
        while unknown_outcomes < UNKNOWN_OUTCOMES_MAX:
            try:
                await self._pause(first, next(retries))  # raises Unavailable after the deadline
                age_ms = max(1, round((self._runtime.monotonic() - began_s) * 1000))
                if age_ms > RETRY_AGE_MS_MAX:
                    break
                return await self._retry(_repeat(first, msgspec.structs.replace(request_id, age_ms=age_ms)))
            except NoLeader:
                continue
            except OutcomeUnknown:
                unknown_outcomes += 1
            except (Fatal, *SETTLING):
                raise
            except HoldfastError:
                break  # this error says nothing about the earlier attempt
        raise unknown

    async def until_leader_changes(self, leader_id: str, forwarding: Awaitable[Response]) -> Response:
        """Wait for a forwarded write. Raises OutcomeUnknown as soon as another node leads: a frozen or partitioned
        leader would otherwise hold the write until its deadline."""
        try:
            async with asyncio.timeout(None) as timeout:
                self._forwards[timeout] = leader_id
                try:
                    return await forwarding
                finally:
                    self._forwards.pop(timeout, None)
        except TimeoutError:
            raise OutcomeUnknown(
                "the leader changed while the write was in flight, so it may have taken effect: check before you retry"
            ) from None

    def _interrupt_forwards(self, status: ConsensusStatus) -> None:
        for timeout, leader_id in list(self._forwards.items()):
            if status.leader_id not in ("", leader_id):
                del self._forwards[timeout]
                timeout.reschedule(0)


def _repeat(first: Call, request_id: RequestId) -> Call:
    """Return a new call for the same write, with the same deadline and its own audit entries."""
    request = msgspec.structs.replace(first.request, request_id=request_id)
    first.deadline.sent = False
    call = Call(request, first.deadline, first.trail.another(request))
    call.own_id = True
    return call
