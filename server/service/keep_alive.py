"""Has an unready node close client connections, because a load balancer moves only new ones."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from holdfast.cluster.beat import until_beat_s
from holdfast.cluster.changes import IdlePause
from holdfast.server.service.monitor import EVERY_S, Service
from holdfast.server.service.reasons import Reason

GRACE_S = 3.0
"""How long an election or the first probes may take. Otherwise all clients would reconnect at each leader change."""


class KeepAlive:
    """Decides whether client connections stay open after a response, and passes that to `apply`."""

    def __init__(
        self, summarize: Callable[[], Service], apply: Callable[[bool], None], monotonic: Callable[[], float]
    ) -> None:
        self._summarize = summarize
        self._apply = apply
        self._monotonic = monotonic
        self._grace_end_s: float | None = None
        self._changed = asyncio.Event()

    def refresh(self) -> None:
        """Trigger a step. Polling notices the changes that nothing announces."""
        self._changed.set()

    async def step(self) -> float:
        """Follow the node's readiness. Return the pause before the next step."""
        self._changed.clear()
        service = self._summarize()
        self._apply(self._decide(service))
        return EVERY_S if service.reason else IdlePause(EVERY_S)

    async def rest(self, pause_s: float) -> None:
        """Sleep until the next step is due."""
        with suppress(TimeoutError):
            async with asyncio.timeout(until_beat_s(pause_s)):
                await self._changed.wait()

    def _decide(self, service: Service) -> bool:
        if service.reason in (Reason.NO_LEADER, Reason.STARTING):
            if self._grace_end_s is None:
                self._grace_end_s = self._monotonic() + GRACE_S
            return self._monotonic() < self._grace_end_s
        self._grace_end_s = None
        return service.ready
