"""Snapshots of the primary, their restore, and the repair that follows it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from copy import copy
from typing import Any

from support.virtual.credentials_sim import checks, faults, steps, upgrades
from support.virtual.credentials_sim.model import Credential, Snapshot, Status
from support.virtual.credentials_sim.releases import current, released, runs
from support.virtual.credentials_sim.world import World, now_s
from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.world import NotApplicable, describe

from holdfast.core.request import Operation, Request
from holdfast.proto.errors import HoldfastError

REPAIR = "sys/restore-repair"


async def save_snapshot(world: World) -> Snapshot:
    await world.refresh_mounts()
    leader = await world.primary.leader()
    version = current if runs(leader, current) else released
    request = version(Request)(operation=version(Operation).READ, path="", token=world.primary.root_token)

    async def save() -> list[bytes]:
        return [part.data async for part in leader.running_node().snapshots.save(request)]

    snapshot = Snapshot(
        parts=await leader.run(save()),
        mounts={mount: copy(mount) for mount in world.mounts},
        expiries={credential: credential.expires_s for credential in world.credentials},
    )
    world.snapshots.append(snapshot)
    return snapshot


async def rotate_key(world: World) -> None:
    await world.send(world.primary, "update", "sys/rotate")


async def restore(world: World) -> None:
    """Restore a snapshot, sometimes followed by another or by the replaced state, and repair the result."""
    snapshots = [world.choose(world.snapshots)]
    changes = (steps.issue, steps.issue, steps.rotate_root, steps.rotate_static_role)
    for change in world.rng.choices(changes, k=3):
        with suppress(NotApplicable):
            await change(world)
    if world.chance(0.4):
        replaced = await save_snapshot(world)
        snapshots.append(replaced if world.chance(0.5) else world.choose(world.snapshots))
    await restore_snapshots(world, *snapshots)
    if world.uses_last_release and world.chance(0.5):
        await upgrades.switch_all(world, released)
    if world.chance(0.5):
        with suppress(NotApplicable):
            await _revoke_by_id_prefix(world)
    await repair(world)


async def restore_snapshots(world: World, *snapshots: Snapshot) -> None:
    """Restore snapshots in a row, and check the report."""
    own = [credential for credential in world.credentials if credential.site is world.primary]
    for snapshot in snapshots:
        for credential in own:
            if await checks.lease_state(credential) != "held":
                credential.advance(Status.QUEUED)
            credential.expires_s = min(credential.expires_s, snapshot.expiries.get(credential, credential.expires_s))
        world.trace.add(f"  snapshot {world.snapshots.index(snapshot)} is restored")
        await _restore(world, snapshot)
        world.counts["restores"] += 1
    absent = [mount for mount in world.mounts if not mount.path]
    for mount in world.mounts:
        mount.rewind(snapshot.mounts.get(mount))
    await _upgrade_primary(world)
    await asyncio.sleep(10)  # the secondaries copy the state
    await world.refresh_mounts()
    await faults.start_servers(world)
    later = [credential for credential in own if credential not in snapshot.expiries]
    await _check_report(world, later)
    for credential in own:
        if credential not in later and Status.VALID < credential.status < Status.EXEMPT:  # its lease is back
            await world.primary.retry("update", "sys/leases/revoke", {"lease_id": credential.full_id, "sync": False})
    for credential in world.credentials:
        is_mount_back = credential.mount in absent and credential.mount.path
        if is_mount_back and credential not in own and credential.status is Status.QUEUED:
            # The mount may have returned before the secondary revoked its leases, which are then valid again.
            await credential.site.retry("update", "sys/leases/revoke", {"lease_id": credential.full_id, "sync": False})
    for credential in world.credentials:
        if credential in later or not credential.mount.path:
            credential.advance(Status.QUEUED)  # by the repair


async def _restore(world: World, snapshot: Snapshot) -> None:
    """Repeat the command until it succeeds. Only the leader must have the current code."""
    site = world.primary
    request = Request(operation=Operation.UPDATE, path="", token=site.root_token)

    async def upload() -> AsyncIterator[bytes]:
        for part in snapshot.parts:
            yield part

    async def attempt() -> bool:
        try:
            streams = leader.running_node().snapshots
            await leader.run(streams.restore(request, upload(), force=False, skip_safety_copy=world.chance(0.3)))
        except HoldfastError as error:
            world.trace.add(f"    {describe(error)}")
            return False
        return True

    async def crash() -> None:
        await asyncio.sleep(world.rng.uniform(0, 0.05))
        world.trace.add(f"  {leader} is killed")
        leader.crash()

    for _ in range(20):
        while not runs(leader := await site.leader(), current):
            await upgrades.switch_node(world, site, leader, current)
        is_restored, *_ = await asyncio.gather(attempt(), *([crash()] if world.chance(0.3) else []))
        await asyncio.sleep(3)
        await site.restart_crashed()
        if is_restored:
            return
        world.counts["interrupted restores"] += 1
    raise Violation("progress: the snapshot cannot be restored")


async def _upgrade_primary(world: World) -> None:
    for node in world.primary.nodes:
        await upgrades.switch_node(world, world.primary, node, current)


async def reported_paths(world: World) -> set[str]:
    items = (await world.primary.retry("read", "sys/attention")).data["items"]
    return {item["path"] for item in items if item["reason"] in ("restored", "not_rotated")}


async def _check_report(world: World, later: list[Credential]) -> None:
    reported = await reported_paths(world)
    for credential in later:
        if credential.status is not Status.EXEMPT and credential.logs_in():
            if credential.full_id not in reported:
                raise Violation(f"forgotten: {credential} logs in, and is not reported")
            world.counts["later credentials reported"] += 1
        elif credential.status is Status.VALID and now_s() < credential.expires_s:
            raise Violation(f"early end: {credential} was revoked without a confirmation")

    async def find_unreported(world: World) -> AsyncIterator[str]:
        for mount in world.enabled_mounts:
            if mount.admin and mount.route(mount.server.static_role_path) not in await reported_paths(world):
                password = await checks.read_static_password(world, mount)
                if not mount.server.logs_in(mount.static_user, password):
                    yield f"forgotten: the password of {mount.static_user} is wrong, and is not reported"

    await checks.wait_for_none(world, find_unreported)


async def _revoke_by_id_prefix(world: World) -> None:
    own = [other for other in world.credentials if other.site is world.primary and other.status < Status.REVOKED]
    prefix = world.choose(own).full_id.rpartition("/")[0]
    response = await world.send(world.primary, "update", f"sys/leases/revoke-prefix/{prefix}", {"sync": True})
    for credential in own:
        credential.advance(Status.REVOKED if response and credential.full_id.startswith(prefix) else Status.UNCERTAIN)
    checks.check_revoked(world)


async def list_findings(world: World) -> list[dict[str, Any]]:
    return (await world.primary.retry("read", REPAIR)).data["findings"]


async def repair(world: World) -> None:
    await _upgrade_primary(world)
    findings = await list_findings(world)
    world.counts.update(f"findings: {finding['action']}" for finding in findings)
    request = world.send(world.primary, "update", f"{REPAIR}/apply", {"ids": [finding["id"] for finding in findings]})
    await faults.disturbed(world, world.primary, world.choose(world.mounts), request)
    await checks.wait_for_none(world, _repeat_repair)


async def _repeat_repair(world: World) -> AsyncIterator[str]:
    """The operator steps in only where no state has the password: it was deleted with its connection or its mount."""
    for finding in await list_findings(world):
        verb = "dismiss" if finding["action"] == "manual" else "apply"
        warnings = (await world.primary.retry("update", f"{REPAIR}/{verb}", {"ids": [finding["id"]]})).warnings
        world.trace.add(f"  {finding['action']} {finding['path']}: {warnings}")
        for mount in world.enabled_mounts:
            is_lost = finding["action"] == "verify" or (finding["action"] in ("adopt", "rotate") and not mount.admin)
            if warnings and is_lost and finding["path"].startswith(mount.route("")):
                mount.admin = ""
                await steps.configure(world, mount)
        if any("(FAILED_PRECONDITION)" in warning for warning in warnings) and _is_stranded(world, finding):
            world.trace.add("  its user is gone, so it is removed by force")
            await world.primary.retry("update", f"sys/leases/revoke-force/{finding['path']}")
    for finding in await list_findings(world):
        yield f"repair: {finding['path']} remains: {finding['detail']}"


def _is_stranded(world: World, finding: dict[str, Any]) -> bool:
    """Return whether a restore has revived a revoked lease, and a second one has removed its connection again.

    The lease then has a copy of the connection from the first snapshot, whose password may have been rotated since.
    """
    leases = (credential for credential in world.credentials if credential.full_id == finding["path"])
    return any(not credential.mount.admin and not credential.logs_in() for credential in leases)
