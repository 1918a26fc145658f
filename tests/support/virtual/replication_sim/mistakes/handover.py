"""A primary of three nodes loses its leader while that hands a rotated root key to the others."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from support.virtual.replication_sim.checks import check_keys
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Trace, Violation
from support.virtual.replication_sim.faults import crash_cluster
from support.virtual.replication_sim.mistakes.commands import enable_secondary, on_primary, on_secondary
from support.virtual.replication_sim.mistakes.console import Command, Console
from support.virtual.replication_sim.world import BaseWorld, api_path, describe

from holdfast.cluster.replication.records import Mode
from holdfast.cluster.seal.key_sender import DELIVER_CALL, OFFER_CALL
from holdfast.proto.errors import FailedPrecondition, NotFound, OutcomeUnknown, ShareRejected, Unavailable

_NODES = ("london-1", "london-2", "london-3")
_ATTEMPTS = 30
_ONE_SHARE = {"secret_shares": 1, "secret_threshold": 1}


class HandoverWorld(BaseWorld):
    """london's nodes and its DR secondary paris. shares: london's unseal keys that may be in force, newest first."""

    def __init__(self, seed: int, folder: Path, trace: Trace) -> None:
        super().__init__(seed, folder, trace, (*_NODES, "paris"))
        *self.nodes, self.paris = self.clusters
        self.console = Console()
        self.shares: list[str] = []
        self.secrets: list[str] = []
        for node in self.nodes:
            node.members, node.shares = _NODES, self.shares

    def find_leader(self) -> Cluster | None:
        return next((one for one in self.nodes if one.node is not None and one.node.consensus.raft.leader_term()), None)

    async def write(self, node: Cluster) -> None:
        secret = self.unique("secret/")
        await self.console.send(Command(node, api_path(secret), {"data": {"value": secret}}))
        self.secrets.append(secret)


async def run(world: HandoverWorld) -> None:
    await _set_up(world)
    writing = asyncio.create_task(_write_continuously(world))
    try:
        await _rotate_and_lose_leader(world)
    finally:
        writing.cancel()
    await _recover(world)


async def _set_up(world: HandoverWorld) -> None:
    first, console = world.nodes[0], world.console
    await asyncio.gather(*(node.start() for node in world.nodes))
    await world.wait_until(world.find_leader, 10)
    created = (await world.find_leader().request("update", "sys/init", _ONE_SHARE)).data
    world.shares += created["keys"]
    console.root_tokens += [await world.paris.initialize(), created["root_token"]]
    await _retry(world, lambda: world.write(first))
    await console.send(on_primary(first, Mode.DR, "enable"))
    token = (await console.send(on_primary(first, Mode.DR, "secondary-token", id="paris"))).data["token"]
    await console.send(enable_secondary(world.paris, Mode.DR, token, confirm=False))
    await world.wait_until(lambda: first.replication_state.secondaries[0].site.public_key, 10)


async def _write_continuously(world: HandoverWorld) -> None:
    for _ in range(5):
        await asyncio.sleep(world.rng.uniform(0, 0.02))
        with suppress(Unavailable, OutcomeUnknown):
            await world.write(world.rng.choice(world.nodes))


async def _rotate_and_lose_leader(world: HandoverWorld) -> None:
    """Complete a root key rotation. The leader crashes while it commits that, or at some message of the handover."""
    leader, entry = world.find_leader(), world.rng.choice(world.nodes)
    settings = _ONE_SHARE | {"require_verification": True, "rotate_root_key": True}
    nonce = (await world.console.send(Command(leader, "sys/rekey/init", settings))).data["nonce"]
    created = (await leader.request("update", "sys/rekey/update", {"nonce": nonce, "key": world.shares[0]})).data
    world.shares.insert(0, created["keys"][0])
    messages = world.rng.randint(-3, 8)

    def count(name: str) -> None:
        nonlocal messages
        if name in (OFFER_CALL, DELIVER_CALL) and (messages := messages - 1) == 0:
            world.counts["leader lost during a handover"] += 1
            crash_cluster(world, leader)

    world.network.on_message = count
    if messages <= 0:
        asyncio.get_running_loop().call_later(world.rng.uniform(0, 0.01), crash_cluster, world, leader)
    world.trace.add(f"  {entry}: rotate the root key")
    given = {"nonce": created["verification_nonce"], "key": world.shares[0]}
    try:
        await entry.request("update", "sys/rekey/verify", given, timeout_s=20)
    except (Unavailable, OutcomeUnknown) as error:
        world.trace.add(f"    {describe(error)}")
    else:
        del world.shares[1:]
    await asyncio.sleep(world.rng.choice([0.02, 1.0]))


async def _recover(world: HandoverWorld) -> None:
    """Unseal the nodes, and check that london and, after a promotion, paris have every acknowledged write."""
    world.console.forget_tokens()
    for node in world.nodes:
        if node.node is None and world.chance(0.5):
            world.trace.add(f"  {node} is started")
            await node.start()
    running = [node for node in world.nodes if node.node is not None]
    for node in running:
        await _retry(world, lambda node=node: world.write(node))
    await _check_secrets(world, running[0])
    await asyncio.sleep(2.0)  # paris may first have to give up a call to the lost node
    await world.console.send(on_secondary(world.paris, "promote"))
    await _check_secrets(world, world.paris)
    for cluster in world.clusters:
        await check_keys(cluster)


async def _retry[T](world: HandoverWorld, action: Callable[[], Awaitable[T]]) -> T:
    """Unseal each sealed node and try an action, until that works."""
    for _ in range(_ATTEMPTS):
        try:
            for node in world.nodes:
                for share in world.shares:
                    if node.node is not None and not node.unsealed:
                        with suppress(ShareRejected):
                            await node.request("update", "sys/unseal", {"key": share})
            return await action()
        except (Unavailable, OutcomeUnknown, FailedPrecondition) as error:
            problem = describe(error)
            world.trace.add(f"    {problem}")
        await asyncio.sleep(0.3)
    raise Violation(f"recovery: the unseal keys do not make london serve: {problem}")


async def _check_secrets(world: HandoverWorld, cluster: Cluster) -> None:
    for secret in world.secrets:
        try:
            await world.console.send(Command(cluster, api_path(secret), operation="read"))
        except NotFound:
            raise Violation(f"loss: {cluster} lacks the acknowledged {secret}") from None
