"""The runbooks of a restore and a failover, in a random order."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any
from unittest import mock

from support.virtual.ledger_sim import steps
from support.virtual.ledger_sim.interruptions import run_command
from support.virtual.ledger_sim.ledger import World
from support.virtual.ledger_sim.pairs import Pairs
from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.runner import Result, simulate
from support.virtual.restored_sites import REPAIR, read, repair, restore, save
from support.virtual.simulated_sites import DR, Site

from holdfast.core.merge import planning

UNSENT = f"{DR}/unsent"


def run_seed(seed: int) -> Result:
    with mock.patch.object(
        planning, "_PAGE_BYTES", 1 if seed % 2 else planning._PAGE_BYTES
    ):  # merges in several batches
        return simulate(seed, World, _run, "simulate-ledger")


async def _run(world: World) -> None:
    site = Site(world.clusters[0], await world.clusters[0].initialize(), {})
    await steps.install(world, site)
    runbooks = [_restore, _restore, _fail_over]
    for runbook in world.rng.sample(runbooks, world.rng.randint(1, 2)):
        await steps.work(world, site)
        site = await runbook(world, site)
        await steps.read_password(world, site)
        if not await world.entries[-1].works(site):
            raise Violation("lost: the served password does not work")
        await world.check(site)


async def _restore(world: World, site: Site) -> Site:
    world.trace.add("a snapshot is saved")
    snapshot = await save(site)
    saved = {entry: await entry.works(site) for entry in world.entries if entry.kind != "password"}
    await steps.work(world, site)
    await world.rng.choice((steps.read_password, steps.rotate_password, steps.reset_leaked_password))(world, site)
    for _ in range(world.rng.choice((1, 1, 2))):
        world.trace.add("the snapshot is restored")
        await run_command(world, partial(restore, site, snapshot, skip_safety_copy=True), site)
        world.counts["restores"] += 1
    warnings = await run_command(world, partial(repair, site), site)
    if any("retry in a minute" in warning for warning in warnings):  # an interrupted rotation may still be running
        await asyncio.sleep(60)
        warnings = await repair(site)
    if warnings:
        raise Violation(f"repair: {warnings}")
    for entry, worked in saved.items():
        if await entry.works(site) != worked:
            raise Violation(f"exactness: {entry} differs from the snapshot")
    await world.check(site, told={difference["path"] for difference in await _differences(world, site)})
    if world.chance(0.6):
        await steps.work(world, site, 3)
    flags = world.rng.sample(["adopt_keys", "retire_revived"], 2)
    for names in [flags] if world.chance(0.5) else [flags[:1], flags[1:]]:
        ids = [difference["id"] for difference in await _differences(world, site)]
        world.trace.add(f"repair: {names}")
        await run_command(world, partial(site.write, f"{REPAIR}/apply", ids=ids, **dict.fromkeys(names, True)), site)
    for difference in await _differences(world, site):
        if difference["action"] != "recover":
            raise Violation(f"repair: {difference} remains")
        await _recover(world, site, difference["path"], partial(site.write, f"{REPAIR}/apply", ids=[difference["id"]]))
    if remaining := await _differences(world, site):
        raise Violation(f"repair: {remaining} remain")
    return site


async def _differences(world: World, site: Site) -> list[dict[str, Any]]:
    differences = (await read(site, REPAIR))["differences"]
    for difference in differences:
        world.trace.add(f"  {difference['action']} {difference['path']}: {difference['detail']}")
    return sorted(differences, key=lambda difference: difference["path"])


async def _fail_over(world: World, london: Site) -> Site:
    paris = Site(world.clusters[1], await world.clusters[1].initialize(), {})
    pairs = Pairs(world)
    await pairs.create(london)
    await paris.follow(london)
    await asyncio.sleep(1)
    london.disconnect(paris)
    world.trace.add("the link is cut")
    await steps.work(world, london)
    await pairs.change(london)
    await paris.recover(f"{DR}/secondary/promote", force=True)
    await asyncio.sleep(2)
    await steps.work(world, paris)
    if world.chance(0.5):
        await steps.rotate_password(world, paris)
    await pairs.change(paris)
    world.network.cut.clear()
    await london.until(lambda status: status["mode"] == "secondary" and status["whole"])
    world.counts["failovers"] += 1
    await world.check(paris, told={change["path"] for change in await _unsent(world, london)})
    serving = [entry for entry in await world.working(paris) if world.should_work(entry)]
    await run_command(world, partial(london.write, UNSENT), paris, london)
    await pairs.check_and_force(london, paris)
    for mount in ("transit", "transform", "pki"):
        await run_command(world, partial(london.write, UNSENT, path=mount, force=True), paris, london)
    for entry in serving:
        if not await entry.works(paris):
            raise Violation(f"overwritten: {entry} worked until the unsent changes were applied")
    for change in await _unsent(world, london):
        if "-recover-as" in change["reason"]:
            await _recover(world, paris, change["path"], partial(london.write, UNSENT, path=change["path"]))
    await london.write(UNSENT, path="transit", force=True)
    london.cluster.crash()
    return paris


async def _unsent(world: World, london: Site) -> list[dict[str, Any]]:
    changes = (await read(london, UNSENT))["changes"]
    for change in changes:
        world.trace.add(f"  {change['status']} {change['path']}: {change['reason']}")
    return changes


async def _recover(world: World, site: Site, path: str, apply: Callable[..., Awaitable[object]]) -> None:
    """Recover a colliding key, enable it, and send the clients there whose outputs fail at the old name."""
    name = world.unique("recovered")
    new_path = f"{path.rpartition('/')[0]}/{name}"
    await run_command(world, partial(apply, recover_as=name), site)
    world.counts["recovered keys"] += 1
    entries = [entry for entry in world.entries if entry.path == path]
    for entry in entries:
        if await entry.works(site, name):
            raise Violation(f"revived: {entry} works with a recovered key that nobody enabled")
    if path.startswith("transit/"):
        key = await read(site, new_path)
        oldest = max(key["min_available_version"], 1)
        await site.write(f"{new_path}/config", min_decryption_version=oldest)
        for number in range(oldest, key["latest_version"] + 1):
            await site.write(f"transit/versions/{name}/{number}", enabled=True)
    else:
        await site.write(new_path, allowed_roles=name)
        await site.write(f"transform/role/{name}", transformations=name)
    for entry in entries:
        if world.should_work(entry) and not await entry.works(site) and await entry.works(site, name):
            entry.path = new_path
            entry.key = name
