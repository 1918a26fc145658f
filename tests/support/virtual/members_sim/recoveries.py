"""The steps that recover one node from a lost quorum, while the others are stopped, paused or merely cut off."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from support.virtual.members_sim.machine import Machine
from support.virtual.members_sim.world import GRACE_S, REACH_S, MemberWorld
from support.virtual.replication_sim.environment import Violation

from holdfast.proto.errors import HoldfastError


async def recover_from_stopped_majority(world: MemberWorld) -> None:
    survivor, lost = await _choose_survivor(world, "stopped")
    for node in lost:
        await node.stop()
    await _recover(world, survivor)
    for node in lost:
        await node.start()
        await node.try_to_unseal()
    await asyncio.sleep(REACH_S)
    for node in lost:
        await node.try_to_unseal()
        await world.check_not_outdated(node, "second cluster")
    await world.exclude(lost)


async def recover_from_paused_majority(world: MemberWorld) -> None:
    """The nodes must seal when they wake, and stay sealed. A frozen machine also loses its connections.

    If the recovered node stays out of their reach for a while, they must seal when they meet it.
    """
    state = world.rng.choice(["paused", "frozen"])
    survivor, lost = await _choose_survivor(world, state)
    with world.paused(lost):
        if state == "frozen":
            world.streams.isolate(survivor.name)
        await _recover(world, survivor)
        delay_s = world.rng.uniform(1, 10)
        await asyncio.sleep(GRACE_S + delay_s)
        meets_late = state == "frozen" and delay_s > 5
        if not meets_late:
            world.streams.isolate()
    world.trace.add("  the others wake")
    if meets_late:
        await asyncio.sleep(delay_s)
        world.trace.add("  they reach the recovered node")
        world.streams.isolate()
        await asyncio.sleep(REACH_S)
    elif world.chance(0.5):
        await asyncio.gather(*(_keep_reading(world, node) for node in lost))
    for wait_s in (REACH_S, GRACE_S + 1):
        await asyncio.sleep(wait_s)
        for node in lost:
            await world.check_not_outdated(node, "second cluster")
            if node.unsealed:
                raise Violation(f"second cluster: {node} is unsealed")
    await _check_advice([survivor, *lost])
    await world.exclude(lost)


async def _keep_reading(world: MemberWorld, node: Machine) -> None:
    """Be a client whose requests arrive as the node wakes, before it has reached the recovered one."""
    for _ in range(10):
        with suppress(HoldfastError):
            await world.read(node, world.acknowledged[0])
        await asyncio.sleep(0.05)


async def recover_by_mistake(world: MemberWorld) -> None:
    """A majority that has served since the recovery must keep serving, even if it was paused before that."""
    survivor = world.pick(lambda node: node in world.voters and world.has_majority_without(node))
    majority = [node for node in world.members if node is not survivor]
    is_paused = world.chance(0.5)
    world.trace.add(f"  {survivor} is recovered behind a partition{', during a pause' if is_paused else ''}")
    survivor.is_healthy = False
    world.streams.isolate(survivor.name)
    with world.paused(majority if is_paused else []):
        await survivor.recover()
        await survivor.start()
        await asyncio.sleep(GRACE_S + 1 if is_paused else 1)
    await survivor.try_to_unseal()
    await world.check_serving(majority)
    world.trace.add("  the partition heals")
    world.streams.isolate()
    await asyncio.sleep(REACH_S)
    await world.check_serving(majority)
    await _check_advice(world.members)
    if world.chance(0.5):
        world.trace.add("  the majority is paused")
        with world.paused(majority):
            await asyncio.sleep(GRACE_S + 1)
        await asyncio.sleep(REACH_S)
        await world.check_serving(majority)
    await world.change_members("remove-peer", {"server_id": survivor.name}, without=survivor)
    await world.exclude([survivor])


async def _choose_survivor(world: MemberWorld, state: str) -> tuple[Machine, list[Machine]]:
    survivor = world.pick(lambda node: node in world.voters and len(world.voters) > 1)
    await asyncio.sleep(0.5)  # the survivor receives every write, so that the recovery loses none
    world.trace.add(f"  {survivor} is recovered while the others are {state}")
    world.counts[f"recovery from a {state} majority"] += 1
    lost = [node for node in world.members if node is not survivor]
    for node in lost:
        node.is_healthy = False
    return survivor, lost


async def _recover(world: MemberWorld, survivor: Machine) -> None:
    await survivor.recover()
    await survivor.start()
    await world.admit(survivor)


async def _check_advice(nodes: Sequence[Machine]) -> None:
    """Require that both sides name the recovery, and that neither advises starting the other."""
    for node in nodes:
        if node.node is not None:
            status = str(await node.read_status())
            if "quorum-recovery.md" not in status or "start that member" in status:
                raise Violation(f"advice: {node} does not explain the recovery: {status}")
