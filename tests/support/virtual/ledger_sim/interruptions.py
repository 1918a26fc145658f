"""Interrupts the commands of a runbook, which the operator then repeats."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from support.virtual.ledger_sim.ledger import World
from support.virtual.replication_sim.faults import crash_cluster, start_cluster
from support.virtual.simulated_sites import Site

from holdfast.proto.errors import HoldfastError


async def run_command(world: World, command: Callable[[], Coroutine[Any, Any, Any]], *sites: Site) -> Any:
    """Run a command to its end, possibly after an attempt during which its client left or one of the sites crashed."""
    if world.chance(0.3):
        attempt = asyncio.create_task(command())
        await _wait_for_random_write(world, sites[0], attempt)
        if not attempt.done():
            world.trace.add("  the command is interrupted")
            world.counts["interrupted commands"] += 1
        attempt.cancel()
        victim = world.rng.choice(sites).cluster
        if world.chance(0.6):
            crash_cluster(world, victim)
            world.counts["crashes"] += 1
            await victim.wait_until_stopped()
        await asyncio.wait([attempt])
        with suppress(asyncio.CancelledError, HoldfastError):
            attempt.result()
        await start_cluster(world, victim)
        await asyncio.sleep(10)
    return await command()


async def _wait_for_random_write(world: World, site: Site, attempt: asyncio.Task[Any]) -> None:
    """Most work takes no virtual time, so this polls at each turn of the event loop."""
    state = site.cluster.running_node().consensus.raft.state
    index = state.applied.index + world.rng.choice((1, 1, 2, 3, 5))
    for turn in range(1, 2000):
        if attempt.done() or state.applied.index >= index:
            return
        await asyncio.sleep(0 if turn % 10 else 0.002)
