"""Reads of secrets by protocols that show when a secret was last read.

The first read of a secret in a day is a write for that. Where it cannot be one (the disks are full, or the primary of
this cluster is away), the value matters more than the day.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable

import msgspec

from holdfast.core.request import Request, Response
from holdfast.proto.errors import Conflict, OutcomeUnknown, Overloaded, Unavailable

ACCESSED = "accessed"
"""The member of a read that is to count as an access."""

WRITE_S = 2.0
"""How long such a read may take as a write, in seconds."""

REST_S = 60.0
"""How long no day is kept after that failed, so that reads do not wait one after the other."""

Handle = Callable[[Request], Awaitable[Response]]


class KeepsAccesses:
    """Core's handle, which it calls."""

    def __init__(self, handle: Handle, clock: Callable[[], float] = time.monotonic) -> None:
        self._handle = handle
        self._clock = clock
        self._rests_until_s = float("-inf")

    async def __call__(self, request: Request) -> Response:
        """Answer a request."""
        if ACCESSED not in request.data:
            return await self._handle(request)
        # Without an id: the answer to a write is kept for who sends it again, and none with a value in it is to be.
        request = msgspec.structs.replace(request, request_id=None, node_retries=False)
        if self._clock() >= self._rests_until_s:
            try:
                timeout_s = min(request.timeout_s, WRITE_S)
                return await self._handle(msgspec.structs.replace(request, timeout_s=timeout_s))
            except (Unavailable, Overloaded, OutcomeUnknown, Conflict):
                self._rests_until_s = self._clock() + REST_S
        data = {name: value for name, value in request.data.items() if name != ACCESSED}
        return await self._handle(msgspec.structs.replace(request, data=data))
