"""Makes limits visible: one registry in each process feeds the metrics and `sys/capacity`."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

import structlog

from holdfast.core.shares.queue import Consumer

LOG_INTERVAL_S = 10.0
"""The minimum time between two log events for one limit."""

log = structlog.stdlib.get_logger(__name__)


@dataclass(eq=False)
class Limit:
    """Describes a bounded resource. Its owner enforces the bound."""

    name: str
    """A metric label, so it is a constant."""
    capacity: int
    in_use: Callable[[], int]
    waiting: Callable[[], int] = field(default=lambda: 0)
    consumers: Callable[[], Iterable[Consumer]] = tuple
    reached: int = field(default=0, init=False)
    """How often work was rejected, closed or postponed at this limit."""
    _logged_at: float = field(default=-math.inf, init=False)

    def note_reached(self) -> None:
        """Count that the limit has affected somebody, and log it at a limited rate."""
        self.reached += 1
        now = asyncio.get_running_loop().time()
        if now - self._logged_at >= LOG_INTERVAL_S:
            self._logged_at = now
            log.warning(
                "limit_reached", limit=self.name, capacity=self.capacity, waiting=self.waiting(), total=self.reached
            )


class LimitRegistry:
    """The limits of one process."""

    def __init__(self) -> None:
        self._limits: dict[str, Limit] = {}

    def add(self, *limits: Limit) -> None:
        """Register limits, replacing any of the same name."""
        self._limits.update((limit.name, limit) for limit in limits)

    def __iter__(self) -> Iterator[Limit]:
        return iter(self._limits.values())
