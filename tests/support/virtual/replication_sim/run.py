"""Runs one seed: sets up the clusters, takes random steps, and recovers."""

import asyncio
from collections.abc import Awaitable, Callable

from support.virtual.replication_sim import clients, faults, operators, recovery, topology, watcher
from support.virtual.replication_sim.checks import check_keys
from support.virtual.replication_sim.database import PLUGIN
from support.virtual.replication_sim.runner import Result, simulate
from support.virtual.replication_sim.world import FILTERED_MOUNTS, FILTERS_PATH, NotApplicable, World, describe

from holdfast.proto.errors import Conflict, FailedPrecondition, OutcomeUnknown, Unavailable

STEP_COUNT = 20

STEPS: dict[Callable[[World], Awaitable[None]], int] = {
    clients.write_secret: 8,
    clients.delete_secret: 5,
    clients.read_secret: 3,
    clients.write_local_secrets: 3,
    clients.create_mount: 2,
    clients.remove_mount: 2,
    clients.use_limited_token: 3,
    clients.log_in: 3,
    clients.rotate_static_role: 2,
    watcher.watch: 4,
    operators.rotate_key: 4,
    operators.configure_reencryption: 1,
    operators.drop_keys: 1,
    operators.rekey: 1,
    operators.rotate_root_key: 1,
    operators.save_or_restore: 4,
    operators.change_filter: 4,
    operators.change_fence: 1,
    topology.promote: 3,
    topology.switch_over: 1,
    topology.revoke: 1,
    topology.update_primary: 1,
    faults.crash: 2,
    faults.restart: 3,
    faults.partition: 3,
    faults.reconnect: 2,
    faults.change_latency: 1,
    faults.wait: 3,
    recovery.recover: 1,
}
"""The steps and their weights. Each seed enables about half of them (swarm testing), so that rare ones meet."""

_ALWAYS_ENABLED = (clients.write_secret, faults.restart)


def run_seed(seed: int) -> Result:
    return simulate(seed, World, _run, "simulate-replication")


async def _run(world: World) -> None:
    await set_up(world)
    with world.pausable():
        await _take_steps(world)
    world.trace.add("final recovery")
    await recovery.recover(world)


async def _take_steps(world: World) -> None:
    enabled = {step: weight for step, weight in STEPS.items() if world.chance(0.5) or step in _ALWAYS_ENABLED}
    taken = 0
    for drawn in world.rng.choices(list(enabled), list(enabled.values()), k=4 * STEP_COUNT):
        # An unfinished copy is a brief state that matters most to a promotion.
        urgent = topology.promote in enabled and any(cluster.copying for cluster in world.clusters)
        step = topology.promote if urgent and world.chance(0.5) else drawn
        try:
            await step(world)
        except NotApplicable:
            continue
        except (Unavailable, OutcomeUnknown, FailedPrecondition, Conflict) as error:
            world.trace.add(f"    {describe(error)}")
        world.counts[f"step: {step.__name__}"] += 1
        world.raise_violations()
        await asyncio.sleep(world.rng.choice([0, 0, 0.02, 0.3]))
        if world.chance(0.2):
            await check_keys(world.rng.choice(world.clusters))
        taken += 1
        if taken == STEP_COUNT:
            break


async def set_up(world: World) -> None:
    """Create the primary london, its DR secondaries paris and berlin, and its performance secondary rome."""
    london = world.london
    root_tokens = {cluster: await cluster.initialize() for cluster in world.clusters}
    world.root_tokens = [root_tokens[london], root_tokens[world.rome]]
    fence_s = world.rng.choice([0, 0, operators.FENCE_S])
    world.has_static_role = world.chance(0.8 if fence_s else 0.15)
    denied = world.rng.choice([FILTERED_MOUNTS[:1], FILTERED_MOUNTS[1:], FILTERED_MOUNTS])
    world.network.silent = world.chance(0.2)
    world.trace.add(f"rome is denied {denied}, stop-writes-after is {fence_s}, silent links: {world.network.silent}")

    async def write(path: str, data: dict[str, object] | None = None) -> dict[str, str]:
        return (await world.admin(london, "update", path, data)).data or {}

    await write("sys/replication/dr/primary/enable")
    history = world.model.begin_history(london.epoch, london.name, {})
    await write("sys/mounts/payments", clients.KV)
    await write("sys/mounts/site", clients.KV | {"local": True})
    await write("sys/namespaces/team")
    await write("team/sys/mounts/kv", clients.KV)
    await write("sys/policies/acl/app", {"policy": 'path "secret/*" { capabilities = ["create", "update"] }'})
    await write("sys/auth/approle", {"type": "approle"})
    await write("auth/approle/role/app", {"role_id": "app", "secret_id_num_uses": 1})
    if world.has_static_role:
        await write("sys/mounts/database", {"type": "database"})
        connection = {"plugin_name": PLUGIN, "connection_url": "postgresql://database/", "allowed_roles": ["*"]}
        await write("database/config/main", connection)
        await write("database/static-roles/app", {"db_name": "main", "username": "app", "rotation_period": 5})
    for mount in world.mounts:
        await clients.put(world, london, mount + "a")
    for cluster in world.clusters[1:]:
        mode = "performance" if cluster is world.rome else "dr"
        token = (await write(f"sys/replication/{mode}/primary/secondary-token", {"id": cluster.name}))["token"]
        if cluster is world.rome:
            await write(f"{FILTERS_PATH}/rome", operators.deny(denied))
        path = f"sys/replication/{mode}/secondary/enable"
        await cluster.request("update", path, {"token": token}, token=root_tokens[cluster])
    await write("sys/replication/dr/primary/config", {"stop_writes_after": fence_s})
    await recovery.converge(world)
    history.fence_s, history.filters["rome"] = fence_s, tuple(denied)
    world.model.converged_at = world.model.time
