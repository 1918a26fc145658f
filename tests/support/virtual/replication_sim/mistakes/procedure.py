"""The documented way from any state to one serving primary. It starts with nothing but the unseal keys."""

import asyncio
from collections.abc import Set as AbstractSet
from typing import Any

from support.virtual.replication_sim.checks import check_keys, find_lag
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.faults import isolate_cluster, start_cluster
from support.virtual.replication_sim.mistakes import commands
from support.virtual.replication_sim.mistakes.commands import (
    UNSENT,
    mode_of,
    on_primary,
    on_secondary,
    with_unseal_keys,
)
from support.virtual.replication_sim.mistakes.console import REPLICATION, Command
from support.virtual.replication_sim.mistakes.world import MistakesWorld, known_epochs
from support.virtual.replication_sim.world import api_path, describe

from holdfast.cluster.drill import in_drill
from holdfast.cluster.replication import unsent
from holdfast.cluster.replication.records import Mode
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NotFound, Unavailable

_ROUNDS_MAX = 5
_ANNOUNCEMENT_S = 15.0
_PROMOTION_S = 60.0


async def recover(world: MistakesWorld) -> None:
    """Bring all clusters under one primary, and read every expected write back through the API."""
    world.network.cut.clear()
    world.network.latency_s = 0.005
    world.console.forget_tokens()
    for cluster in world.clusters:
        await start_cluster(world, cluster)
        await _cancel_promotion(world, cluster)
    await _check_announcements(world)
    world.check_writes()
    primary = await _reach_one_primary(world)
    await world.write(primary, "secret/recovered")
    await _wait_for_secondaries(world, primary)  # they accept the new root token only then
    await _revoke_departed_secondaries(world, primary)
    await _reapply_unsent(world)
    clusters = world.inventory.scan_all().values()
    # Unsent changes cannot be re-applied at an unrelated primary. The operator confirmed that, and has a safety copy.
    archived = world.ledger.replaced & set().union(*(one.archived for one in clusters))
    await _check_readable(world, primary, set().union(*(one.data | (one.unsent - archived) for one in clusters)))
    await _wait_for_secondaries(world, primary)
    for cluster in world.clusters:
        await check_keys(cluster)
    world.check_writes()
    await _check_safety_copy(world, primary)


async def _wait_for_secondaries(world: MistakesWorld, primary: Cluster) -> None:
    if not await world.wait_until(lambda: not _find_obstacles(world, primary), 10):
        raise Violation(f"recovery: the secondaries do not catch up: {_find_obstacles(world, primary)}")


async def _cancel_promotion(world: MistakesWorld, cluster: Cluster) -> None:
    """Cancel a promotion that the status shows as waiting."""
    status = (await cluster.request("read", f"{REPLICATION}/{mode_of(cluster).value}/status")).data
    if (status.get("promotion") or {}).get("state") == "waiting":
        await world.attempt(on_secondary(cluster, "cancel-promotion"))


def _find_superseded(world: MistakesWorld) -> list[tuple[Cluster, Cluster]]:
    """Return the pairs of an old primary and a later one. A primary rejects a cluster that it never knew."""
    primaries = [one for one in world.clusters if one.replicates and one.is_primary and one not in world.estranged]
    return [
        (old, new)
        for old in primaries
        for new in primaries
        if old.epoch != new.epoch and old.epoch in known_epochs(new) and (old, new) in world.acquainted
    ]


async def _check_announcements(world: MistakesWorld) -> None:
    """Check that a primary steps down by itself if another was promoted after it."""
    await asyncio.sleep(1.5)  # a restarted secondary reconnects
    if not await world.wait_until(lambda: not _find_superseded(world), _ANNOUNCEMENT_S):
        old, new = _find_superseded(world)[0]
        raise Violation(f"announcement: {old} is still a primary, although {new} was promoted after it")


async def _reach_one_primary(world: MistakesWorld) -> Cluster:
    """Repeat the procedure until it has worked: the clusters may change their roles by themselves meanwhile."""
    primary, problem = None, ""
    for number in range(_ROUNDS_MAX):
        try:
            if primary is None or not primary.is_primary:
                primary = await _choose_primary(world)
            await _make_writable(world, primary)
            for cluster in world.clusters:
                healthy = number == 0 and _follows(cluster, primary)
                if cluster is not primary and not healthy and _find_obstacle(cluster, primary):
                    await _attach(world, cluster, primary)
        except HoldfastError as error:
            world.note_failure(error)
            problem = describe(error)
            await asyncio.sleep(2.5)
        else:
            if await world.wait_until(lambda chosen=primary: not _find_obstacles(world, chosen), 3 + 3 * number):
                return primary
            problem = str(_find_obstacles(world, primary))
            world.trace.add(f"    not converged: {problem}")
        world.check_writes()
    raise Violation(f"recovery: the procedure does not reach one serving primary: {problem}")


def _follows(cluster: Cluster, primary: Cluster) -> bool:
    """Return whether a cluster's status shows that it replicates from a primary."""
    return cluster.upstream is primary and not cluster.running_node().consensus.replication.receiver.progress.trouble


def _find_obstacle(cluster: Cluster, primary: Cluster) -> str:
    if cluster is primary:
        return "" if cluster.is_primary else "it is not a primary"
    if cluster.upstream is not primary or not primary.replicates:
        return f"it does not follow {primary}"
    return cluster.running_node().consensus.replication.receiver.progress.trouble or find_lag(cluster)


def _find_obstacles(world: MistakesWorld, primary: Cluster) -> dict[str, str]:
    return {cluster.name: obstacle for cluster in world.clusters if (obstacle := _find_obstacle(cluster, primary))}


async def _choose_primary(world: MistakesWorld) -> Cluster:
    """Choose any cluster that is not a secondary, or else promote one."""
    if any(cluster.is_primary for cluster in world.clusters):
        return world.pick(lambda cluster: cluster.is_primary)
    complete = [cluster for cluster in world.clusters if cluster.bookmark is None or cluster.bookmark.usable]
    cluster = world.rng.choice(complete or world.clusters)
    if not complete:
        await _retire(world, cluster)
    await _promote(world, cluster)
    return cluster


async def _promote(world: MistakesWorld, cluster: Cluster) -> None:
    for _ in range(2):  # the DR secondary of a performance secondary first replaces that one
        if (following := cluster.following) is not None:
            await world.execute(on_secondary(cluster, "promote", force=True))
            await world.wait_until(
                lambda mode=following.mode: cluster.is_primary or mode_of(cluster) is not mode, _PROMOTION_S
            )
    if not cluster.is_primary:
        raise FailedPrecondition(f"the promotion of {cluster} did not finish")


async def _make_writable(world: MistakesWorld, cluster: Cluster) -> None:
    if not cluster.replicates:
        await world.execute(on_primary(cluster, Mode.DR, "enable"))
    await _lift_fence(world, cluster)
    if in_drill(cluster.state):
        await world.execute(commands.end_drill(cluster))
        world.counts["drill ended"] += 1


async def _lift_fence(world: MistakesWorld, cluster: Cluster) -> None:
    if not cluster.replication_state.stop_writes_after_s:
        return
    try:
        await world.execute(on_primary(cluster, Mode.DR, "config", stop_writes_after=0))
    except Unavailable as error:  # a fenced primary cannot store a new root token
        world.note_failure(error)
        await world.execute(commands.lift_fence(cluster))
        world.counts["fence lifted without a token"] += 1


def _has_twin(world: MistakesWorld, cluster: Cluster) -> bool:
    """Return whether another cluster has the same ID, because one of them was restored from the other's snapshot."""
    return any(other is not cluster and other.site.cluster_id == cluster.site.cluster_id for other in world.clusters)


async def _retire(world: MistakesWorld, cluster: Cluster) -> None:
    """Read a cluster's secrets, if it serves them, and replace it with an empty one."""
    if cluster.is_primary:
        await _make_writable(world, cluster)
        await _check_readable(world, cluster, world.inventory.scan(cluster).data)
    world.destroy_disks(cluster)
    world.console.root_tokens.append(await cluster.initialize())
    world.counts["cluster retired"] += 1


async def _attach(world: MistakesWorld, cluster: Cluster, primary: Cluster) -> None:
    """Make a cluster a secondary of the primary. The operator confirms a replacement of data only when asked to."""
    if _has_twin(world, cluster):
        await _retire(world, cluster)
    if in_drill(cluster.state):
        await _promote(world, cluster)
    if cluster.replicates and cluster.is_primary:
        await _make_writable(world, cluster)
        await world.execute(on_primary(cluster, Mode.DR, "demote"))
    mode = mode_of(cluster)
    for entry in primary.replication_state.secondaries:
        if cluster.name in entry.site.nodes:
            await world.execute(on_primary(primary, entry.mode, "revoke-secondary", id=entry.id))

    async def follow(*, confirm: bool) -> None:
        token = await world.invite(primary, mode, world.unique(f"{cluster}-"))
        if cluster.replicates:
            await world.execute(commands.update_primary(cluster, token, confirm=confirm))
        else:
            await world.execute(commands.enable_secondary(cluster, mode, token, confirm=confirm))

    confirm = False
    for _ in range(_ROUNDS_MAX):
        try:
            await follow(confirm=confirm)
        except FailedPrecondition as error:
            if "was the first primary" in error.message:  # the message asks for a new cluster
                await _retire(world, cluster)
            elif "disable dr/primary" in error.message:
                await _leave_own_secondaries(world, cluster)
            elif confirm or "set confirm" not in error.message:
                raise
            else:
                confirm = True
            world.note_failure(error)
        else:
            return


async def _leave_own_secondaries(world: MistakesWorld, cluster: Cluster) -> None:
    if cluster.replication_state.upstream is not None:
        await _lift_fence(world, cluster)
        await world.execute(on_primary(cluster, Mode.DR, "disable"))
    else:  # a demoted primary
        await world.execute(on_secondary(cluster, "disable"))


async def _revoke_departed_secondaries(world: MistakesWorld, primary: Cluster) -> None:
    """Revoke the DR secondaries that a performance secondary still lists. They follow the primary now, so their silence
    would fence it."""
    for cluster in world.clusters:
        if cluster is not primary and cluster.replication_state.stop_writes_after_s:
            for entry in cluster.replication_state.own_replicas():
                await world.execute(
                    with_unseal_keys(cluster, Mode.DR, "revoke-secondary", id=entry.id, no_secondary_promoted=True)
                )


async def _reapply_unsent(world: MistakesWorld) -> None:
    for cluster, holdings in world.inventory.scan_all().items():
        if holdings.unsent:
            forks = {(part.epoch, part.fork, part.digest) for part in unsent.kept(cluster.state)}
            world.counts["several forks re-applied"] += len(forks) > 1
            for data in ({}, {"path": "secret", "force": True, "confirm": True}):
                result = (await world.execute(Command(cluster, UNSENT, data))).data
                skipped = [f"{change['path']}: {change['reason']}" for change in result["skipped"]]
                world.trace.add(f"    applied {[change['path'] for change in result['applied']]}, skipped {skipped}")
            world.counts["unsent changes re-applied"] += 1


async def _check_safety_copy(world: MistakesWorld, primary: Cluster) -> None:
    """Return to one of the safety copies that have a write which the primary lacks, and read its writes."""
    holdings = world.inventory.scan_all()
    missing = world.ledger.paths.keys() - holdings[primary].data
    needed = [
        (cluster, name, copy)
        for cluster in world.clusters
        for name, copy in holdings[cluster].safety_copies.items()
        if copy.data & missing
    ]
    if not needed:
        return
    cluster, name, copy = world.rng.choice(needed)
    await _disable_replication(world, cluster)
    isolate_cluster(world, cluster)
    await world.execute(commands.return_to_safety_copy(cluster, name))
    await start_cluster(world, cluster)
    await _promote(world, cluster)  # the copy of a secondary has its role
    await _make_writable(world, cluster)
    await _check_readable(world, cluster, copy.data)
    world.counts["safety copy read back"] += 1


async def _disable_replication(world: MistakesWorld, cluster: Cluster) -> None:
    if cluster.following is not None:
        await world.execute(on_secondary(cluster, "disable"))
    for mode in Mode:
        if cluster.replicates:
            await _lift_fence(world, cluster)
            await world.execute(on_primary(cluster, mode, "disable"))


async def _check_readable(world: MistakesWorld, cluster: Cluster, writes: AbstractSet[str]) -> None:
    """Check that a cluster returns the expected ones of these writes, each as some version of its secret."""
    expected = {write: secret for write, secret in world.ledger.paths.items() if write in writes}
    values = {
        value for secret in dict.fromkeys(expected.values()) for value in await _read_versions(world, cluster, secret)
    }
    for write, secret in expected.items():
        if write not in values:
            raise Violation(f"retrieval: {write} is on a disk, but {cluster} does not return it for {secret}")


async def _read_versions(world: MistakesWorld, cluster: Cluster, secret: str) -> list[str]:
    async def read(kind: str, **data: int) -> dict[str, Any]:
        return (await world.console.send(Command(cluster, api_path(secret, kind), data, operation="read"))).data

    try:
        versions = (await read("metadata"))["versions"]
    except NotFound:
        return []
    return [(await read("data", version=int(number)))["data"]["value"] for number in versions]
