"""A simulated cluster as its clients see it, whichever nodes currently serve it."""

import asyncio
import random
from collections.abc import Sequence
from typing import Any

from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Violation

from holdfast.core.request import Response
from holdfast.proto.errors import FailedPrecondition, OutcomeUnknown, Unavailable

_TIMEOUT_S = 30.0


class Site:
    """Sends each request to a random node. vault_api: whether the requests are those of Vault's HTTP API."""

    def __init__(self, name: str, nodes: Sequence[Cluster], rng: random.Random) -> None:
        self.name = name
        self.nodes = nodes
        self.root_token = ""
        self.vault_api = False
        self._rng = rng

    async def initialize(self) -> None:
        for node in self.nodes:
            node.members = tuple(member.name for member in self.nodes)
            await node.start()
        leader = await self.leader()
        created = await leader.request("update", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self.root_token = created.data["root_token"]
        await asyncio.sleep(1)
        for node in self.nodes:
            node.shares = created.data["keys"]
            await node.unseal()
        await asyncio.sleep(1)

    async def leader(self) -> Cluster:
        for _ in range(300):
            for node in self.nodes:
                if (
                    node.node is not None
                    and node.node.consensus.raft.leads()
                    and node.node.consensus.raft.status().ready
                ):
                    return node
            await asyncio.sleep(0.1)
        raise Violation(f"progress: {self.name} elects no leader")

    async def restart_crashed(self) -> None:
        crashed = [node for node in self.nodes if node.node is None]
        for node in crashed:
            await node.start()
        await self.leader()
        for node in crashed:
            await asyncio.sleep(1)
            await node.unseal()

    async def request(self, operation: str, path: str, data: dict[str, Any] | None = None, token: str = "") -> Response:
        options = {"token": token or self.root_token, "timeout_s": _TIMEOUT_S, "vault_api": self.vault_api}
        response = await self._rng.choice(self.nodes).request(operation, path, data, **options)
        if response.refusal:
            raise FailedPrecondition(response.refusal)
        return response

    async def retry(self, operation: str, path: str, data: dict[str, Any] | None = None) -> Response:
        """Send an idempotent request until the cluster and the external system are available."""
        for _ in range(60):
            try:
                return await self.request(operation, path, data)
            except (Unavailable, OutcomeUnknown) as error:
                problem = error.message
            await asyncio.sleep(1)
        raise Violation(f"progress: {self.name} cannot {operation} {path}: {problem}")
