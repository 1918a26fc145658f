"""Upgrades from the last release and downgrades to it, a node at a time."""

import asyncio
from typing import Any

from support.virtual.credentials_sim import releases
from support.virtual.credentials_sim.releases import current, released
from support.virtual.credentials_sim.sites import Site
from support.virtual.credentials_sim.world import World
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.world import NotApplicable


async def switch_node(world: World, site: Site, node: Cluster, version: Any) -> None:
    if releases.runs(node, version):
        return
    change = "upgraded" if version is current else "downgraded"
    world.trace.add(f"  {node} is {change}")
    world.counts[f"nodes {change}"] += 1
    node.crash()
    await node.wait_until_stopped()
    releases.install(node, version)
    await site.restart_crashed()
    await asyncio.sleep(2)


async def switch_all(world: World, version: Any, probability: float = 1) -> None:
    """Switch each node with a probability, so that clusters may stay mixed."""
    if not world.uses_last_release:
        raise NotApplicable
    for site in (world.standby, world.secondary, world.primary):
        for node in site.nodes:
            if world.chance(probability):
                await switch_node(world, site, node, version)


async def upgrade(world: World) -> None:
    await switch_all(world, current, world.choose([0.5, 1]))


async def downgrade(world: World) -> None:
    await switch_all(world, released, world.choose([0.5, 1]))
