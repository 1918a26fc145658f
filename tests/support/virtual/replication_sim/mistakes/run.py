"""Runs one seed: sets up three clusters, lets the operator and the world do anything, and recovers."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from support.virtual.replication_sim import faults
from support.virtual.replication_sim.checks import find_lag
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.mistakes import commands, deliveries, draws, handover, procedure
from support.virtual.replication_sim.mistakes.console import Command
from support.virtual.replication_sim.mistakes.draws import DRAWS, OPPOSITES, Draw
from support.virtual.replication_sim.mistakes.world import MistakesWorld
from support.virtual.replication_sim.operators import FENCE_S
from support.virtual.replication_sim.runner import Result, simulate
from support.virtual.replication_sim.world import NotApplicable

from holdfast.cluster.replication.records import Mode
from holdfast.proto.errors import HoldfastError

STEP_COUNT = 16
HANDOVER_EVERY = 20
"""One seed of this many runs the root key handover, which needs a cluster of three nodes."""
_WRITES_PER_SECRET = 3


def run_seed(seed: int) -> Result:
    if seed % HANDOVER_EVERY == HANDOVER_EVERY - 1:
        return simulate(seed, handover.HandoverWorld, handover.run, "simulate-mistakes")
    return simulate(seed, MistakesWorld, _run, "simulate-mistakes")


async def _run(world: MistakesWorld) -> None:
    await _set_up(world)
    with world.pausable():
        await _take_steps(world)
    world.trace.add("final recovery")
    await procedure.recover(world)


async def _set_up(world: MistakesWorld) -> None:
    """Create the primary london, its DR secondary paris, and berlin, which is any kind of secondary or none."""
    london = world.london
    for cluster in world.clusters:
        world.console.root_tokens.append(await cluster.initialize())
    await world.execute(commands.on_primary(london, Mode.DR, "enable"))
    await _write(world, london)
    for cluster, mode in ((world.paris, Mode.DR), (world.berlin, world.rng.choice([*Mode, Mode.DR, None]))):
        if mode is not None:
            token = await world.invite(london, mode, cluster.name)
            await world.execute(commands.enable_secondary(cluster, mode, token, confirm=False))
    await world.save_snapshot(london)
    world.check_writes()
    await _write(world, london)
    if not await world.wait_until(lambda: not any(find_lag(one) for one in world.clusters if one.following), 10):
        raise Violation("recovery: the secondaries do not catch up")
    if world.chance(0.2):
        await world.execute(commands.on_primary(london, Mode.DR, "config", stop_writes_after=FENCE_S))
        await asyncio.sleep(1.5)  # the secondaries learn of it


async def _take_steps(world: MistakesWorld) -> None:
    """Take random steps. Each seed enables about half of the kinds (swarm testing), so that rare ones meet."""
    enabled = [draw for draw in DRAWS if world.chance(0.8 if draw.build is draws.promote else 0.5)] or DRAWS
    events = {event: weight for event, weight in _EVENTS.items() if world.chance(0.6) or event is faults.restart}
    postponed: list[Command] = []
    taken = 0
    for _ in range(5 * STEP_COUNT):
        try:
            if world.chance(0.6):
                await _send_command(world, enabled, postponed)
            else:
                await world.rng.choices(list(events), list(events.values()))[0](world)
        except NotApplicable:
            continue
        except HoldfastError as error:
            world.note_failure(error)
        await asyncio.sleep(world.rng.choice([0, 0.02, 0.3, 1.1]))
        await _write_everywhere(world)
        world.check_writes()
        taken += 1
        if taken == STEP_COUNT:
            break


async def _draw_command(world: MistakesWorld, enabled: Sequence[Draw], stickiness: float) -> Command:
    """Draw a command. It usually suits its cluster, which is often the last one; or it takes the last command back."""
    if world.last_drawn in OPPOSITES and world.focus.unsealed and world.chance(0.3):
        return await _build(world, OPPOSITES[world.last_drawn])
    running = [cluster for cluster in world.clusters if cluster.node is not None]
    if world.focus in running and world.chance(stickiness):
        running = [world.focus]
    careless = world.chance(0.15)
    pairs = [
        (draw, cluster)
        for draw in enabled
        for cluster in running
        if careless or (cluster.unsealed and draw.suits(cluster))
    ]
    if not pairs:
        raise NotApplicable
    draw, world.focus = world.rng.choices(pairs, [draw.weight for draw, _ in pairs])[0]
    world.counts["command at the wrong cluster"] += not draw.suits(world.focus)
    return await _build(world, draw.build)


async def _build(world: MistakesWorld, build: Callable[[MistakesWorld, Cluster], Awaitable[Command]]) -> Command:
    command = await build(world, world.focus)
    world.last_drawn = build
    world.counts[f"drawn: {build.__name__}"] += 1
    return command


async def _send_command(world: MistakesWorld, enabled: Sequence[Draw], postponed: list[Command]) -> None:
    if postponed and world.chance(0.3):
        command = postponed.pop()
        world.counts["late command"] += 1
    else:
        command = await _draw_command(world, enabled, 0.4)
    way = world.rng.choices(("once", "twice", "interrupted", "racing", "late", "unauthorized"), (9, 2, 3, 3, 1, 1))[0]
    if way == "late":
        postponed.append(command)
    elif way == "racing":
        await deliveries.send_racing(world, command, await _draw_command(world, enabled, 0.7))
    else:
        await getattr(deliveries, f"send_{way}")(world, command)
    if command.upload is not None and command.cluster.node is not None and world.chance(0.8):
        await faults.start_cluster(world, command.cluster)


async def _write(world: MistakesWorld, cluster: Cluster) -> None:
    """Write a secret. Consecutive writes share one, so that forks often change the same secret."""
    await world.write(cluster, f"secret/{world.counts['acknowledged write'] // _WRITES_PER_SECRET}")


async def _write_everywhere(world: MistakesWorld) -> None:
    """Let clients write at any cluster that serves, whether or not it should."""
    for cluster in world.clusters:
        if cluster.serves and world.console.root_tokens and world.chance(0.3 if cluster.is_primary else 0.1):
            try:
                await _write(world, cluster)
            except HoldfastError as error:
                world.note_failure(error)


# Events other than single commands


async def rebuild(world: MistakesWorld) -> None:
    """Replace a cluster's machines with empty ones at the same address, and often restore a snapshot there."""
    cluster = world.pick(lambda one: one.is_primary) if world.chance(0.6) else world.rng.choice(world.clusters)
    world.destroy_disks(cluster)
    world.console.root_tokens.append(await cluster.initialize())
    world.focus = cluster
    world.counts["rebuild"] += 1
    if world.chance(0.6):
        await world.execute(commands.restore(cluster, world.rng.choice(world.snapshots), force=True))
        await faults.start_cluster(world, cluster)


async def lose_primary(world: MistakesWorld) -> None:
    cluster = world.pick(lambda one: one.node is not None and one.is_primary)
    world.rng.choice([faults.crash_cluster, faults.isolate_cluster, faults.pause_cluster])(world, cluster)


async def save_snapshot(world: MistakesWorld) -> None:
    await world.save_snapshot(world.pick(lambda cluster: cluster.unsealed))


async def lose_tokens(world: MistakesWorld) -> None:
    world.trace.add("  the operator loses all tokens")
    world.console.forget_tokens()


async def wait(world: MistakesWorld) -> None:
    await asyncio.sleep(world.rng.choice([0.5, 2.5]))


_EVENTS: dict[Callable[[MistakesWorld], Awaitable[None]], int] = {
    rebuild: 3,
    lose_primary: 3,
    save_snapshot: 2,
    lose_tokens: 1,
    wait: 3,
    faults.crash: 1,
    faults.restart: 3,
    faults.partition: 2,
    faults.reconnect: 2,
    faults.change_latency: 1,
}
