"""The ways in which a command reaches its cluster: once, twice, late, interrupted, racing, or with an invalid token."""

import asyncio
from contextlib import suppress

from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.faults import crash_cluster, isolate_cluster, start_cluster
from support.virtual.replication_sim.mistakes.console import Command, Credential
from support.virtual.replication_sim.mistakes.world import MistakesWorld, known_epochs

from holdfast.proto.errors import HoldfastError


async def send_once(world: MistakesWorld, command: Command) -> None:
    """Send a command. A snapshot of the cluster's own replication set must leave its identity alone."""
    cluster, snapshot = command.cluster, command.upload
    related = snapshot is not None and not snapshot.epochs.isdisjoint(known_epochs(cluster))
    before = cluster.site
    if await world.attempt(command) is None:
        return
    after = cluster.site
    if related and (after.cluster_id, after.name) != (before.cluster_id, before.name):
        raise Violation(f"identity: {cluster} became {after.name} by restoring a snapshot of its replication set")


async def send_twice(world: MistakesWorld, command: Command) -> None:
    world.counts["repeated command"] += 1
    await send_once(world, command)
    await asyncio.sleep(world.rng.choice([0, 0.02, 0.5]))
    world.check_writes()
    await send_once(world, command)


async def send_interrupted(world: MistakesWorld, command: Command) -> None:
    """Crash or cut off a cluster, or press Ctrl-C, while a command runs. The operator may then repeat it."""
    await world.console.prepare(command)
    sending = asyncio.create_task(world.attempt(command))
    await _pause_briefly(world)
    world.counts["interrupted command"] += not sending.done()
    kind = world.rng.choice(["crash", "crash", "cut", "cancel"])
    victim = command.cluster if world.chance(0.6) else world.rng.choice(world.clusters)
    if kind == "crash":
        crash_cluster(world, victim)
    elif kind == "cut":
        isolate_cluster(world, victim)
    else:
        world.trace.add("  the operator presses Ctrl-C")
        sending.cancel()
    with suppress(asyncio.CancelledError):
        await sending
    if world.chance(0.5):
        await start_cluster(world, command.cluster)
        await send_once(world, command)


async def send_racing(world: MistakesWorld, first: Command, second: Command) -> None:
    """Send two commands at almost the same time, as two operators would."""
    await world.console.prepare(first)
    await world.console.prepare(second)
    sending = asyncio.create_task(world.attempt(first))
    await _pause_briefly(world)
    if not sending.done():
        world.counts["racing commands"] += 1
        for name in ("secondary/enable", "update-primary", "promote"):
            world.counts[f"racing: {name}"] += first.path.endswith(name) or second.path.endswith(name)
    await asyncio.gather(sending, world.attempt(second))


async def send_unauthorized(world: MistakesWorld, command: Command) -> None:
    """Send a command without a token, or with one of the wrong kind or cluster."""
    if "key" in command.data:  # the key share authorizes it
        return
    console = world.console
    tokens = ["", *(token for cluster, token in console.operation_tokens.items() if cluster is not command.cluster)]
    if command.credential is Credential.OPERATION_TOKEN:
        tokens += console.root_tokens
    world.trace.add(f"  {command}, without a valid token")
    try:
        await console.send_with(command, world.rng.choice(tokens))
    except HoldfastError as error:
        world.note_failure(error)
        world.counts["unauthorized command"] += 1
    else:
        raise Violation(f"authority: a command was accepted without a valid token: {command}")


async def _pause_briefly(world: MistakesWorld) -> None:
    """Wait for about as long as one or several commits take."""
    await asyncio.sleep(world.rng.uniform(0, world.rng.choice([0.001, 0.003, 0.01])))
