"""The steps that grow and shrink the cluster, and that restart or pause its members."""

import asyncio
from functools import partial

from support.virtual.members_sim.machine import Machine
from support.virtual.members_sim.world import GRACE_S, REACH_S, RECOVERY_S, MemberWorld
from support.virtual.replication_sim.environment import Violation


async def add_member(world: MemberWorld) -> None:
    node = world.pick(lambda node: node not in world.members)
    is_voter = world.chance(0.7)
    world.trace.add(f"  {node} joins as a {'voter' if is_voter else 'non-voter'}")
    await node.wipe()
    await node.start()
    address = f"{node}:8200"
    member = {"node_id": node.name, "cluster_address": address, "api_address": address, "non_voter": not is_voter}
    await world.change_members("join", member)
    await world.admit(node)
    if is_voter:
        world.take_images()
        await _wait_for_vote(world, node)


async def promote_member(world: MemberWorld) -> None:
    node = world.pick(lambda node: node in world.members and node not in world.voters)
    world.trace.add(f"  {node} is promoted")
    await world.change_members("promote", {"server_id": node.name})
    await _wait_for_vote(world, node)


async def _wait_for_vote(world: MemberWorld, node: Machine) -> None:
    if not await world.wait_until(lambda: node.name in node.read_log().configurations.voters, RECOVERY_S):
        raise Violation(f"recovery: {node} does not become a voter")
    world.voters.append(node)


async def demote_member(world: MemberWorld) -> None:
    node = world.pick(lambda node: node in world.voters and len(world.voters) > 1)
    world.trace.add(f"  {node} is demoted")
    await world.change_members("demote", {"server_id": node.name})
    world.voters.remove(node)


async def remove_member(world: MemberWorld) -> None:
    """Remove a member that is running, stopped or paused. It must serve nothing outdated when it returns."""
    node = world.pick(lambda node: node in world.members and world.voters != [node])
    state = world.rng.choice(["running", "stopped", "paused"]) if world.has_majority_without(node) else "running"
    others = [member for member in world.members if member is not node]
    world.trace.add(f"  {node} is removed while it is {state}")
    world.counts[f"removal of a {state} member"] += 1
    node.is_healthy = False
    if state == "stopped":
        await node.stop()
    with world.paused([node] if state == "paused" else []):
        await world.change_members("remove-peer", {"server_id": node.name}, without=node)
        await world.check_serving(others)
        await asyncio.sleep(world.rng.choice([0, GRACE_S + 1]) if state == "paused" else 0)
    if state == "stopped":
        await node.start()
        await node.try_to_unseal()
    await world.check_not_outdated(node, "removal")
    if state == "stopped":
        await asyncio.sleep(REACH_S)
    elif not await world.wait_until(lambda: not node.unsealed, 2 * GRACE_S + 1):
        raise Violation(f"removal: {node} keeps its keys")
    await world.check_not_outdated(node, "removal")
    await world.exclude([node])


async def restart_member(world: MemberWorld) -> None:
    await restart(world, world.rng.choice(world.members))


async def restart(world: MemberWorld, node: Machine) -> None:
    world.trace.add(f"  {node} restarts")
    await node.stop()
    await node.start()
    await world.require(f"majority: {node} does not serve", partial(world.unseal_and_serve, node))


async def pause_members(world: MemberWorld) -> None:
    """Pause all members for longer than the grace period. The check after every step requires that none seals."""
    world.trace.add("  all members are paused")
    with world.paused(world.members):
        await asyncio.sleep(GRACE_S + world.rng.uniform(1, 60))
    await asyncio.sleep(REACH_S)
