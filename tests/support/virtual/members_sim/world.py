"""The machines, the membership that the operator has chosen, and the checks that all steps share."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path

from support.virtual.members_sim.machine import Machine
from support.virtual.members_sim.streams import Streams
from support.virtual.replication_sim.environment import Trace, Violation
from support.virtual.replication_sim.world import BaseWorld, describe

from holdfast.cluster.raft.timing import Timing
from holdfast.core.request import Consistency
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import HoldfastError, NotFound
from holdfast.server.config import NodeConfig, RaftSettings, SealSettings, raft_timing

GRACE_S = 6.0
"""The quorum-loss grace period. The default would cost too much CPU time."""

REACH_S = 2.5
"""How long a member may take to reach a node: one dial that times out, and the longest backoff."""

RECOVERY_S = 20.0
"""How long a member may take to serve."""

_PROBE_S = 0.5


def _choose_raft_timing(config: NodeConfig) -> Timing:
    return replace(raft_timing(config), server_stabilization_s=1.0)


class MemberWorld(BaseWorld):
    """One cluster, which the first of `clusters` founds alone.

    members, voters: the membership that the operator has chosen.
    acknowledged: the paths of the secrets that this cluster has acknowledged.
    """

    def __init__(self, seed: int, folder: Path, trace: Trace) -> None:
        super().__init__(seed, folder, trace, ())
        trace.forbidden_events -= {"consensus_failed"}  # `Machine.report_fatal` decides whether a node may exit
        self.streams = Streams(random.Random(self.rng.random()))
        self.clusters: list[Machine] = [
            Machine(name, folder=folder, network=self.network, database=self.database, rng=self.rng, trace=trace)
            for name in ("n1", "n2", "n3", "n4")
        ]
        self.members: list[Machine] = []
        self.voters: list[Machine] = []
        self.acknowledged: list[str] = []
        self.token = ""

    async def start(self) -> None:
        founder, unsealing = self.clusters[0], self.rng.choice(["manual", "peers"])
        raft = self.rng.choice([RaftSettings(), RaftSettings(), RaftSettings(log_tail=10)])
        self.trace.add(f"on_quorum_return is {unsealing}, and log_tail is {raft.log_tail}")
        for node in self.clusters:
            node.members = (founder.name,)
            node.engines = (KvEngine,)
            node.settings["seal"] = SealSettings(quorum_loss_grace=GRACE_S, on_quorum_return=unsealing)
            node.settings["raft"] = raft
            node.raft_timing = _choose_raft_timing
        founder.is_healthy = True
        await founder.start()
        await asyncio.sleep(1)
        created = await founder.request("update", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self.token = created.data["root_token"]
        for node in self.clusters:
            node.shares = created.data["keys"]
        self.voters.append(founder)
        await self.admit(founder)

    # The operator

    async def admit(self, node: Machine) -> None:
        """Unseal a member, and wait until it serves. From then on, nothing may stop it."""
        if node not in self.members:
            self.members.append(node)
        node.is_healthy = True
        await self.require(f"recovery: {node} does not serve", lambda: self.unseal_and_serve(node))

    async def exclude(self, nodes: Sequence[Machine]) -> None:
        """Switch off nodes that are no longer members."""
        self.members = [node for node in self.members if node not in nodes]
        self.voters = [node for node in self.voters if node not in nodes]
        for node in nodes:
            node.is_healthy = False
            await node.stop()

    async def change_members(self, command: str, data: dict[str, object], without: Machine | None = None) -> None:
        """Send a command to a member, and repeat it until it succeeds."""

        async def send() -> None:
            node = self.rng.choice([node for node in self.members if node is not without])
            try:
                await node.request("update", f"sys/storage/raft/{command}", data, token=self.token)
            except NotFound:
                if command != "remove-peer":  # otherwise the response to an earlier attempt was lost
                    raise

        await self.require(f"recovery: {command} fails", send)

    def has_majority_without(self, *nodes: Machine) -> bool:
        return 2 * sum(voter not in nodes for voter in self.voters) > len(self.voters)

    def take_images(self) -> None:
        for node in self.members:
            node.take_image()

    # Clients

    async def write(self, node: Machine) -> str:
        """Write a new secret, and return its path."""
        path = self.unique("secret/data/")
        data = {"data": {"path": path}}
        await node.request("update", path, data, token=self.token, timeout_s=_PROBE_S, node_retries=True)
        return path

    async def read(self, node: Machine, path: str, consistency: Consistency = Consistency.LINEARIZABLE) -> None:
        await node.request("read", path, token=self.token, consistency=consistency, timeout_s=_PROBE_S)

    async def serve(self, node: Machine) -> None:
        """Read the latest secret at a member, and write another."""
        for path in self.acknowledged[-1:]:
            await self.check_has(node, path)
        self.acknowledged.append(await self.write(node))

    async def unseal_and_serve(self, node: Machine) -> None:
        await node.try_to_unseal()
        await self.serve(node)

    # Checks

    async def require(self, violation: str, attempt: Callable[[], Awaitable[object]]) -> None:
        """Repeat an attempt until it raises no error, for at most RECOVERY_S."""
        clock = asyncio.get_running_loop().time
        deadline_s = clock() + RECOVERY_S
        while True:
            self.raise_violations()
            try:
                await attempt()
            except HoldfastError as error:
                if clock() > deadline_s:
                    raise Violation(f"{violation}: {describe(error)}") from error
                await asyncio.sleep(0.25)
            else:
                return

    async def check_has(self, node: Machine, path: str) -> None:
        try:
            await self.read(node, path)
        except NotFound:
            raise Violation(f"loss: {node} lacks {path}, which was acknowledged") from None

    async def check_serving(self, nodes: Sequence[Machine]) -> None:
        """Require that these members serve without an operator."""
        for node in nodes:
            await self.require(f"majority: {node} does not serve", lambda node=node: self.serve(node))

    async def check_not_outdated(self, node: Machine, invariant: str, *, stale: bool = False) -> None:
        """Require that a node either rejects requests, or serves them as a part of the cluster."""
        try:
            await self.read(node, self.acknowledged[-1], Consistency.STALE if stale else Consistency.LINEARIZABLE)
        except NotFound:
            raise Violation(f"{invariant}: {node} serves a read from outdated data") from None
        except HoldfastError:
            self.counts["outdated read rejected"] += 1
        try:
            self.acknowledged.append(await self.write(node))  # the next `serve` at a member looks for it
        except HoldfastError:
            self.counts["outdated write rejected"] += 1
