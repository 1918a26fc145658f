"""Makes limits visible: one registry in each process feeds the metrics and `sys/capacity`."""

import asyncio
import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

import structlog

from holdfast.core.fairness.queue import Consumer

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
    spans_processes: bool = False
    """The capacity and its use are those of the whole node, so only the main process reports them."""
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


class LimitState(NamedTuple):
    """One process's part of a limit. The node's figures are the sums."""

    name: str
    capacity: int
    in_use: int
    waiting: int
    reached: int
    consumers: list[Consumer]


class LimitRegistry:
    """The limits of one process."""

    def __init__(self, *, in_worker: bool = False) -> None:
        self._in_worker = in_worker
        self._limits: dict[str, Limit] = {}

    def add(self, *limits: Limit) -> None:
        """Register limits, replacing any of the same name."""
        self._limits.update((limit.name, limit) for limit in limits)

    def states(self) -> list[LimitState]:
        """Return the current state of each limit."""
        return [self._describe(limit) for limit in self._limits.values()]

    def _describe(self, limit: Limit) -> LimitState:
        consumers = list(limit.consumers())
        state = LimitState(limit.name, limit.capacity, limit.in_use(), limit.waiting(), limit.reached, consumers)
        return state._replace(capacity=0, in_use=0) if limit.spans_processes and self._in_worker else state
