"""Repairs everything with the documented commands, and checks that the clusters converge and that nothing is lost."""

import asyncio
from collections.abc import Mapping

from support.virtual.replication_sim.checks import check_current, check_keys, find_lag
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.faults import start_cluster
from support.virtual.replication_sim.model import Value, to_state
from support.virtual.replication_sim.topology import attach, promote_cluster, revoke_secondary
from support.virtual.replication_sim.world import FILTERS_PATH, NotApplicable, World, api_path, describe

from holdfast.cluster.replication import unsent
from holdfast.cluster.replication.records import Mode
from holdfast.proto.errors import Conflict, FailedPrecondition, NotFound, Unavailable

_UNSENT = "sys/replication/dr/unsent"
_PATIENCE_S = 45.0
"""How long clusters may take to converge by themselves. It covers the timeout of a call over a silent link."""


async def recover(world: World) -> None:
    """Bring all clusters back under one primary, re-apply the unsent changes, and compare everything with the model."""
    world.trace.add("  all links work again")
    world.network.cut.clear()
    world.network.latency_s = 0.005
    for cluster in world.clusters:
        await start_cluster(world, cluster)
    primary = await converge(world)
    history, model = world.history_of(primary), world.model
    values = await world.read_all(primary, model.paths)
    check_current(world, primary, values)
    await _check_secondaries(world, primary, values)
    await _reapply_unsent(world, primary, values)
    await _check_static_role(world, primary)
    await converge(world)
    for cluster in world.clusters:
        await check_keys(cluster)
    model.converged_at = model.time
    model.current_at.clear()
    model.deletions_are_durable = True
    history.fence_s, history.fenced_by = primary.replication_state.stop_writes_after_s, ""
    history.revoked.clear()
    history.shared_ids.clear()
    world.topology_changes.clear()


def _find_obstacles(world: World) -> dict[str, str]:
    """Return why each cluster has not converged."""
    obstacles = {
        cluster.name: lag for cluster in world.clusters if not cluster.is_primary and (lag := find_lag(cluster))
    }
    obstacles |= {
        f"{cluster}'s {name}": "it has left" for cluster in world.clusters for name in _find_departed(cluster)
    }
    obstacles |= {f"{cluster}'s fence": "it rejects writes" for cluster in world.clusters if _is_fenced(cluster)}
    primaries = [cluster.name for cluster in world.clusters if cluster.is_primary]
    return obstacles if len(primaries) == 1 else obstacles | {"primaries": str(primaries)}


def _is_fenced(cluster: Cluster) -> bool:
    try:
        cluster.running_node().consensus.replication.fence.check_writes()
    except Unavailable:
        return True
    return False


def _find_departed(cluster: Cluster) -> list[str]:
    """Return the IDs of the secondaries that a cluster lists, but that now follow another cluster."""
    present = {other.following.secondary_id for other in cluster.network.clusters.values() if other.upstream is cluster}
    return [entry.id for entry in cluster.replication_state.secondaries if cluster.serves and entry.id not in present]


def _is_rejected(cluster: Cluster) -> bool:
    """Return whether the status of a secondary asks for an operator. Its state is "copying" while it retries."""
    progress = cluster.running_node().consensus.replication.receiver.progress
    return progress.state == "refused" or (progress.state == "copying" and "run update-primary" in progress.trouble)


def _follows(cluster: Cluster, primary: Cluster) -> bool:
    """Return whether a cluster replicates from a primary, directly or through other clusters, and is not rejected."""
    for _ in range(4):
        upstream = cluster.upstream
        if upstream is None or _is_rejected(cluster):
            break
        entries = [one for one in upstream.replication_state.secondaries if one.id == cluster.following.secondary_id]
        if all(site.name != cluster.name for entry in entries for site in (entry.site, *entry.downstream)):
            break
        cluster = upstream
    return cluster is primary


async def converge(world: World) -> Cluster:
    """Wait until all clusters follow one primary, and return it. After a single failover that needs no operator."""
    automatic = world.topology_changes in ([], ["promotion"])
    patience_s = _PATIENCE_S if automatic else 4
    for _ in range(6):
        if await world.wait_until(lambda: not _find_obstacles(world), patience_s):
            return world.pick_primary()
        world.trace.add(f"    not converged: {_find_obstacles(world)}")
        if automatic:
            break
        try:
            await _repair(world)
        except (Unavailable, FailedPrecondition, Conflict) as error:  # the roles may be changing meanwhile
            world.trace.add(f"    {describe(error)}")
        except NotApplicable:
            pass
        patience_s = min(2 * patience_s, _PATIENCE_S)
    raise Violation(f"recovery: the clusters do not converge: {_find_obstacles(world)}")


async def _repair(world: World) -> None:
    if not any(cluster.is_primary for cluster in world.clusters):
        await promote_cluster(world, world.rng.choice(world.clusters))
        for cluster in world.clusters:
            await start_cluster(world, cluster)
        world.network.cut.clear()
        return
    primary = world.pick_primary()
    for cluster in sorted(world.clusters, key=lambda cluster: not cluster.serves):
        if not _follows(cluster, primary):
            try:
                await attach(world, cluster, primary)
            except FailedPrecondition as error:
                if "was the first primary" in error.message:
                    await _rebuild(world, cluster, primary)
                    continue
                if cluster.replication_state.upstream is None or not cluster.serves:
                    raise
                world.trace.add(f"    {describe(error)}\n  {cluster}: disable dr/primary")
                await world.admin(cluster, "update", "sys/replication/dr/primary/disable")
    for cluster in world.clusters:
        for name in _find_departed(cluster):
            await revoke_secondary(world, cluster, name)


async def _rebuild(world: World, cluster: Cluster, primary: Cluster) -> None:
    """Replace the first primary with an empty cluster, as its rejection after a root key rotation asks."""
    world.trace.add(f"  {cluster}: empty the data directory and enable it as a DR secondary of {primary}")
    world.counts["rebuilt"] += 1
    world.model.durable.clear()  # its unsent changes are gone
    world.snapshots.pop(cluster.name, None)
    entry = next(entry for entry in primary.replication_state.secondaries if entry.site.name == cluster.name)
    await revoke_secondary(world, primary, entry.id)
    invited = await world.admin(
        primary, "update", "sys/replication/dr/primary/secondary-token", {"id": f"{cluster}-dr"}
    )
    root_token = await cluster.initialize()
    await cluster.request(
        "update", "sys/replication/dr/secondary/enable", {"token": invited.data["token"]}, token=root_token
    )


async def _check_secondaries(world: World, primary: Cluster, values: Mapping[str, Value]) -> None:
    """Check that every secondary is promotable, and that a performance secondary serves what its filter allows."""
    history = world.history_of(primary)
    for cluster in world.clusters:
        following = cluster.following
        if following is None:
            continue
        readiness = cluster.running_node().consensus.replication.readiness
        if not await world.wait_until(lambda readiness=readiness: not readiness.problems(), 5):
            raise Violation(f"readiness: {cluster} cannot be promoted: {readiness.problems()}")
        if following.mode is not Mode.PERFORMANCE:
            if cluster is world.rome:
                world.local_secrets.clear()
            continue
        denied = await _read_filter(world, primary, following.secondary_id)
        if history.filters.setdefault(following.secondary_id, denied) != denied:
            raise Violation(f"filters: the filter of {following.secondary_id} has changed to {denied}")
        for secret, value in (await world.read_all(cluster, values)).items():
            if value != (None if secret.startswith(denied) else values[secret]):
                raise Violation(f"filters: {secret} is {value} at {cluster} and {values[secret]} at {primary}")
    if world.rome.serves and await world.read_all(world.rome, world.local_secrets) != world.local_secrets:
        raise Violation("writes: rome has lost a secret of its local mount")


async def _read_filter(world: World, primary: Cluster, secondary_id: str) -> tuple[str, ...]:
    try:
        response = await world.admin(primary, "read", f"{FILTERS_PATH}/{secondary_id}")
    except NotFound:
        return ()
    return tuple(sorted({"team/": "team/kv/"}.get(path, path) for path in response.data["paths"]))


async def _reapply_unsent(world: World, primary: Cluster, values: Mapping[str, Value]) -> None:
    """Check that every acknowledged last write that the primary lacks can be re-applied from some cluster."""
    model = world.model
    holders = [cluster for cluster in world.clusters if unsent.exists(cluster.state)]
    lost = {secret: value for secret, value in model.durable.items() if values[secret] != value}
    if lost:
        await _remove_filters(world, primary, holders)
    for secret, value in lost.items():
        world.trace.add(f"  recover {secret} = {value}")
        model.withheld.pop(value, None)  # it is written again, under the filters of the current primary
        for holder in holders:
            if await _reapply_secret(world, holder, primary, secret, value):
                break
        else:
            raise Violation(f"promotion: the acknowledged {secret} = {value} is lost, and no cluster can re-apply it")
        world.counts["unsent change re-applied"] += 1
        await converge(world)
    for holder in holders:
        await world.admin(holder, "read", _UNSENT)
        await world.admin(holder, "delete", _UNSENT)
    values = await world.read_all(primary, model.paths) if lost else values
    model.record(world.history_of(primary), to_state(values))
    model.waive([secret for secret, value in lost.items() if values[secret] != value])  # a later fork changed it again


async def _remove_filters(world: World, primary: Cluster, holders: list[Cluster]) -> None:
    """Remove the filters that would keep clusters from re-applying their unsent changes."""
    names = {cluster.name for holder in holders for cluster in (holder, holder.upstream) if cluster is not None}
    for entry in primary.replication_state.secondaries:
        if entry.site.name in names and entry.filter.active:
            world.trace.add(f"  {primary}: delete the filter of {entry.id}")
            await world.admin(primary, "delete", f"{FILTERS_PATH}/{entry.id}")
            world.history_of(primary).filters[entry.id] = ()
            world.model.withheld.clear()
    await converge(world)


async def _reapply_secret(world: World, holder: Cluster, primary: Cluster, secret: str, value: Value) -> bool:
    """Re-apply a secret's unsent changes, if necessary with its namespace and mount, and with force. Return whether the
    primary then has the value. If several forks changed the secret, that may be as an earlier version."""
    top = secret.partition("/")[0]
    changes = (await world.admin(holder, "read", _UNSENT)).data["changes"]
    writes = {change["path"] for change in changes if change["action"] == "write"}
    for path in (f"sys/namespaces/{top}", f"{top}/sys/mounts/kv", f"sys/mounts/{top}"):
        if path in writes:
            await _apply(world, holder, path, force=True)
    for force in (False, True):
        actions = await _apply(world, holder, secret, force=force)
        if await world.read(primary, secret) == value:
            return True
        if "delete" in actions if value is None else value in await _read_versions(world, primary, secret):
            return True
    return False


async def _apply(world: World, holder: Cluster, path: str, *, force: bool) -> list[str]:
    """Re-apply the unsent changes at a path, and return the actions that were applied."""
    result = (
        await world.admin(holder, "update", _UNSENT, {"path": path, "force": force, "confirm": True}, timeout_s=10)
    ).data
    applied = [change["action"] for change in result["applied"]]
    skipped = [f"{change['action']}: {change['reason']}" for change in result["skipped"]]
    world.trace.add(f"    {holder}: unsent apply {path}, force={force}: applied {applied}, skipped {skipped}")
    return applied


async def _read_versions(world: World, cluster: Cluster, secret: str) -> list[Value]:
    try:
        versions = (await world.admin(cluster, "read", api_path(secret, "metadata"))).data["versions"]
    except NotFound:
        return []
    responses = [await world.admin(cluster, "read", api_path(secret), {"version": int(number)}) for number in versions]
    return [response.data["data"]["value"] for response in responses]


async def _check_static_role(world: World, primary: Cluster) -> None:
    """Check that the primary returns the database's password, at the latest after the next scheduled rotation."""
    if not world.has_static_role:
        return
    for _ in range(60):
        try:
            response = await world.admin(primary, "read", "database/static-creds/app")
        except FailedPrecondition, Unavailable:  # a rotation is in progress
            pass
        else:
            if response.data["password"] == world.database.passwords["app"]:
                return
        await asyncio.sleep(1)
    raise Violation(f"fencing: {primary} returns a password that the database does not accept")
