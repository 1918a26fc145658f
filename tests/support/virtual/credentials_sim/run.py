"""Runs one seed: takes random steps, lets everything settle, and disables all mounts."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack
from functools import partial
from unittest import mock

from support.virtual.credentials_sim import checks, faults, restores, steps, upgrades
from support.virtual.credentials_sim.environment import Link, real_drivers
from support.virtual.credentials_sim.releases import current, released
from support.virtual.credentials_sim.servers import ENCODINGS, running_servers
from support.virtual.credentials_sim.world import World
from support.virtual.replication_sim.environment import replacements
from support.virtual.replication_sim.runner import Result, simulate
from support.virtual.replication_sim.topology import activate_over
from support.virtual.replication_sim.world import NotApplicable

from holdfast.server.replication import activation

STEP_COUNT = 50

Step = Callable[[World], Awaitable[object]]


async def settle(world: World) -> None:
    await faults.start_servers(world)
    await checks.wait_for_none(world, checks.find_disagreements)
    await checks.wait_for_none(world, _find_unusable_mounts)


async def _find_unusable_mounts(world: World) -> AsyncIterator[str]:
    for mount in world.enabled_mounts:
        if mount.admin and mount.has_role and not await world.issue(mount, world.primary):
            yield f"progress: {mount.route('')} issues no credentials"


STEPS: dict[Step, int] = {
    steps.issue: 14,
    steps.renew: 3,
    steps.revoke_lease: 3,
    steps.revoke_prefix: 4,
    steps.revoke_during_outage: 1,
    steps.revoke_token: 1,
    steps.force_revocation: 1,
    steps.rotate_root: 3,
    steps.rotate_static_role: 3,
    steps.enable_mount: 2,
    steps.configure: 4,
    steps.delete_connection: 2,
    steps.delete_role: 1,
    steps.move_mount: 4,
    steps.disable_mount: 2,
    steps.delete_namespace: 1,
    faults.kill_server: 2,
    faults.start_servers: 2,
    faults.kill_leader: 1,
    faults.restart_cluster: 1,
    faults.wait: 2,
    faults.fail_over: 1,
    restores.save_snapshot: 2,
    restores.restore: 2,
    restores.rotate_key: 1,
    upgrades.upgrade: 3,
    upgrades.downgrade: 2,
    settle: 1,
}
"""The steps and their weights."""


def run_seed(seed: int) -> Result:
    return run_scenario(_take_random_steps, seed)


def run_scenario(scenario: Step, seed: int) -> Result:
    """Run a scenario that begins with a mount for each server, and then check the outcome."""

    async def run(world: World) -> None:
        world.trace.add(f"PostgreSQL's encoding: {encoding}")
        if world.uses_last_release:
            for owner, name, value in replacements(asyncio.get_running_loop(), released):
                stack.enter_context(mock.patch.object(owner, name, value))
            stack.enter_context(mock.patch.object(released(activation), "activate", activate_over(world)))
            stack.enter_context(real_drivers(link, released))
        await world.start()
        for server in world.servers:
            await steps.enable_mount(world, server)
        await world.refresh_mounts()
        await scenario(world)
        await _finish(world)

    link = Link()
    encoding = ENCODINGS[seed % len(ENCODINGS)]
    with running_servers(encoding) as servers, real_drivers(link, current), ExitStack() as stack:
        return simulate(seed, partial(World, servers, link), run, "simulate-credentials")


async def _take_random_steps(world: World) -> None:
    await restores.save_snapshot(world)
    for step in world.rng.choices(list(STEPS), list(STEPS.values()), k=STEP_COUNT):
        world.trace.add(step.__name__)
        try:
            await step(world)
        except NotApplicable:
            continue
        world.counts[f"step: {step.__name__}"] += 1
        checks.check_revoked(world)
        await world.refresh_mounts()
        world.raise_violations()


async def _finish(world: World) -> None:
    world.trace.add("final checks")
    await settle(world)
    await checks.wait_for_none(world, _disable_mounts)
    await checks.wait_for_none(world, checks.find_leftovers)
    await settle(world)


async def _disable_mounts(world: World) -> AsyncIterator[str]:
    for mount in world.enabled_mounts:
        await steps.disable_mount(world, mount)
        if mount.path:
            yield f"obligation: {mount.route('')} cannot be disabled"
