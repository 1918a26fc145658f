"""Whole nodes with the default seal settings, whose disks and processes stall, and whose clocks step.

After each fault, every node must serve again without an operator, unless it was running and reached no majority.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from unittest import mock

from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Trace, Violation
from support.virtual.replication_sim.runner import Result, simulate
from support.virtual.replication_sim.world import BaseWorld

from holdfast.cluster.raft.outbox import Job, OnJobDone
from holdfast.core.request import Consistency
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import HoldfastError, NotFound, Unavailable
from holdfast.server.config import SealSettings, raft_timing

GRACE_S = SealSettings().grace_s
RECOVERY_S = 15.0
"""How long after a fault's end every node must serve."""

STARVED_S_MAX = 3.0
"""The longest wait of a starved process for the CPU. Several such waits still fit into the grace period."""

WAKING_SPREAD_S = 5.0
"""How much later than the first of several paused nodes the last one resumes."""

_CLOCK_STEPS_S = (60, 3600, 365 * 86_400)


class StallWorld(BaseWorld):
    """One cluster. Each of `clusters` is one of its nodes."""

    def __init__(self, seed: int, folder: Path, trace: Trace, *, size: int) -> None:
        super().__init__(seed, folder, trace, [f"n{number}" for number in range(1, size + 1)])
        self.token = ""
        self.acknowledged: list[str] = []
        """The paths of the secrets that were written."""

    async def start(self) -> None:
        """Start, initialize and unseal the nodes."""
        for node in self.clusters:
            node.members = tuple(each.name for each in self.clusters)
            node.engines = (KvEngine,)
            node.probes_readiness = True
            node.settings["seal"] = SealSettings()
            node.raft_timing = raft_timing
            await node.start()
        await asyncio.sleep(5)
        created = await self.clusters[0].request("update", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self.token = created.data["root_token"]
        await asyncio.sleep(1)
        for node in self.clusters:
            node.shares = created.data["keys"]
            await node.unseal()
        await self.check_recovery()

    async def write(self, node: Cluster) -> None:
        path = self.unique("secret/data/")
        await node.request("update", path, {"data": {"path": path}}, token=self.token)
        self.acknowledged.append(path)

    async def write_for(self, seconds: float, nodes: Sequence[Cluster] = ()) -> None:
        """Keep writing at random nodes, or at random ones of `nodes`, whether or not that succeeds."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    with suppress(HoldfastError):
                        await self.write(self.rng.choice(nodes or self.clusters))
                    await asyncio.sleep(2)

    async def check_recovery(self) -> None:
        """Require that each node accepts a write, is ready, and reads every acknowledged secret."""
        clock = asyncio.get_running_loop().time
        deadline_s = clock() + RECOVERY_S
        for node in self.clusters:
            while problem := await self._find_problem(node):
                if clock() > deadline_s:
                    raise Violation(f"recovery: {node} does not serve after {RECOVERY_S:g} s: {problem}")
                await asyncio.sleep(0.5)

    async def _find_problem(self, node: Cluster) -> str:
        try:
            await self.write(node)
            for path in self.acknowledged:
                await node.request("read", path, token=self.token)
        except HoldfastError as error:
            return error.message
        return node.running_node().health.node.monitor.summarize().reason_code

    async def pause(self, node: Cluster, seconds: float) -> None:
        self.suspend(node)
        try:
            await asyncio.sleep(seconds)
        finally:
            self.resume(node)


@contextmanager
def stalled_disks(nodes: Sequence[Cluster]) -> Iterator[None]:
    """Hold back the nodes' disk jobs until the end of the block."""
    held: list[Callable[[], None]] = []

    def hold(run: Callable[[Job, OnJobDone], None], node: Cluster, job: Job, on_done: OnJobDone) -> None:
        held.append(partial(node.running_node().endpoint._context.run, run, job, on_done))

    workers = {node: node.running_node().consensus.raft._worker for node in nodes}
    for node, worker in workers.items():
        worker.run = partial(hold, worker.run, node)
    try:
        yield
    finally:
        for worker in workers.values():
            del worker.run
        for run in held:
            run()


async def stall_disks(world: StallWorld, victims: Sequence[Cluster], seconds: float) -> None:
    with stalled_disks(victims):
        await world.write_for(seconds)


async def starve_cpus(world: StallWorld, victims: Sequence[Cluster], seconds: float) -> None:
    """Let each victim run for only a few milliseconds at a time."""
    clock = asyncio.get_running_loop().time
    end_s = clock() + seconds

    async def starve(node: Cluster) -> None:
        while clock() < end_s:
            await world.pause(node, world.rng.uniform(0.5, STARVED_S_MAX))
            await asyncio.sleep(world.rng.uniform(0.002, 0.05))

    with world.pausable():
        await asyncio.gather(world.write_for(seconds), *map(starve, victims))


async def step_clocks(world: StallWorld, victims: Sequence[Cluster], seconds: float) -> None:
    offset_s = world.rng.choice(_CLOCK_STEPS_S) * world.rng.choice((-1, 1))
    world.trace.add(f"by {offset_s} s")
    for node in victims:
        node.clock_error_s = offset_s
    await world.write_for(seconds)
    for node in victims:
        node.clock_error_s = 0.0


async def pause_processes(world: StallWorld, victims: Sequence[Cluster], seconds: float) -> None:
    """Pause the victims simultaneously. They keep their keys, and only the nodes that they leave alone must seal."""

    async def pause(node: Cluster) -> None:
        await world.pause(node, seconds + world.rng.uniform(0, WAKING_SPREAD_S))
        if len(world.clusters) > 1:
            await _check_stale_reads(world, node)

    others = [node for node in world.clusters if node not in victims]
    with world.pausable():
        await asyncio.gather(*map(pause, victims), world.write_for(seconds if others else 0, others))
    if len(others) < len(victims):
        await _unseal_isolated(others)


async def _check_stale_reads(world: StallWorld, node: Cluster) -> None:
    """Require that the first stale read which a node serves after a pause has every write from before it woke."""
    path = world.acknowledged[-1]
    for _ in range(50):
        try:
            await node.request("read", path, token=world.token, consistency=Consistency.STALE)
        except NotFound:
            raise Violation(f"staleness: {node} serves its state from before the pause") from None
        except Unavailable:
            await asyncio.sleep(0.02)
        else:
            return


async def _unseal_isolated(nodes: Sequence[Cluster]) -> None:
    await asyncio.sleep(2)
    for node in nodes:
        if node.unsealed:
            raise Violation(f"isolation: {node} kept its keys without a majority")
        await node.unseal()


async def block_writes(world: StallWorld, victims: Sequence[Cluster], seconds: float) -> None:
    """Block each victim at its next write to the log, which is made on the event loop and so stops the process."""

    def block(node: Cluster, run: Callable[[Job, OnJobDone], None], job: Job, on_done: OnJobDone) -> None:
        world.suspend(node)
        run(job, on_done)

    def send_later(send: Callable[[str, bytes], bool], node_id: str, payload: bytes) -> bool:
        """A message reaches its socket only after the current step, so a write in that step holds it back."""
        asyncio.get_running_loop().call_soon(send, node_id, payload)
        return True

    workers = {node: node.running_node().consensus.raft._worker for node in victims}
    with world.pausable():
        for node, worker in workers.items():
            worker.run = partial(block, node, worker.run)
            node.running_node().endpoint.send = partial(send_later, node.running_node().endpoint.send)
        try:
            await world.write_for(seconds)
        finally:
            for node, worker in workers.items():
                del worker.run, node.running_node().endpoint.send
                world.resume(node)
    await asyncio.sleep(2)
    if 2 * len(victims) > len(world.clusters):
        for node in world.clusters:
            if node not in victims and not node.unsealed:  # it kept running, and reached no majority
                await node.unseal()


async def wake_isolated(world: StallWorld, victims: Sequence[Cluster], seconds: float) -> None:
    """Pause a node, which then still receives heartbeats but cannot send. It must seal within the grace period."""
    if len(world.clusters) == 1:
        return
    node = victims[0]
    endpoint = node.running_node().endpoint
    with mock.patch.object(endpoint, "send", return_value=True):
        with world.pausable():
            await world.pause(node, seconds)
        await asyncio.sleep(GRACE_S + 0.5)
        if node.unsealed:
            raise Violation(f"isolation: {node} kept its keys after a pause, although no majority answered")
    await _unseal_isolated([node])


Fault = Callable[[StallWorld, Sequence[Cluster], float], Awaitable[None]]

FAULTS: tuple[Fault, ...] = (stall_disks, starve_cpus, step_clocks, pause_processes, block_writes, wake_isolated)
EXTENTS = ("one", "majority", "all")


async def inject(world: StallWorld, fault: Fault, extent: str) -> None:
    """Run a fault for longer than the grace period, and check the recovery."""
    size = len(world.clusters)
    victims = world.rng.sample(world.clusters, {"one": 1, "majority": size // 2 + 1, "all": size}[extent])
    seconds = GRACE_S + world.rng.uniform(5, 20)
    world.trace.add(f"{fault.__name__} of {', '.join(map(str, victims))} for {seconds:.1f} s")
    world.counts[f"{fault.__name__} of {extent}"] += 1
    await fault(world, victims, seconds)
    await world.check_recovery()


def run_scenario(scenario: Callable[[StallWorld], Awaitable[None]], *, seed: int = 0, size: int = 3) -> Result:
    """Run a scenario on a cluster that serves."""

    async def run(world: StallWorld) -> None:
        await world.start()
        await scenario(world)

    return simulate(seed, partial(StallWorld, size=size), run, "simulate-stalls")


def run_seed(seed: int) -> Result:
    """Run two random faults on one, three or five nodes."""

    async def scenario(world: StallWorld) -> None:
        for _ in range(2):
            await inject(world, world.rng.choice(FAULTS), world.rng.choice(EXTENTS))

    return run_scenario(scenario, seed=seed, size=(3, 3, 5, 3, 1)[seed % 5])
