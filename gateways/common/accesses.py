"""Tracks the last access date of secrets, for the protocols that report it.

The first read of a secret each day is also a write. If that write fails (the disks are full, or the primary cluster is
unavailable), the read succeeds without recording the date.
"""

import time
from collections.abc import Awaitable, Callable

import msgspec

from holdfast.core.request import Request, Response
from holdfast.proto.errors import Conflict, OutcomeUnknown, Overloaded, Unavailable

ACCESSED = "accessed"
"""The parameter that makes a read record its access date."""

WRITE_S = 2.0
"""The timeout of a read that records its access date."""

REST_S = 60.0
"""How long tracking pauses after a failure, so that not every read waits for the timeout."""

Handle = Callable[[Request], Awaitable[Response]]


class AccessTracker:
    """Wraps `Core.handle`, and retries a read without access tracking if the date cannot be recorded."""

    def __init__(self, handle: Handle, clock: Callable[[], float] = time.monotonic) -> None:
        self._handle = handle
        self._clock = clock
        self._rests_until_s = float("-inf")

    async def __call__(self, request: Request) -> Response:
        """Serve a request, and repeat a read without recording its access date if that write fails."""
        if ACCESSED not in request.data:
            return await self._handle(request)
        # Drop the request id: the response to a write with an id is stored, and this response contains the secret.
        request = msgspec.structs.replace(request, request_id=None, node_retries=False)
        if self._clock() >= self._rests_until_s:
            try:
                timeout_s = min(request.timeout_s, WRITE_S)
                return await self._handle(msgspec.structs.replace(request, timeout_s=timeout_s))
            except Unavailable, Overloaded, OutcomeUnknown, Conflict:
                self._rests_until_s = self._clock() + REST_S
        data = {name: value for name, value in request.data.items() if name != ACCESSED}
        return await self._handle(msgspec.structs.replace(request, data=data))
