"""The asyncio version of `checker.py`."""

import asyncio
from collections.abc import Awaitable, Callable

from holdfast.client.calls.call import Call
from holdfast.client.session import Attempt, CallSession, ClientState
from holdfast.client.sites.selection import HEALTH, Probe, SiteSelection
from holdfast.client.transport.grpc_errors import Failure
from holdfast.proto.errors import HoldfastError
from holdfast.proto.v1.sys_pb2 import HealthResponse

Run = Callable[[Call[HealthResponse], CallSession], Awaitable[HealthResponse]]


class AsyncSiteChecker(SiteSelection):
    """Like `SiteChecker`. Concurrent calls share one check."""

    def __init__(self, state: ClientState, run: Run, clock: Callable[[], float]) -> None:
        super().__init__(state, clock)
        self._run = run
        self._locks = {address: asyncio.Lock() for address in state.config.targets}

    async def check(self, attempt: Attempt) -> Failure | None:
        """Return why an attempt should not be sent, or None."""
        timeout = None
        if self._is_due(attempt.address):
            async with self._locks[attempt.address]:
                if self._is_due(attempt.address):
                    timeout = await self._refresh(attempt)
        return timeout or self._find_obstacle(attempt.address)

    async def avoids(self, attempt: Attempt) -> bool:
        """Return whether an open stream should move to another address."""
        await self.check(attempt)
        return self._find_obstacle(attempt.address) is not None

    async def _refresh(self, attempt: Attempt) -> Failure | None:
        began_s = self._clock()
        probe = self._begin(attempt)
        own = await self._send(probe)
        others = self._plan_comparison(attempt, own, began_s)
        responses = await asyncio.gather(*map(self._send, others.values()))
        self._judge(attempt.address, own, dict(zip(others, responses, strict=True)))
        return probe.timeout

    async def _send(self, probe: Probe) -> HealthResponse | None:
        try:
            return await self._run(HEALTH, probe)
        except HoldfastError:
            return None
