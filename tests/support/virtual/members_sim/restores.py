"""The step that restores a node from an earlier image of its disk."""

import asyncio
from contextlib import suppress
from functools import partial

from support.virtual.members_sim.machine import Machine
from support.virtual.members_sim.resizing import restart
from support.virtual.members_sim.world import REACH_S, MemberWorld
from support.virtual.replication_sim.environment import Violation

from holdfast.cluster.raft.entries import Kind, Position
from holdfast.cluster.raft.journal import Journal
from holdfast.proto.errors import HoldfastError


async def restore_image(world: MemberWorld) -> None:
    """Restore any member that the majority can spare, or a former member, up to three times in a row."""
    node = world.pick(lambda node: node.images and world.has_majority_without(node))
    others = [member for member in world.members if member is not node]
    node.is_healthy = False
    for _ in range(world.rng.choice([1, 1, 2, 3])):
        await _start_from_image(world, node, others)
        if node in world.members:
            await _check_member(world, node, others)
        elif world.chance(0.5):
            await restart(world, world.rng.choice(others))  # without a leader, a member accepts any node's session
        await world.check_serving(others)
    if node in world.members:
        await bring_back(world, node)
    else:
        world.counts["former member restored"] += 1
        await node.stop()


async def _start_from_image(world: MemberWorld, node: Machine, others: list[Machine]) -> None:
    """Return once the members have had time to reach the restored node."""
    image = world.rng.choice(node.images[: world.rng.choice([3, len(node.images)])])
    start = world.rng.choice(["sealed", "unsealed", "isolated"])
    world.trace.add(f"  {node} starts {start} from its {image.description}")
    await node.restore(image)
    await world.check_serving(others)
    if start == "isolated":
        world.streams.isolate(node.name)
    await node.start()
    if start != "sealed":
        await node.try_to_unseal()
    if start == "isolated":
        await _work_alone(world, node)
        world.trace.add(f"  {node} is reachable")
        world.streams.isolate()
    await asyncio.sleep(REACH_S)
    world.raise_violations()
    await node.try_to_unseal()


async def _work_alone(world: MemberWorld, node: Machine) -> None:
    """Use a node that no member has reached. It may serve, and may take its membership's index past the cluster's."""
    await asyncio.sleep(1)
    await node.try_to_unseal()
    if world.chance(0.6):
        with suppress(HoldfastError):
            await world.write(node)
            world.trace.add(f"  {node} acknowledges a write")
            for count in range(world.rng.choice([0, 0, 60])):
                path, data = "sys/storage/raft/autopilot/configuration", {"max_trailing_logs": 2000 + count}
                await node.request("update", path, data, token=world.token)
            node.own_write = node.read_log().last
    node.take_image()


async def _check_member(world: MemberWorld, node: Machine, others: list[Machine]) -> None:
    await asyncio.sleep(0.5)
    await world.check_not_outdated(node, "outdated")
    await world.check_serving(others)
    if world.chance(0.4):
        world.trace.add(f"  {node} restarts in isolation")
        await node.stop()
        await world.check_serving(others)
        world.streams.isolate(node.name)
        await node.start()
        await asyncio.sleep(1)
        await node.try_to_unseal()
        await asyncio.sleep(0.5)
        await world.check_not_outdated(node, "restart")
        world.streams.isolate()


async def bring_back(world: MemberWorld, node: Machine) -> None:
    """Require that the node catches up by itself, or that it keeps its own writes until the operator wipes it.

    Once the members have trimmed their logs, nobody can tell whether a former single voter has writes of its own.
    """
    await asyncio.sleep(REACH_S)
    await world.check_not_outdated(node, "outdated", stale=True)
    is_trimmed = any(member.read_log().base.index > 1 for member in world.members if member is not node)
    if node.own_write is not None:
        if not _holds(node.read_log(), node.own_write):
            raise Violation(f"retention: {node} has erased a write that it acknowledged")
        world.counts["restored member kept its writes"] += 1
        await _follow_advice(world, node)
    elif node.node is None and _is_from_before_recovery(world, node):
        world.counts["restored member was left behind by a recovery"] += 1
        await _wipe(world, node)
    elif _has_own_batch(world, node):
        world.counts["restored member kept the write of a background job"] += 1
        await _follow_advice(world, node)
    elif is_trimmed and "no longer reach" in (await node.read_status())["next_step"]:
        world.counts["restored member could not be verified"] += 1
        await _follow_advice(world, node)
    else:
        await world.require(f"catch-up: {node} does not serve", partial(world.unseal_and_serve, node))
        world.counts["restored member caught up"] += 1
    await world.admit(node)


def _has_own_batch(world: MemberWorld, node: Machine) -> bool:
    """Return whether the node's log has a write that no healthy member has ever stored."""
    own = node.read_log()
    entries = map(own.entry, range(own.base.index + 1, own.last_index + 1))
    batches = {entry.digest for entry in entries if entry.kind is Kind.BATCHES}
    return bool(batches.difference(*(machine.cluster_digests for machine in world.clusters)))


def _holds(log: Journal, position: Position) -> bool:
    found = log.at(position.index)
    return found is not None and found.digest == position.digest


def _is_from_before_recovery(world: MemberWorld, node: Machine) -> bool:
    lineages = {member.read_log().configurations.current.lineage for member in (node, *world.members)}
    return len(lineages) > 1


async def _follow_advice(world: MemberWorld, node: Machine) -> None:
    status = await node.read_status()
    if status["ready"] or "damaged-node.md" not in status["next_step"]:
        raise Violation(f"advice: {node} does not say that it is outdated: {status['next_step']}")
    await _wipe(world, node)


async def _wipe(world: MemberWorld, node: Machine) -> None:
    world.trace.add(f"  {node} is wiped")
    await node.wipe()
    await node.start()
