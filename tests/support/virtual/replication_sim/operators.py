"""The steps of operators that concern keys, snapshots, filters and fencing."""

import asyncio
from collections.abc import AsyncIterator

from support.virtual.replication_sim.checks import check_keys
from support.virtual.replication_sim.environment import REQUESTS_GONE_S, Violation
from support.virtual.replication_sim.faults import COPY_CALLS, interference
from support.virtual.replication_sim.model import ABSENT
from support.virtual.replication_sim.world import (
    FILTERED_MOUNTS,
    FILTERS_PATH,
    NotApplicable,
    Snapshot,
    World,
    describe,
)

from holdfast.cluster.replication.records import Mode
from holdfast.core.request import Operation, Request
from holdfast.proto.errors import FailedPrecondition, OutcomeUnknown, Unavailable

FENCE_S = 10


async def rotate_key(world: World) -> None:
    cluster = world.pick_primary()
    world.trace.add(f"  {cluster}: rotate the data key")
    async with interference(world, cluster):
        await world.admin(cluster, "update", "sys/rotate")


async def configure_reencryption(world: World) -> None:
    cluster = world.pick_primary()
    policy = {
        "reencrypt": world.chance(0.7),
        "keep_terms": world.rng.choice([1, 2]),
        "rate": world.rng.choice([20, 500]),
    }
    world.trace.add(f"  {cluster}: set the key policy to {policy}")
    await world.admin(cluster, "update", "sys/rotate/config", policy)


async def drop_keys(world: World) -> None:
    """Rotate the data key, and wait until the earlier keys are due to be dropped."""
    cluster = world.pick_primary()
    world.trace.add(f"  {cluster}: rotate the data key and drop the others")
    await world.admin(cluster, "update", "sys/rotate/config", {"reencrypt": True, "keep_terms": 1, "rate": 500})
    await world.admin(cluster, "update", "sys/rotate")
    seal = cluster.running_node().consensus.seal
    if await world.wait_until(lambda: len(seal.barrier.keyring.terms) == 1, REQUESTS_GONE_S + 5):
        world.counts["keys dropped"] += 1


async def rekey(world: World) -> None:
    await _replace_shares(world, rotate_root_key=False)


async def rotate_root_key(world: World) -> None:
    await _replace_shares(world, rotate_root_key=True)


async def _replace_shares(world: World, *, rotate_root_key: bool) -> None:
    cluster = world.pick_primary() if rotate_root_key else world.pick_serving()
    world.trace.add(f"  {cluster}: {'rotate the root key' if rotate_root_key else 'rekey'}")
    if len(cluster.shares) > 1:  # an earlier attempt was interrupted
        raise NotApplicable
    settings = {"secret_shares": 1, "secret_threshold": 1, "require_verification": True}
    if (await cluster.request("read", "sys/rekey/init")).data["started"]:
        await world.admin(cluster, "delete", "sys/rekey/init")
    began = await world.admin(cluster, "update", "sys/rekey/init", settings | {"rotate_root_key": rotate_root_key})
    created = await cluster.request(
        "update", "sys/rekey/update", {"nonce": began.data["nonce"], "key": cluster.shares[0]}
    )
    share, nonce = created.data["keys"][0], created.data["verification_nonce"]
    cluster.shares.insert(0, share)
    if rotate_root_key:
        world.topology_changes.append("root key rotation")
    async with interference(world, cluster):
        await world.admin(cluster, "update", "sys/rekey/verify", {"nonce": nonce, "key": share})
    cluster.shares = [share]
    world.counts["root key rotated" if rotate_root_key else "rekeyed"] += 1


async def save_or_restore(world: World) -> None:
    """Restore a cluster's snapshot if it has one from its present role, and otherwise save one."""
    cluster = world.pick_serving()
    request = Request(operation=Operation.READ, path="", token=await world.token_for(cluster))
    streams, model, history = cluster.running_node().snapshots, world.model, world.history_of(cluster)
    snapshot = world.snapshots.get(cluster.name)

    async def save() -> list[bytes]:
        return [part.data async for part in streams.save(request)]

    if snapshot is None or (snapshot.state is not None) != cluster.is_primary or world.chance(0.2):
        world.trace.add(f"  {cluster}: save a snapshot")
        state = history.current if cluster.is_primary else None
        mounts = [mount for mount in world.mounts if history.current.get(mount + "a", ABSENT).isdisjoint({None})]
        world.snapshots[cluster.name] = Snapshot(await cluster.run(save()), state, mounts)
        return

    async def upload() -> AsyncIterator[bytes]:
        for part in snapshot.parts:
            yield part

    world.trace.add(f"  {cluster}: restore the snapshot")
    acknowledged = False
    try:
        async with interference(world, cluster, COPY_CALLS):
            await cluster.run(streams.restore(request, upload(), force=False))
            acknowledged = True
            await asyncio.sleep(0.2)
    except (FailedPrecondition, Unavailable) as error:
        world.trace.add(f"    rejected: {describe(error)}")
        return
    except OutcomeUnknown as error:
        world.trace.add(f"    unknown: {describe(error)}")
    world.counts["restored"] += acknowledged
    model.durable.clear()  # the operator chose to go back
    world.local_secrets.clear()
    world.removed.update(mount for mount in world.removable if mount not in snapshot.mounts)
    if snapshot.state is None:
        model.current_at.clear()
        model.converged_at = 0
        model.withheld.clear()
        return
    restored = {secret: snapshot.state.get(secret, ABSENT) for secret in model.paths}
    (model.record if acknowledged else model.record_possible)(history, restored)
    if acknowledged and history.fenced_by:
        raise Violation(f"fencing: {cluster} acknowledged a restore after {history.fenced_by} was promoted")
    await check_keys(cluster)


def deny(mounts: tuple[str, ...]) -> dict[str, object]:
    """Return the filter that excludes these mounts or, if they are in a namespace, that namespace."""
    return {"mode": "deny", "paths": [mount.partition("/")[0] + "/" for mount in mounts]}


async def change_filter(world: World) -> None:
    cluster = world.pick_primary()
    candidates = [entry for entry in cluster.replication_state.secondaries if entry.mode is Mode.PERFORMANCE]
    if not candidates:
        raise NotApplicable
    entry, history = world.rng.choice(candidates), world.history_of(cluster)
    denied = tuple(mount for mount in FILTERED_MOUNTS if world.chance(0.5))
    world.trace.add(f"  {cluster}: deny {list(denied)} for {entry.id}")
    history.filters.pop(entry.id, None)
    world.model.withheld.clear()
    path = f"{FILTERS_PATH}/{entry.id}"
    async with interference(world, world.network.clusters[entry.site.name], COPY_CALLS, probability=0.6):
        if denied:
            await world.admin(cluster, "update", path, deny(denied))
        else:
            await world.admin(cluster, "delete", path)
        history.filters[entry.id] = denied
        await asyncio.sleep(0.05 + 8 * world.network.latency_s)


async def change_fence(world: World) -> None:
    cluster, limit_s = world.pick_primary(), world.rng.choice([0, FENCE_S])
    world.trace.add(f"  {cluster}: stop-writes-after {limit_s}")
    history = world.history_of(cluster)
    history.fence_s, history.fenced_by = None, ""
    await world.admin(cluster, "update", "sys/replication/dr/primary/config", {"stop_writes_after": limit_s})
