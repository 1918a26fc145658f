"""A leader's background jobs, which run only when the test steps them."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from holdfast.cluster.runtime import Runtime
from holdfast.core.background.housekeeping import Housekeeper
from holdfast.core.background.periodic import PeriodicWork
from holdfast.core.leases.expiration_manager import BUSY_S, TICK_S, ExpirationManager
from holdfast.core.plugin import Engine

if TYPE_CHECKING:
    from support.node.core_node import CoreNode


class Counts:
    """An Observer that counts revocations. waiting, queue: the last reported values."""

    def __init__(self) -> None:
        self.revocations: Counter[str] = Counter()
        self.waiting, self.queue = (0.0, 0), 0
        self.lengths: dict[str, int] = {}

    def revocation_queue(self, queue: str, length: int) -> None:
        self.lengths[queue] = length

    def lease_revoked(self, outcome: str) -> None:
        self.revocations[outcome] += 1

    def leases_waiting(self, *, overdue_s: float, irrevocable: int, waiting: int) -> None:
        self.waiting, self.queue = (overdue_s, irrevocable), waiting


def _fatal(error: Exception) -> None:
    raise error


class LeaderJobs:
    """Lease expiration, housekeeping and the engines' periodic work. Restarting one acts like a new leader."""

    def __init__(self, node: CoreNode, engines: Sequence[Engine], methods: Sequence[Engine] = ()) -> None:
        self.rate_per_s = 1e9
        self.monotonic = 1000.0
        self.observer = Counts()
        self._engines = {engine.type: engine for engine in engines}
        self._methods = {method.type: method for method in methods}
        self._runtime = Runtime(monotonic=lambda: self.monotonic, wall_clock=lambda: self._node.time)
        self.attach(node)

    def attach(self, node: CoreNode) -> None:
        """Restart all jobs on a node."""
        self._node = node
        self.restart_expiration()
        self.restart_housekeeper()
        self.restart_periodic()

    def restart_expiration(self) -> ExpirationManager:
        self.expiration = ExpirationManager(
            self._node.consensus,
            barrier=self._node.open_barrier,
            engines=self._engines,
            methods=self._methods,
            runtime=replace(self._runtime, on_fatal=_fatal),
            observer=self.observer,
            rate_per_s=self.rate_per_s,
        )
        return self.expiration

    def restart_housekeeper(self) -> Housekeeper:
        self.housekeeper = Housekeeper(self._node.consensus, barrier=self._node.open_barrier, runtime=self._runtime)
        return self.housekeeper

    def restart_periodic(self, **options: Any) -> None:
        self._periodic = PeriodicWork(
            self._node.consensus,
            engines=self._engines,
            methods=self._methods,
            run_subrequest=self._node.core.scheduled_requests.run,
            barrier=self._node.open_barrier,
            runtime=self._runtime,
            **options,
        )

    def advance(self, seconds: float) -> None:
        """Advance both clocks, as on a leader that was never suspended."""
        self._node.time += seconds
        if seconds > 0:
            self.monotonic += seconds
            self.expiration._last_step_s = self.monotonic

    async def expire_leases(self) -> None:
        """Run the expiration manager until nothing is due."""
        for _ in range(1000):
            self.monotonic += TICK_S
            pause_s = await self.expiration.turn()
            await self.expiration.wait_for_revocations()
            if pause_s > BUSY_S and not self.expiration._wake.is_set():
                return
        raise AssertionError("lease expiration never ends")

    async def run_periodic(self, after_s: float = 0, *, steps_max: int = 100) -> None:
        """Advance the clocks, then run periodic work until nothing is due."""
        self.advance(after_s)
        for _ in range(steps_max):
            if not await self._periodic.step():
                return
        raise AssertionError("periodic work never ends")
