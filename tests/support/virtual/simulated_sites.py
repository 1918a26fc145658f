"""Complete one-node clusters on virtual time, for scripted tests. The parts are those of the replication simulation."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any
from unittest import mock

from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import SimulationLoop, Trace, simulated_environment
from support.virtual.replication_sim.topology import activate_over
from support.virtual.replication_sim.world import World

from holdfast.audit_devices.file import FileDevice
from holdfast.client.cli.operator.keys import decode_token
from holdfast.server.audit import settings as audit_settings
from holdfast.server.replication import activation, recovery_log

DR, PERFORMANCE = "sys/replication/dr", "sys/replication/performance"


class Receiver:
    """An audit receiver in memory, and the device type that sends to it. The product's devices need real time."""

    def __init__(self, name: str) -> None:
        self.type = name
        self.options: dict[str, Any] = {}
        self.entries: list[dict[str, Any]] = []
        self.lost = False

    def check(self, _options: object) -> None:
        pass

    async def open(self, *_settings: object, **_more: object) -> Receiver:
        return self

    async def write(self, entry: bytes) -> None:
        if self.lost:
            await asyncio.Event().wait()
        self.entries.append(json.loads(entry))

    async def close(self) -> None:
        pass


class Site:
    """An operator's view of a cluster. token: a root token that it accepts. receivers: by audit device type."""

    def __init__(self, cluster: Cluster, token: str, receivers: dict[str, Receiver]) -> None:
        self.receivers = receivers
        self.cluster = cluster
        self.token = token

    async def write(self, path: str, /, **data: Any) -> dict[str, Any]:
        return (await self.cluster.request("update", path, data, token=self.token, timeout_s=30)).data or {}

    async def enable_audit(self, name: str) -> Receiver:
        await self.write(f"sys/audit/{name}", type=name)
        return self.receivers[name]

    async def put(self, value: str) -> None:
        await self.write("secret/data/x", data={"value": value})

    async def get(self) -> str:
        return (await self.cluster.request("read", "secret/data/x", token=self.token)).data["data"]["value"]

    async def status(self, base: str = DR) -> dict[str, Any]:
        return (await self.cluster.request("read", f"{base}/status")).data

    async def until(self, condition: Callable[[dict[str, Any]], object], base: str = DR) -> None:
        """Wait until the replication status meets a condition."""
        async with asyncio.timeout(120):
            while not condition(await self.status(base)):  # noqa: ASYNC110 - virtual time
                await asyncio.sleep(0.25)

    async def follow(self, primary: Site, base: str = DR) -> None:
        await primary.write(f"{base}/primary/enable")
        invitation = await primary.write(f"{base}/primary/secondary-token", id=self.cluster.name)
        await self.write(f"{base}/secondary/enable", token=invitation["token"])
        await self.until(lambda status: status["whole"], base)
        if base == DR:
            self.token = primary.token

    async def operation_token(self) -> str:
        path = f"{DR}/secondary/generate-operation-token"
        began = (await self.cluster.request("update", f"{path}/attempt")).data
        share = {"nonce": began["nonce"], "key": self.cluster.shares[0]}
        ended = (await self.cluster.request("update", f"{path}/update", share)).data
        return decode_token(ended["encoded_token"], began["otp"])

    async def recover(self, path: str, /, **data: Any) -> Any:
        """Send a request with a new operation token, unless `data` has one, and without any other token."""
        if "dr_operation_token" not in data:
            data["dr_operation_token"] = await self.operation_token()
        return await self.cluster.request("update", path, data, timeout_s=30)

    @property
    def recovery_log(self) -> Path:
        return self.cluster.running_node().base.data_dir / recovery_log.FILE

    def recorded(self) -> list[dict[str, str]]:
        return [json.loads(line) for line in self.recovery_log.read_text().splitlines()]

    def disconnect(self, other: Site) -> None:
        self.cluster.network.cut.add(frozenset((self.cluster.name, other.cluster.name)))


Create = Callable[[Sequence[Cluster], dict[str, Receiver]], Awaitable[list[Site]]]


async def _create_clusters(nodes: Sequence[Cluster], receivers: dict[str, Receiver]) -> list[Site]:
    return [Site(node, await node.initialize(), receivers) for node in nodes]


async def create_members(nodes: Sequence[Cluster], receivers: dict[str, Receiver]) -> list[Site]:
    """Start the nodes as the unsealed members of one cluster, and return them with the leader first."""
    for node in nodes:
        node.members = tuple(member.name for member in nodes)
        await node.start()
    await asyncio.sleep(10)
    created = (await nodes[0].request("update", "sys/init", {"secret_shares": 1, "secret_threshold": 1})).data
    await asyncio.sleep(1)
    for node in nodes:
        node.shares = created["keys"]
        await node.unseal()
    await asyncio.sleep(3)
    ordered = sorted(nodes, key=lambda node: not node.running_node().consensus.raft.leads())
    return [Site(node, created["root_token"], receivers) for node in ordered]


def run_sites(test: Callable[..., Awaitable[None]], count: int = 2, *, create: Create = _create_clusters) -> None:
    """Call `test` with `count` unsealed clusters that do not replicate yet: london, paris and berlin."""

    receivers = {name: Receiver(name) for name in ("first", "second", "third")}
    device_types = [lambda _destinations, receiver=receiver: receiver for receiver in receivers.values()]

    async def main(world: World) -> None:
        for cluster in world.clusters:
            cluster.probes_readiness = True
        try:
            await test(*await create(world.clusters[:count], receivers))
            world.raise_violations()
        finally:
            for cluster in world.clusters:
                cluster.crash()
                await cluster.wait_until_stopped()

    with asyncio.Runner(loop_factory=SimulationLoop) as runner:
        trace = Trace(runner.get_loop())
        with simulated_environment(runner.get_loop(), trace) as folder:
            world = World(1, folder, trace)
            with (
                mock.patch.object(activation, "activate", activate_over(world)),
                mock.patch.object(audit_settings, "DEVICE_TYPES", [*device_types, FileDevice]),
            ):
                runner.run(main(world))
