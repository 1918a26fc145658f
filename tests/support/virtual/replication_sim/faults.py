"""Crashes and partitions: as steps of their own, and in the middle of other steps."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.network import LATENCY_S_MAX
from support.virtual.replication_sim.world import BaseWorld, NotApplicable, World

from holdfast.cluster.replication import wire

WRITE_CALLS = (wire.PROPOSE,)
COPY_CALLS = (wire.COMPARE, wire.READ)


def crash_cluster(world: BaseWorld, cluster: Cluster) -> None:
    world.trace.add(f"  {cluster} crashes")
    cluster.crash()


def isolate_cluster(world: BaseWorld, cluster: Cluster) -> None:
    world.trace.add(f"  {cluster} is cut off")
    world.network.cut |= {frozenset((cluster.name, other.name)) for other in world.clusters}


def pause_cluster(world: BaseWorld, cluster: Cluster) -> None:
    """Pause a cluster for some seconds, within `world.pausable`. Requests and calls to it wait until it resumes."""
    seconds = world.rng.choice([3, 20])
    world.trace.add(f"  {cluster} is paused for {seconds} s")
    world.counts["paused primary"] += 1
    world.suspend(cluster)
    asyncio.get_running_loop().call_later(seconds, world.resume, cluster)


async def start_cluster(world: BaseWorld, cluster: Cluster) -> None:
    """Start and unseal a cluster, as far as that is needed."""
    if not cluster.unsealed:
        world.trace.add(f"  {cluster} is started and unsealed")
        if cluster.node is None:
            await cluster.start()
        await cluster.unseal()
    await cluster.wait_until_leading()  # a restore causes an election


@asynccontextmanager
async def interference(
    world: World, cluster: Cluster, calls: Sequence[str] = (), probability: float = 0.35
) -> AsyncIterator[None]:
    """Inject, with some probability, a fault into a cluster or its primary while the body runs.

    calls: the fault strikes at one of the first messages of these calls; for COPY_CALLS, also at any message
        during a copy. Without any, it strikes at a random time.
    """
    if not world.chance(probability):
        yield
        return
    loop, rng = asyncio.get_running_loop(), world.rng
    victim = rng.choice([cluster, cluster.upstream or cluster])
    kind, messages = rng.choice(["crash", "cut", "blip", "blip"]), rng.randint(1, 3 if calls is COPY_CALLS else 2)

    def strike() -> None:
        world.counts["fault during a step"] += 1
        if kind == "crash":
            crash_cluster(world, victim)
            return
        before = set(world.network.cut)
        isolate_cluster(world, victim)
        if kind == "blip":
            world.trace.add("  ... for 0.3 s")
            loop.call_later(0.3, world.network.cut.difference_update, world.network.cut - before)

    def count(name: str) -> None:
        nonlocal messages
        if name in calls or (calls is COPY_CALLS and cluster.copying):
            messages -= 1
            if messages == 0:
                strike()

    timer = None
    if calls and not cluster.is_primary:
        world.network.on_message = count
    else:
        timer = loop.call_later(rng.uniform(0, 0.004), strike)
    try:
        yield
    finally:
        world.network.on_message = lambda _name: None
        if timer is not None:
            timer.cancel()


# Steps


async def crash(world: BaseWorld) -> None:
    cluster = world.pick(lambda cluster: cluster.node is not None)
    crash_cluster(world, cluster)
    if world.chance(0.5):
        await cluster.start()
        world.trace.add(f"  {cluster} is started, sealed")
        if world.chance(0.6):
            await start_cluster(world, cluster)


async def restart(world: BaseWorld) -> None:
    await start_cluster(world, world.pick(lambda cluster: not cluster.unsealed))


async def partition(world: BaseWorld) -> None:
    first, second = world.rng.sample(world.clusters, 2)
    if world.chance(0.7):
        isolate_cluster(world, first)
    else:
        world.trace.add(f"  the link between {first} and {second} is cut")
        world.network.cut.add(frozenset((first.name, second.name)))


async def reconnect(world: BaseWorld) -> None:
    if not world.network.cut:
        raise NotApplicable
    world.trace.add("  all links work again")
    world.network.cut.clear()


async def change_latency(world: BaseWorld) -> None:
    world.network.latency_s = world.rng.choice([0.005, 0.05, LATENCY_S_MAX])
    world.trace.add(f"  the latency is {world.network.latency_s} s")


async def wait(world: BaseWorld) -> None:
    await asyncio.sleep(world.rng.choice([0.5, 1, 2, 6]))
