"""The machines of simulated clients, which use the product's cache.

They can be suspended, and the product's clock counts that time (`common/clock.py`).
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from support.virtual.sim.checks import PACE, Violation

from holdfast.client.cache.entries import Entries, Key
from holdfast.client.results import KvSecret

if TYPE_CHECKING:
    from support.virtual.raft_world import World

CACHED_S = 0.3
"""The maximum age of a cached read."""


class ClientMachine:
    """One machine. While it is suspended, its clients do nothing and their events are queued."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._awake_s = 0.0
        self._cache = Entries(max_age_s=CACHED_S * PACE, stale_if_unavailable_s=0.0, entries_max=2)
        self._read_s: dict[int, float] = {}

    def clock(self) -> float:
        """Return `elapsed_s` for the product's client, including suspended time."""
        return PACE * self._world.now_s

    def suspend(self, seconds: float) -> None:
        """Suspend the machine for a duration."""
        self._awake_s = max(self._awake_s, self._world.now_s + seconds)

    def wake(self) -> None:
        """Resume the machine."""
        self._awake_s = self._world.now_s

    def awake(self, step: Callable[[], None]) -> None:
        """Run a callback now, or when the machine resumes."""
        if self._awake_s > self._world.now_s:
            self._world.after(self._awake_s - self._world.now_s, lambda: self.awake(step))
        else:
            step()

    def hear(self, answer: Callable[[], None]) -> None:
        """Deliver a response. Half of those that arrive during a suspension lose their connection."""
        if self._awake_s <= self._world.now_s or self._world.random.random() < 0.5:
            self.awake(answer)

    def after(self, delay_s: float, step: Callable[[], None]) -> None:
        """Schedule a callback."""
        self._world.after(delay_s, lambda: self.awake(step))

    # The cache

    def keep(self, register: bytes, called_s: float) -> None:
        """Cache the response to a read that started at `called_s`."""
        number = len(self._read_s)
        self._read_s[number] = called_s
        secret = KvSecret(version=number, created_time=None, data={})
        self._cache.keep(Key("secret", register.decode(), 0), secret, PACE * called_s, self._cache.generation)

    def use(self, register: bytes) -> None:
        """Read from the cache, if the entry is fresh enough."""
        found = self._cache.fresh(Key("secret", register.decode(), 0), self.clock())
        if found is not None:
            self._world.trace.count("read from a client's cache")
            age_s = self._world.now_s - self._read_s[found.version]
            if age_s > CACHED_S:
                raise Violation(f"a client uses what it read {age_s:.3f} s ago")
