"""The runbooks of a restore and a failover, in a random order."""

import asyncio
import random
import re
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple
from unittest import mock

from support.pytest_plugins.cheap_secrets import hash_quickly
from support.virtual.ledger_sim import access, steps
from support.virtual.ledger_sim.interruptions import run_command
from support.virtual.ledger_sim.ledger import Entry, World
from support.virtual.ledger_sim.objects import find
from support.virtual.ledger_sim.outside import OutsideJudge
from support.virtual.ledger_sim.pairs import Pairs
from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.runner import Result, simulate
from support.virtual.restored_sites import REPAIR, read, read_pages, repair, restore, save
from support.virtual.simulated_sites import DR, Site

from holdfast.core.recovery.merge import planning
from holdfast.proto.errors import NotFound

UNSENT = f"{DR}/unsent"
_ADOPTED_DISABLED = re.compile(r"(?P<path>\S+): version (?P<first>\d+)(?:-(?P<last>\d+))? was .* it is disabled")


def run_seed(seed: int) -> Result:
    hash_quickly()
    with mock.patch.object(
        planning, "_PAGE_BYTES", 1 if seed % 2 else planning._PAGE_BYTES
    ):  # merges in several batches
        return simulate(seed, World, _run, "simulate-ledger")


async def _run(world: World) -> None:
    site = Site(world.clusters[0], await world.clusters[0].initialize(), {})
    await steps.install(world, site)
    runbooks = world.rng.sample([_restore, _restore, _fail_over], world.rng.randint(1, 2))
    for runbook in [_restore, _fail_over] if runbooks == [_restore] else runbooks:
        await steps.work(world, site)
        site = await runbook(world, site)
        await steps.read_password(world, site)
        if not await world.entries[-1].works(site):
            raise Violation("lost: the served password does not work")
        await world.check(site)


class _Snapshot(NamedTuple):
    name: str
    file: bytes
    verdicts: dict[Entry, bool]
    rotating_versions: dict[str, int]


async def _save(world: World, site: Site, name: str) -> _Snapshot:
    world.trace.add(f"{name} is saved")
    await asyncio.sleep(1)  # its time is in whole seconds, and the order within that second is unknown
    rotating_versions = await _read_rotating_versions(site)
    file = await save(site)
    await asyncio.sleep(1)
    verdicts = {entry: await entry.works(site) for entry in world.entries if entry.kind != "password"}
    return _Snapshot(name, file, verdicts, rotating_versions)


async def _read_rotating_versions(site: Site) -> dict[str, int]:
    """Return the creation time of each version of the key that rotates by itself."""
    try:
        return (await read(site, f"transit/keys/{steps.ROTATING_KEY}"))["keys"]
    except NotFound:
        return {}


async def _run_restore(world: World, site: Site, snapshot: _Snapshot) -> bool:
    """Restore a snapshot. Return whether the key rotated by itself between an interrupted attempt and the next."""
    started = await _read_rotating_versions(site)
    found = []

    async def attempt() -> None:
        found.append(await _read_rotating_versions(site))
        await restore(site, snapshot.file, skip_safety_copy=True)

    await run_command(world, attempt, site)
    has_rotated = found[-1] not in (started, snapshot.rotating_versions)
    if has_rotated:
        world.trace.add("  the key was overdue, and rotated before the command was repeated")
    return has_rotated


async def _restore_some(world: World, site: Site) -> _Snapshot:
    """Restore one or more snapshots, and return the last."""
    snapshots = []
    for name in ("the first snapshot", "the second snapshot"):
        snapshots.append(await _save(world, site, name))
        await steps.work(world, site)
        if world.chance(0.3):
            await steps.let_time_pass(world, site)
            await steps.work(world, site, 2)
    further = world.rng.choices(range(3), (1, 1, 2), k=world.rng.choice((0, 1, 1, 2)))
    chosen = [world.rng.randrange(2), *further]
    password_steps = [steps.read_password, steps.rotate_password]
    if chosen[-1] != len(snapshots):  # the safety copy has the leaked password, and nothing tells of its reset
        password_steps.append(steps.reset_leaked_password)
    await world.rng.choice(password_steps)(world, site)
    copy = await _save(world, site, "the safety copy")
    snapshots.append(copy)
    has_written = False
    repairs = random.Random(repr(world.rng.getstate()))  # so that the other steps of a seed stay the same
    for number, snapshot in enumerate(snapshots[index] for index in chosen):
        if number and repairs.random() < 0.4:
            has_written = True
            world.counts["repairs between restores"] += 1
            await _repair_findings(world, site)
            await _merge_differences(world, site)
        if number and world.chance(0.4):
            has_written = True
            await steps.work(world, site, 3)
        elif number and await _read_rotating_versions(site) != snapshots[chosen[number - 1]].rotating_versions:
            world.trace.add("  the restored key was overdue, and has rotated")
            has_written = True
        world.trace.add(f"{snapshot.name} is restored")
        has_written |= await _run_restore(world, site, snapshot)
        world.counts["second restores" if number else "restores"] += 1
    if snapshot is copy:
        world.counts["returns"] += 1
        if not has_written and (listed := await _differences(world, site)):
            raise Violation(f"return: nothing was written in between, but {listed} are listed")
    return snapshot


async def _delay_repair(world: World, site: Site) -> None:
    async def colliding() -> set[str]:
        return {one["path"] for one in await _differences(world, site) if one["action"] == "recover"}

    before = await colliding()
    await steps.let_time_pass(world, site)
    if paths := await colliding() - before:
        raise Violation(f"collision: scheduled work has used the version numbers of {sorted(paths)}")


async def _repair_findings(world: World, site: Site) -> None:
    warnings = await run_command(world, partial(repair, site), site)
    if any("retry in a minute" in warning for warning in warnings):  # an interrupted rotation may still be running
        await asyncio.sleep(60)
        warnings = await repair(site)
    if warnings:
        raise Violation(f"repair: {warnings}")


async def _merge_differences(world: World, site: Site) -> None:
    flags = world.rng.sample(["adopt_keys", "retire_revived"], 2)
    for names in [flags] if world.chance(0.5) else [flags[:1], flags[1:]]:
        differences = await _differences(world, site)
        ids = [difference["id"] for difference in differences]
        world.trace.add(f"repair: {names}")
        data = {"ids": ids, **dict.fromkeys(names, True)}
        apply = partial(site.cluster.request, "update", f"{REPAIR}/apply", data, token=site.token, timeout_s=30)
        warnings = (await run_command(world, apply, site)).warnings
        if "adopt_keys" in names:  # an interrupted command loses its warnings, so the list counts too
            for line in [*warnings, *(f"{one['path']}: {one['detail']}" for one in differences)]:
                if match := _ADOPTED_DISABLED.match(line):
                    numbers = range(int(match["first"]), int(match["last"] or match["first"]) + 1)
                    await _enable_needed_versions(world, site, match["path"], numbers)


async def _enable_needed_versions(world: World, site: Site, path: str, numbers: range) -> None:
    """The repair has said that these versions are adopted disabled, because all earlier ones were retired."""
    for entry in world.entries:
        if entry.path == path and entry.version in numbers and world.should_work(entry) and not await entry.works(site):
            version = f"{path.replace('keys', 'versions')}/{entry.version}"
            if (await find(site, version)).get("enabled") is False:
                await site.write(version, enabled=True)
                await site.write(version, enabled=await entry.works(site))  # the number may be another history's


async def _restore(world: World, site: Site) -> Site:
    saved = (await _restore_some(world, site)).verdicts
    if world.chance(0.3):
        await _delay_repair(world, site)
    await _repair_findings(world, site)
    for entry, worked in saved.items():
        stays_revoked = worked and entry.kind == "certificate" and not world.should_work(entry)
        if await entry.works(site) != worked and not stays_revoked:
            raise Violation(f"exactness: {entry} differs from the snapshot")
    await world.check(site, told={difference["path"] for difference in await _differences(world, site)})
    if world.chance(0.6):
        await steps.work(world, site, 3)
    preview = await read_pages(site, REPAIR, "differences", "changes")
    accepted = await world.access.observe(site)
    await _merge_differences(world, site)
    await world.access.check_unchanged(site, accepted, "the repair")
    await world.access.settle(site, preview)
    # One history's deletion also covers the versions that were adopted from another.
    if ids := [difference["id"] for difference in await _differences(world, site) if difference["action"] == "retire"]:
        await site.write(f"{REPAIR}/apply", ids=ids, retire_revived=True)
    settled = set()  # dismissed last, because that also discards the other steps of a difference
    for difference in await _differences(world, site):
        if difference["path"].startswith(access.PATHS):
            settled.add(difference["id"])
            continue
        if difference["action"] == "manual" and "only the safety copy" in difference["detail"]:
            settled.add(difference["id"])  # the ledger has the key as deleted
            continue
        if difference["action"] == "manual" and "repeat that change" in difference["detail"]:
            await _repeat_retirement(world, site, difference)
            settled.add(difference["id"])
            continue
        if difference["action"] != "recover":
            raise Violation(f"repair: {difference} remains")
        if "-recover-as=" in difference["detail"]:
            if not await _adopt_if_missed(world, site, difference):
                settled.add(difference["id"])
            continue
        await _recover(world, site, difference["path"], partial(site.write, f"{REPAIR}/apply", ids=[difference["id"]]))
    if ids := sorted(settled.intersection(difference["id"] for difference in await _differences(world, site))):
        await site.write(f"{REPAIR}/dismiss", ids=ids)
    if remaining := await _differences(world, site):
        raise Violation(f"repair: {remaining} remain")
    return site


async def _adopt_if_missed(world: World, site: Site, difference: dict[str, Any]) -> bool:
    """One history deleted a key that the other changed or replaced. Return whether clients missed it."""
    world.counts["unordered differences"] += 1
    entries = [entry for entry in world.entries if entry.path == difference["path"] and world.should_work(entry)]
    if all([await entry.works(site) for entry in entries]):
        return False
    await site.write(f"{REPAIR}/apply", ids=[difference["id"]], recover_as=difference["path"].rpartition("/")[2])
    return True


async def _repeat_retirement(world: World, site: Site, difference: dict[str, Any]) -> None:
    """Both histories changed a transit key, so the repair leaves its retirement to the operator, who knows of it."""
    world.counts["repeated retirements"] += 1
    for entry in await world.working(site, difference["path"]):
        if not world.should_work(entry):
            await site.write(f"{entry.path.replace('keys', 'versions')}/{entry.version}", enabled=False)


async def _differences(world: World, site: Site) -> list[dict[str, Any]]:
    differences = (await read(site, REPAIR))["differences"]
    for difference in differences:
        world.trace.add(f"  {difference['action']} {difference['path']}: {difference['detail']}")
    return sorted(differences, key=lambda difference: (difference["path"], -difference["age"]))


async def _fail_over(world: World, london: Site) -> Site:
    paris = Site(world.clusters[1], await world.clusters[1].initialize(), {})
    pairs = Pairs(world)
    await pairs.create(london)
    judge = OutsideJudge(world)
    await judge.create(london)
    await paris.follow(london)
    await asyncio.sleep(1)
    london.disconnect(paris)
    world.trace.add("the link is cut")
    await steps.work(world, london)
    await pairs.change(london)
    await judge.change_at_london(london)
    await paris.recover(f"{DR}/secondary/promote", force=True)
    await asyncio.sleep(2)
    await steps.work(world, paris)
    await world.access.revoke_some_tokens(paris)
    if world.chance(0.5):
        await steps.rotate_password(world, paris)
    await pairs.change(paris)
    await judge.change_at_paris(paris)
    await judge.observe(london, paris)
    world.network.cut.clear()
    await london.until(lambda status: status["mode"] == "secondary" and status["whole"])
    world.counts["failovers"] += 1
    await world.check(paris, told={change["path"] for change in await _unsent(world, london)})
    serving = [entry for entry in await world.working(paris) if world.should_work(entry)]
    await _apply_without_force(world, london, paris)
    await judge.check(paris)
    await world.access.settle_failover(london, paris)
    await pairs.check_and_force(london, paris)
    for mount in ("transit", "transform", "pki"):
        await run_command(world, partial(london.write, UNSENT, path=mount, force=True, confirm=True), paris, london)
    for entry in serving:
        if not await entry.works(paris):
            raise Violation(f"overwritten: {entry} worked until the unsent changes were applied")
    for change in await _unsent(world, london):
        if "-recover-as" in change["reason"]:
            await _recover(world, paris, change["path"], partial(london.write, UNSENT, path=change["path"]))
    await london.write(UNSENT, path="transit", force=True, confirm=True)
    london.cluster.crash()
    return paris


async def _apply_without_force(world: World, london: Site, paris: Site) -> None:
    worked = {entry: await entry.works(paris) for entry in world.entries}
    accepted = await world.access.observe(paris)
    await run_command(world, partial(london.write, UNSENT), paris, london)
    await world.access.check_unchanged(paris, accepted, "a plain `unsent apply`")
    for entry, before in worked.items():
        if (works := await entry.works(paris)) != before and works != world.should_work(entry):
            raise Violation(f"{'revived' if works else 'lost'}: {entry} was right until a plain `unsent apply`")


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
