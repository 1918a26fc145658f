"""Outages of the servers, crashes of the nodes, requests that race, and the failover."""

import asyncio
from collections.abc import Awaitable

from support.virtual.credentials_sim import checks
from support.virtual.credentials_sim.environment import BACKOFF_S_MAX, LATENCY_S
from support.virtual.credentials_sim.model import Mount, Status
from support.virtual.credentials_sim.sites import Site
from support.virtual.credentials_sim.world import World
from support.virtual.replication_sim.topology import command_secondary
from support.virtual.replication_sim.world import NotApplicable


async def disturbed[T](world: World, site: Site, mount: Mount, request: Awaitable[T]) -> T:
    """Run a request. Sometimes its leader is killed meanwhile, or a client asks the mount for credentials."""
    kind = world.rng.choices(["none", "leader kill", "race", "partition", "lost response"], [10, 4, 4, 1, 2])[0]
    if kind == "none":
        return await request
    world.counts[f"{kind} during a request"] += 1
    world.trace.add(f"  with a {kind}")
    if kind == "partition":
        _disconnect(world, world.secondary)
    world.link.loses_response = kind == "lost response"
    rival = _kill_leader(world, site) if kind == "leader kill" else _race(world, mount)
    result, _ = await asyncio.gather(_soon(world, request, 2), _soon(world, rival, 5))
    world.link.loses_response = False
    world.network.cut.clear()
    return result


async def _soon[T](world: World, work: Awaitable[T], latencies: int) -> T:
    await asyncio.sleep(world.rng.uniform(0, latencies * LATENCY_S))
    return await work


async def _race(world: World, mount: Mount) -> None:
    site = world.secondary if world.network.cut else world.choose_site()
    if mount.path and (credential := await world.issue(mount, site)):
        credential.advance(Status.UNCERTAIN)


async def _kill_leader(world: World, site: Site) -> None:
    leader = await site.leader()
    world.trace.add(f"  {leader} is killed")
    leader.crash()
    await asyncio.sleep(3)
    await site.restart_crashed()


def _disconnect(world: World, site: Site) -> None:
    world.network.cut |= {frozenset((site.nodes[0].name, node.name)) for node in world.primary.nodes}


async def kill_leader(world: World) -> None:
    await _kill_leader(world, world.choose_site())


async def restart_cluster(world: World) -> None:
    site = world.choose_site()
    world.trace.add(f"  the {site.name} loses power")
    for node in site.nodes:
        node.crash()
    await asyncio.sleep(world.rng.choice([1, 60]))
    await site.restart_crashed()


async def kill_server(world: World) -> None:
    server = world.choose(mount.server for mount in world.enabled_mounts if mount.server.is_up)
    world.trace.add(f"  {server.name} is killed")
    server.kill()


async def start_servers(world: World) -> None:
    for server in world.servers:
        if not server.is_up:
            world.trace.add(f"  {server.name} starts")
            server.start()
    checks.check_revoked(world)


async def wait(world: World) -> None:
    """During an outage, wait long enough for a short lease to expire and become irrevocable."""
    is_healthy = all(server.is_up for server in world.servers)
    await asyncio.sleep(world.rng.choice([5, 30]) if is_healthy else 6 * BACKOFF_S_MAX)
    irrevocable = await world.primary.retry("read", "sys/leases/count", {"type": "irrevocable"})
    world.counts["irrevocable leases"] += irrevocable.data["lease_count"]


async def fail_over(world: World) -> None:
    """Lose the primary together with its last lease, and promote the DR secondary."""
    if world.primary.nodes is world.standby.nodes:
        raise NotApplicable
    mount = world.choose(world.enabled_mounts)
    await asyncio.sleep(5)  # the earlier writes are replicated
    _disconnect(world, world.standby)
    if lost := await world.issue(mount, world.primary):
        lost.advance(Status.EXEMPT)
    for node in world.primary.nodes:
        node.crash()
    world.network.cut.clear()
    await command_secondary(world, world.standby.nodes[0], "promote", {"force": True, "drill": False})
    world.primary.nodes = world.standby.nodes
