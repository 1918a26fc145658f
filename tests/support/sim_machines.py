"""The machines on which clients of a simulated world run. They may be suspended, which the product's clients count
(`common/clock.py`), and they keep what was read in the product's own cache.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from support.sim_checks import PACE, Violation

from holdfast.client.cache_entries import Entries, Key
from holdfast.client.results import KvSecret

if TYPE_CHECKING:
    from support.raft_world import World

CACHED_S = 0.3
"""How long what was read may be used."""


class ClientMachine:
    """One machine. Its clients do nothing while it is suspended; what comes for them waits."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._awake_s = 0.0
        self._cache = Entries(max_age_s=CACHED_S * PACE, stale_if_unavailable_s=0.0, entries_max=2)
        self._read_s: dict[int, float] = {}

    def clock(self) -> float:
        """What `elapsed_s` tells the product's client: seconds, those of suspension among them."""
        return PACE * self._world.now_s

    def suspend(self, seconds: float) -> None:
        """For so long nothing happens here."""
        self._awake_s = max(self._awake_s, self._world.now_s + seconds)

    def wake(self) -> None:
        """It runs again."""
        self._awake_s = self._world.now_s

    def awake(self, step: Callable[[], None]) -> None:
        """Do something now, or when the machine runs again."""
        if self._awake_s > self._world.now_s:
            self._world.after(self._awake_s - self._world.now_s, lambda: self.awake(step))
        else:
            step()

    def hear(self, answer: Callable[[], None]) -> None:
        """An answer comes. Of those that come while the machine is suspended, half find no connection any more."""
        if self._awake_s <= self._world.now_s or self._world.random.random() < 0.5:
            self.awake(answer)

    def after(self, delay_s: float, step: Callable[[], None]) -> None:
        """Do something later."""
        self._world.after(delay_s, lambda: self.awake(step))

    # What was read

    def keep(self, register: bytes, called_s: float) -> None:
        """A read that was asked for at `called_s` was answered."""
        number = len(self._read_s)
        self._read_s[number] = called_s
        secret = KvSecret(version=number, created_time=None, data={})
        self._cache.keep(Key("secret", register.decode(), 0), secret, PACE * called_s, self._cache.generation)

    def use(self, register: bytes) -> None:
        """A client takes what was read before, if it is fresh enough."""
        found = self._cache.fresh(Key("secret", register.decode(), 0), self.clock())
        if found is not None:
            self._world.trace.count("read from a client's cache")
            age_s = self._world.now_s - self._read_s[found.version]
            if age_s > CACHED_S:
                raise Violation(f"a client uses what it read {age_s:.3f} s ago")
