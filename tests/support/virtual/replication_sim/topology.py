"""The steps of operators that change roles: promotion, demotion, revocation and activation."""

import asyncio
import base64
from collections.abc import Callable
from typing import Any

import msgspec
from support.virtual.replication_sim.checks import check_keys, check_use_limits, find_lag
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import CLUSTER_NAME, Violation
from support.virtual.replication_sim.faults import (
    COPY_CALLS,
    crash_cluster,
    interference,
    isolate_cluster,
    pause_cluster,
    start_cluster,
)
from support.virtual.replication_sim.model import State, allows, to_state
from support.virtual.replication_sim.world import FILTERED_MOUNTS, BaseWorld, NotApplicable, World, describe

from holdfast.client.cli.operator.keys import decode_token
from holdfast.cluster.replication.records import Mode, ReplicationState
from holdfast.core.request import Response
from holdfast.proto.errors import (
    Conflict,
    FailedPrecondition,
    HoldfastError,
    OutcomeUnknown,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from holdfast.server.replication import activation
from holdfast.server.replication.secondary_token import SecondaryToken

_COMMAND_S = 30.0


def activate_over(world: BaseWorld) -> Callable[..., Any]:
    """Return a replacement for the HTTPS request that redeems a secondary token."""

    async def activate(token: SecondaryToken, request: activation.ActivationRequest, **_options: object) -> Any:
        primary = world.network.clusters[token.addresses[0].partition(":")[0]]
        if not world.network.connects(primary.name, CLUSTER_NAME.get()):
            raise Unavailable(f"{primary} is unreachable")
        response = await primary.request("update", activation.PATH, {"request": activation.pack(request)})
        return msgspec.msgpack.decode(base64.b64decode(response.data["answer"]), type=activation.ActivationResponse)

    return activate


async def command_secondary(world: World, cluster: Cluster, command: str, data: dict[str, Any]) -> Response:
    """Run a command on a secondary as documented: with a root token if it can check one, else an operation token."""
    if cluster.serves:
        path = f"sys/replication/performance/secondary/{command}"
        try:
            return await world.admin(cluster, "update", path, data, timeout_s=_COMMAND_S)
        except Unavailable:
            if not cluster.copying:
                raise
    path = "sys/replication/dr/secondary/generate-operation-token"
    if (await cluster.request("read", f"{path}/attempt")).data["started"]:
        await cluster.request("delete", f"{path}/attempt")
    began = (await cluster.request("update", f"{path}/attempt")).data
    for share in cluster.shares:
        try:
            ended = await cluster.request("update", f"{path}/update", {"nonce": began["nonce"], "key": share})
        except FailedPrecondition:
            continue
        data = data | {"dr_operation_token": decode_token(ended.data["encoded_token"], began["otp"])}
        return await cluster.request("update", f"sys/replication/dr/secondary/{command}", data, timeout_s=_COMMAND_S)
    raise Violation(f"recovery: no key share of {cluster} generates an operation token")


async def promote_cluster(world: World, cluster: Cluster) -> None:
    """Promote a secondary, and check that it serves a consistent state that is as new as what it was known to have."""
    await start_cluster(world, cluster)
    following = cluster.following
    if following is None or following.superseded is not None:
        raise NotApplicable
    if cluster.bookmark is not None and not cluster.bookmark.usable:
        raise NotApplicable  # it has never had a complete copy
    world.trace.add(f"  {cluster}: promote")
    world.topology_changes.append("promotion")
    model, earlier_epochs = world.model, set(world.model.histories)
    current_at = model.current_at.get(cluster.name, model.converged_at)
    data_epoch, filtered = cluster.data_epoch, following.mode is Mode.PERFORMANCE or following.upstream is not None
    world.counts["promotion during a copy"] += cluster.copying
    # A performance secondary keeps the limit for its own DR secondaries, if its primary has none.
    own_fence_s = cluster.replication_state.stop_writes_after_s if cluster.replication_state.upstream else 0
    if following.upstream is not None:
        _share_id(world, following.upstream)
    returned = await _send_promotion(world, cluster)
    await start_cluster(world, cluster)
    if not await world.wait_until(lambda: not (cluster.following and cluster.following.promoting), 10):
        raise Violation(f"recovery: the interrupted promotion of {cluster} does not finish")
    if cluster.epoch in earlier_epochs:  # the promotion failed, or the cluster replaced a performance secondary
        return
    world.counts[f"{following.mode.value} promotion"] += 1
    history = model.begin_history(cluster.epoch, cluster.name, {})
    previous = model.histories.get(following.epoch.id) if data_epoch == following.epoch.id else None
    if previous is not None and previous.fence_s is not None and cluster.name not in previous.revoked:
        if cluster.replication_state.stop_writes_after_s != (previous.fence_s or own_fence_s):
            raise Violation(f"fencing: {cluster} did not keep stop-writes-after")
        if previous.fence_s and returned and following.secondary_id not in previous.shared_ids:
            previous.fenced_by, previous.fenced_as = cluster.name, following.secondary_id
            world.counts["fenced promotion"] += 1
    values = await world.read_all(cluster, model.paths)
    world.trace.add(f"    {cluster} has {' '.join(f'{path}={value}' for path, value in values.items() if value)}")
    # A filter may have excluded the missing secrets.
    compared = {path: v for path, v in values.items() if v or not (filtered and path.startswith(FILTERED_MOUNTS))}
    candidates = _states_before_promotion(world, cluster, data_epoch, following.epoch.id, current_at)
    if not any(allows(state, compared) for state in candidates):
        raise Violation(f"promotion: {cluster} has a state that no primary had, or one older than it had before")
    check_use_limits(world, cluster, values)
    history.states[0] = (model.time, to_state(values))
    model.current_at[cluster.name] = model.time
    model.withheld.clear()
    await check_keys(cluster)


def _states_before_promotion(world: World, cluster: Cluster, held: str, followed: str, since: int) -> list[State]:
    """Return the states of the epoch that a cluster held, and of the one it followed: a copy may have just ended."""
    histories = {epoch: history for epoch, history in world.model.histories.items() if epoch != cluster.epoch}
    if held in histories:
        return [
            state for epoch in (held, followed) if epoch in histories for state in histories[epoch].states_since(since)
        ]
    return [state for history in histories.values() for state in history.states_since(world.model.converged_at)]


def _share_id(world: World, replaced: ReplicationState) -> None:
    """Record that a second cluster may report to the primary under the ID of a performance secondary."""
    if (history := world.model.histories.get(replaced.epoch.id)) is not None:
        history.shared_ids.add(replaced.secondary_id)
        if history.fenced_as == replaced.secondary_id:
            history.fenced_by = ""


async def _send_promotion(world: World, cluster: Cluster) -> bool:
    """Return whether `promote` returned. Only a crash, or being superseded meanwhile, may keep it from doing so."""
    epoch = cluster.following.epoch
    for _ in range(3):
        try:
            async with interference(world, cluster):
                await command_secondary(world, cluster, "promote", {"force": True, "drill": False, "async": True})
        except (OutcomeUnknown, Unavailable, FailedPrecondition, Conflict) as error:
            world.trace.add(f"    {describe(error)}")
            failure: HoldfastError = error
        else:
            return True
        await asyncio.sleep(0.5)
        following = cluster.following
        if cluster.node is None or following is None or following.superseded or following.epoch != epoch:
            return False
    raise Violation(f"recovery: {cluster} cannot be promoted: {describe(failure)}")


async def promote(world: World) -> None:
    """Promote a secondary, usually after its primary is lost, and preferably one that is receiving a copy."""
    copying = [cluster for cluster in world.clusters if cluster.copying]
    cluster = world.pick(lambda cluster: cluster in copying if copying else not cluster.is_primary)
    upstream, disaster = cluster.upstream, world.rng.choice(["crash", "pause", "cut", "cut", "none"])
    if upstream is not None and disaster == "crash":
        crash_cluster(world, upstream)
    elif upstream is not None and disaster == "pause":
        pause_cluster(world, upstream)
    elif upstream is not None and disaster == "cut":
        isolate_cluster(world, upstream)
    await promote_cluster(world, cluster)
    if upstream is not None and disaster == "cut" and world.has_static_role and world.chance(0.5):
        await asyncio.sleep(15)  # both clusters run their periodic work


async def demote_cluster(world: World, cluster: Cluster, mode: Mode) -> None:
    world.trace.add(f"  {cluster}: demote ({mode.value})")
    world.topology_changes.append("demotion")
    await world.admin(cluster, "update", f"sys/replication/{mode.value}/primary/demote")


async def switch_over(world: World) -> None:
    """Demote a primary and promote one of its secondaries. That loses nothing if the secondary has caught up."""
    primary = world.pick_primary()
    successor = world.pick(lambda cluster: cluster.upstream is primary)
    await demote_cluster(world, primary, successor.following.mode)
    if await world.wait_until(lambda: successor.upstream is primary and not find_lag(successor), 2):
        world.model.current_at[successor.name] = world.model.time
        world.counts["planned failover"] += 1
    await promote_cluster(world, successor)


async def revoke_secondary(world: World, primary: Cluster, secondary_id: str) -> Response:
    entry = next(entry for entry in primary.replication_state.secondaries if entry.id == secondary_id)
    world.trace.add(f"  {primary}: revoke {secondary_id}")
    world.topology_changes.append("revocation")
    history = world.history_of(primary)
    history.revoked.add(entry.site.name)
    history.fenced_by = ""  # the operator vouches that the secondary is not promoted
    path = f"sys/replication/{entry.mode.value}/primary/revoke-secondary"
    return await world.admin(primary, "update", path, {"id": secondary_id})


async def revoke(world: World) -> None:
    """Revoke a secondary, and check that the primary rejects the batch tokens that it creates afterwards."""
    primary = world.pick_primary()
    if not primary.replication_state.secondaries:
        raise NotApplicable
    entry = world.rng.choice(primary.replication_state.secondaries)
    world.model.waive_deletions()
    async with interference(world, primary):
        await revoke_secondary(world, primary, entry.id)
    revoked = world.network.clusters[entry.site.name]
    if not revoked.serves:
        return
    settings = {"type": "batch", "policies": ["app"], "no_parent": True}
    token = (await world.admin(revoked, "update", "auth/token/create", settings)).auth["client_token"]
    try:
        await primary.request("read", "auth/token/lookup-self", token=token)
    except Unauthenticated, PermissionDenied:
        world.counts["revoked secondary rejected"] += 1
    else:
        raise Violation(f"keys: {primary} accepts a batch token that {revoked} created after its revocation")


async def attach(world: World, cluster: Cluster, primary: Cluster) -> None:
    """Give a cluster another primary, with a new secondary token."""
    if cluster.is_primary:
        performance = cluster is world.rome or (primary is world.rome and world.chance(0.5))
        await demote_cluster(world, cluster, Mode.PERFORMANCE if performance else Mode.DR)
    mode = cluster.following.mode
    secondary_id = cluster.name if mode is Mode.PERFORMANCE else f"{cluster}-dr"  # a filter is bound to the ID
    for entry in primary.replication_state.secondaries:
        if entry.site.name == cluster.name or entry.id == secondary_id:
            await revoke_secondary(world, primary, entry.id)
    world.trace.add(f"  {cluster}: update-primary to {primary} ({mode.value})")
    path = f"sys/replication/{mode.value}/primary/secondary-token"
    token = (await world.admin(primary, "update", path, {"id": secondary_id})).data["token"]
    world.model.current_at.pop(cluster.name, None)
    await command_secondary(world, cluster, "update-primary", {"token": token})
    world.counts["update-primary"] += 1


async def update_primary(world: World) -> None:
    primary = world.pick_primary()
    cluster = world.pick(lambda cluster: cluster is not primary and cluster.unsealed)
    world.topology_changes.append("update-primary")
    world.model.waive_deletions()
    async with interference(world, cluster, COPY_CALLS):
        await attach(world, cluster, primary)
        await asyncio.sleep(0.05 + 8 * world.network.latency_s)
