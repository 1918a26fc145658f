"""Three whole nodes, of which the leader and one other are impaired. The healthy node must lead soon, and stay.

Each seed is one of `CASES`: a pair of impairments, an order of the node IDs, and the node that runs the last release.
"""

import asyncio
import itertools
import json
import random
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

from support.virtual.credentials_sim import releases
from support.virtual.credentials_sim.releases import current, released
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Trace, Violation, replacements
from support.virtual.replication_sim.runner import Result, simulate
from support.virtual.simulated_sites import Receiver
from support.virtual.stall_simulation import StallWorld

from holdfast.cluster.raft.fitness import Impairment
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import HoldfastError
from holdfast.server.audit import settings as audit_settings
from holdfast.server.config import raft_timing

HANDOVER_S = 15.0
"""How long after the leader's impairment begins the healthy node must lead."""

STAYS_S = 35.0
"""How long it must then keep leading. This exceeds every pause between two transfers."""

SLOW_SYNC_S = 0.4


class HandoverWorld(StallWorld):
    """A cluster with an audit device. unaudited: the nodes whose entries it rejects."""

    def __init__(self, seed: int, folder: Path, trace: Trace) -> None:
        super().__init__(seed, folder, trace, size=3)
        self.unaudited: set[str] = set()
        self.does_audit_hang = False
        self.receiver = Receiver("memory")
        self.receiver.write = self._record

    async def _record(self, entry: bytes) -> None:
        if json.loads(entry)["node_id"] in self.unaudited:
            if self.does_audit_hang:
                await asyncio.Event().wait()
            raise ConnectionResetError

    async def start_with(self, outdated: Cluster | None) -> None:
        """Start the cluster. With an outdated node, the last release initializes it, and the others are upgraded."""
        for node in self.clusters:
            await self._start_node(node, current if outdated is None else released)
        await asyncio.sleep(3)
        created = await self.clusters[0].request("update", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self.token = created.data["root_token"]
        await asyncio.sleep(1)
        for node in self.clusters:
            if outdated not in (None, node):
                node.crash()
                await self._start_node(node, current)
                await asyncio.sleep(2)
            node.shares = created.data["keys"]
            await node.unseal()
        await asyncio.sleep(3)
        await self.clusters[0].request("update", "sys/audit/memory", {"type": "memory"}, token=self.token)

    async def _start_node(self, node: Cluster, version: Callable[[Any], Any]) -> None:
        node.__class__ = version(Cluster)
        node.engines = (version(KvEngine),)
        node.members = tuple(each.name for each in self.clusters)
        node.probes_readiness = True
        node.raft_timing = version(raft_timing)
        await node.start()

    def leader(self) -> Cluster | None:
        return next((node for node in self.clusters if node.running_node().consensus.raft.leads()), None)

    async def elect(self, node: Cluster) -> None:
        leader = self.leader()
        assert leader is not None
        await leader.run(leader.running_node().consensus.raft.transfer_leadership(node.name, timeout_s=5))
        await asyncio.sleep(2)

    async def serve(self, node: Cluster, seconds: float, *, every_s: float = 0.5) -> None:
        """Keep writing at a node and at the leader, whether or not that succeeds."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    for target in dict.fromkeys((node, self.leader() or node)):
                        with suppress(HoldfastError):
                            await self.write(target)
                    await asyncio.sleep(every_s)


async def fail_audit(world: HandoverWorld, node: Cluster) -> None:
    world.unaudited.add(node.name)


async def fill_disk(_world: HandoverWorld, node: Cluster) -> None:
    """Simulated nodes measure no disk."""
    version = current if releases.runs(node, current) else released

    async def report() -> None:
        node.running_node().audit.disk.set_impaired(version(Impairment).DISK_LOW, is_impaired=True)

    await node.run(report())


async def slow_down_disk(_world: HandoverWorld, node: Cluster) -> None:
    worker = node.running_node().consensus.raft._worker
    worker.run = partial(asyncio.get_running_loop().call_later, SLOW_SYNC_S, worker.run)


async def skew_clock(_world: HandoverWorld, node: Cluster) -> None:
    node.clock_error_s = 8.0


async def seal(world: HandoverWorld, node: Cluster) -> None:
    await node.request("update", "sys/seal", token=world.token)


Impair = Callable[[HandoverWorld, Cluster], Awaitable[None]]

IMPAIRMENTS: tuple[Impair, ...] = (fail_audit, fill_disk, slow_down_disk, skew_clock, seal)


class Case(NamedTuple):
    """order: the positions of the leader, the other impaired node and the healthy one among the node IDs.

    outdated: which of those three runs the last release, if any.
    """

    of_leader: Impair
    of_other: Impair
    order: tuple[int, ...]
    outdated: int | None

    def __str__(self) -> str:
        release = "" if self.outdated is None else f"-outdated-{('leader', 'other', 'healthy')[self.outdated]}"
        return f"{self.of_leader.__name__}-{self.of_other.__name__}-{''.join(map(str, self.order))}{release}"


def _is_decidable(case: Case) -> bool:
    """Two wrong clocks are the majority, or leave none."""
    return not (case.of_leader is case.of_other is skew_clock)


def _list_cases() -> list[Case]:
    product = itertools.product(IMPAIRMENTS, IMPAIRMENTS, itertools.permutations(range(3)), (None, 0, 1, 2))
    cases = list(filter(_is_decidable, itertools.starmap(Case, product)))
    random.Random(0).shuffle(cases)  # so that any range of seeds is a fair sample
    return cases


CASES = _list_cases()


async def _check_case(case: Case, world: HandoverWorld) -> None:
    first, other, healthy = nodes = [world.clusters[position] for position in case.order]
    await world.start_with(None if case.outdated is None else nodes[case.outdated])
    await world.elect(first)
    world.trace.add(f"{case}: {first} leads, {other} is impaired too, and {healthy} is healthy")
    await case.of_other(world, other)
    await world.serve(healthy, world.rng.choice((0, 5)))
    await case.of_leader(world, first)
    await world.serve(healthy, HANDOVER_S)
    if world.leader() is not healthy:
        raise Violation(f"handover: {world.leader()} leads after {HANDOVER_S:g} s, and not {healthy}")
    raft = healthy.running_node().consensus.raft
    term = raft.status().term
    await world.serve(healthy, STAYS_S, every_s=2)
    if raft.status().term != term:
        raise Violation(f"handover: {healthy} did not stay the leader")
    await world.write(healthy)


def run_scenario(scenario: Callable[[HandoverWorld], Awaitable[None]], *, seed: int = 0, is_mixed: bool) -> Result:
    """Run a scenario on nodes that have not started yet."""

    async def run(world: HandoverWorld) -> None:
        if is_mixed:
            for owner, name, value in replacements(asyncio.get_running_loop(), released):
                stack.enter_context(mock.patch.object(owner, name, value))
        for version in (current, released) if is_mixed else (current,):
            stack.enter_context(mock.patch.object(version(audit_settings), "DEVICE_TYPES", [lambda _: world.receiver]))
        await scenario(world)

    with ExitStack() as stack:
        return simulate(seed, HandoverWorld, run, "simulate-handovers")


def run_case(case: Case, seed: int = 0) -> Result:
    return run_scenario(partial(_check_case, case), seed=seed, is_mixed=case.outdated is not None)


def run_seed(seed: int) -> Result:
    """Run one case. `len(CASES)` consecutive seeds run all of them."""
    return run_case(CASES[seed % len(CASES)], seed)
