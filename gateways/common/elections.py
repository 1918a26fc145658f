"""Carries HTTP requests across a leader change, because not all clients retry, and few retry a write safely."""

import asyncio
from collections.abc import Awaitable, Callable

import msgspec

from holdfast.core.pipeline.idempotency import RETRY_AGE_MS_MAX
from holdfast.core.request import Request, Response
from holdfast.proto.errors import CONCLUSIVE, Fatal, HoldfastError, NoLeader, OutcomeUnknown

ELECTION_S = 10.0
"""How long requests wait for a leader, counted from the first failure. Later requests fail immediately: the outage is
longer than an election.
"""

PAUSE_S, PAUSE_S_MAX = 0.05, 0.4
"""The initial and the maximum backoff, which leaves the node time for the election."""


class Elections:
    """Retries requests during a leader election. handle: `Core.handle`."""

    def __init__(self, handle: Callable[[Request], Awaitable[Response]]) -> None:
        self._handle = handle
        self._over_at: float | None = None

    async def serve(self, request: Request) -> Response:
        """Serve a request. Retry it while there is no leader, and after an unknown outcome if it has a request id.

        Core itself retries a write that has no id. Raises as `Core.handle`.
        """
        request = msgspec.structs.replace(request, node_retries=True)
        try:
            response = await self._handle(request)
        except (NoLeader, OutcomeUnknown) as error:
            return await self._again(request, error)
        self._over_at = None
        return response

    async def _again(self, request: Request, error: NoLeader | OutcomeUnknown) -> Response:
        clock = asyncio.get_running_loop().time
        began = clock()
        unknown = error if isinstance(error, OutcomeUnknown) else None
        if self._over_at is None:
            self._over_at = began + ELECTION_S
        expires_at = min(self._over_at, began + request.timeout_s)
        pause_s = PAUSE_S
        while clock() < expires_at and (unknown is None or request.request_id is not None):
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX)
            try:
                response = await self._handle(_older(request, clock() - began))
            except OutcomeUnknown as again:
                unknown = again
            except NoLeader as again:
                error = again
            except HoldfastError as again:
                if unknown is None or isinstance(again, (Fatal, *CONCLUSIVE)):
                    raise
                raise unknown from None  # a rejected retry says nothing about the earlier attempt
            else:
                self._over_at = None
                return response
        raise unknown or error


def _older(request: Request, seconds: float) -> Request:
    """Return the request to send as a retry, `seconds` after the first attempt.

    That time is subtracted from the timeout, and added to the time since the first attempt that the request id carries.
    """
    request_id = request.request_id
    if request_id is not None:
        # An AWS retry has the maximum age from the start. The shorter timeout keeps the proposal within its limit.
        age_ms = min(request_id.age_ms + round(seconds * 1000), RETRY_AGE_MS_MAX)
        request_id = msgspec.structs.replace(request_id, age_ms=age_ms)
    left_s = max(request.timeout_s - seconds, PAUSE_S)
    return msgspec.structs.replace(request, request_id=request_id, timeout_s=left_s)
