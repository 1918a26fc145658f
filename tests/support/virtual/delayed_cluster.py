"""The simulation of `follower_writes.py` with distance between the nodes and with slow disks."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any

from support.virtual.follower_writes import Simulation
from support.virtual.replication_sim.cluster import Cluster

from holdfast.cluster.raft.outbox import Job, OnJobDone
from holdfast.core.request import Response
from holdfast.server.members.forwarding import CORE_READ

ROUND_TRIP_S = 0.07
SYNC_S = 0.5


def set_sync_time(node: Cluster, seconds: float) -> None:
    """Make each disk job of a running node take this long. The jobs stay in order."""
    worker = node.running_node().consensus.raft._worker
    loop = asyncio.get_running_loop()

    def run(job: Job, on_done: OnJobDone) -> None:
        worker.free_s = max(getattr(worker, "free_s", 0.0), loop.time()) + seconds
        loop.call_at(worker.free_s, worker._do, job, on_done)

    worker.run = run


class DelayedCluster(Simulation):
    """Runs each fault beside a slow disk. `started` provides the cluster without clients and faults."""

    @property
    def leader(self) -> Cluster:
        return max(self._nodes, key=lambda node: node.running_node().consensus.raft.leader_term())

    @property
    def follower(self) -> Cluster:
        return next(node for node in self._nodes if node is not self.leader)

    def count_calls(self, name: str) -> int:
        return self._network.calls[name] // 2

    async def send(self, target: Any, *request: Any, **more: Any) -> Response:
        return await target.request(*request, **{"token": self._root, "timeout_s": 10} | more)

    async def add_distance(self) -> None:
        self._network.peer_latency_s = self._network.latency_s = ROUND_TRIP_S / 2
        await asyncio.sleep(2.5)

    async def slow_down(self, node: Cluster) -> None:
        """Make a disk slow, and write `secret/slow` until its node can know that."""
        set_sync_time(node, SYNC_S)
        for _ in range(4):
            await self._until_done("update", "secret/data/slow", {"data": {"n": 0}})
            await asyncio.sleep(SYNC_S)

    @asynccontextmanager
    async def started(self) -> AsyncIterator[None]:
        await self._set_up()
        try:
            yield
        finally:
            for node in self._nodes:
                node.crash()
                await node.wait_until_stopped()

    def _get_faults(self) -> Sequence[Callable[[Cluster], Awaitable[None]]]:
        return (self._fail_beside_slow_disk,)

    async def _fail_beside_slow_disk(self, victim: Cluster) -> None:
        await self.add_distance()
        slow = self._rng.choice([self.leader, self.follower])
        await self.slow_down(slow)
        await asyncio.sleep(self._rng.uniform(0, 4))
        await self._rng.choice(super()._get_faults())(victim)
        set_sync_time(slow, 0.0005)
        self.seen["forwarded reads"] = self.count_calls(CORE_READ)
