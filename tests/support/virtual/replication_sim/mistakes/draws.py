"""Draws a command for a cluster. Its arguments are often wrong or outdated, and the cluster may be in any state."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.faults import crash_cluster, isolate_cluster, pause_cluster
from support.virtual.replication_sim.mistakes import commands
from support.virtual.replication_sim.mistakes.commands import (
    UNSENT,
    mode_of,
    on_primary,
    on_secondary,
    with_unseal_keys,
)
from support.virtual.replication_sim.mistakes.console import Command, Effect
from support.virtual.replication_sim.mistakes.world import MistakesWorld
from support.virtual.replication_sim.operators import FENCE_S
from support.virtual.replication_sim.world import NotApplicable

from holdfast.cluster.drill import in_drill
from holdfast.cluster.replication import unsent
from holdfast.cluster.replication.records import Mode


def _draw_mode(world: MistakesWorld) -> Mode:
    return Mode.PERFORMANCE if world.chance(0.15) else Mode.DR


async def _draw_secondary_token(world: MistakesWorld, cluster: Cluster, mode: Mode) -> str:
    """Return an old token, which may be used, revoked or of another mode, or a new one from any other cluster."""
    if world.chance(0.15):
        issuer, token = world.rng.choice(world.secondary_tokens)
        world.trace.add(f"  the operator takes an old secondary token of {issuer}")
        return token
    issuer = world.pick(lambda other: other is not cluster and other.serves)
    if not issuer.replicates:
        await world.execute(on_primary(issuer, mode, "enable"))
    elif not issuer.is_primary:
        await world.execute(on_primary(issuer, Mode.DR, "enable"))
    return await world.invite(issuer, mode, world.unique(f"{cluster}-"))


async def promote(world: MistakesWorld, cluster: Cluster) -> Command:
    """Promote, often because the primary is lost. A revoked secondary enters a drill unless the operator declines."""
    if (primary := cluster.upstream) not in (None, cluster) and world.chance(0.4):
        world.rng.choice([crash_cluster, isolate_cluster, pause_cluster])(world, primary)
    return on_secondary(cluster, "promote", force=world.chance(0.5), **world.rng.choice([{}, {"drill": False}]))


async def end_drill(_world: MistakesWorld, cluster: Cluster) -> Command:
    return commands.end_drill(cluster)


async def cancel_promotion(world: MistakesWorld, cluster: Cluster) -> Command:
    return on_secondary(cluster, "cancel-promotion")


async def demote(world: MistakesWorld, cluster: Cluster) -> Command:
    return world.rng.choice([on_primary, with_unseal_keys])(cluster, _draw_mode(world), "demote")


async def enable_primary(world: MistakesWorld, cluster: Cluster) -> Command:
    return on_primary(cluster, _draw_mode(world), "enable")


async def enable_secondary(world: MistakesWorld, cluster: Cluster) -> Command:
    mode = _draw_mode(world)
    token = await _draw_secondary_token(world, cluster, mode)
    return commands.enable_secondary(cluster, mode, token, confirm=world.chance(0.5))


async def update_primary(world: MistakesWorld, cluster: Cluster) -> Command:
    token = "" if world.chance(0.1) else await _draw_secondary_token(world, cluster, mode_of(cluster))
    return commands.update_primary(cluster, token, confirm=bool(token) and world.chance(0.4))


async def disable(world: MistakesWorld, cluster: Cluster) -> Command:
    world.estranged.add(cluster)
    return on_primary(cluster, _draw_mode(world), "disable") if cluster.is_primary else on_secondary(cluster, "disable")


async def revoke_secondary(world: MistakesWorld, cluster: Cluster) -> Command:
    if not cluster.replicates or not cluster.replication_state.secondaries:
        raise NotApplicable
    entry = world.rng.choice(cluster.replication_state.secondaries)
    world.estranged |= {cluster, world.network.clusters[next(iter(entry.site.nodes))]}
    if world.chance(0.3):
        return with_unseal_keys(cluster, entry.mode, "revoke-secondary", id=entry.id, no_secondary_promoted=True)
    return on_primary(cluster, entry.mode, "revoke-secondary", id=entry.id)


async def change_fence(world: MistakesWorld, cluster: Cluster) -> Command:
    if world.chance(0.3):
        return commands.lift_fence(cluster)
    return on_primary(cluster, Mode.DR, "config", stop_writes_after=world.rng.choice([0, FENCE_S, FENCE_S, 30]))


async def restore(world: MistakesWorld, cluster: Cluster) -> Command:
    return commands.restore(cluster, world.rng.choice(world.snapshots), force=world.chance(0.6))


async def rotate_data_key(world: MistakesWorld, cluster: Cluster) -> Command:
    return Command(cluster, "sys/rotate")


async def rekey(world: MistakesWorld, cluster: Cluster) -> Command:
    """Begin a rekey, usually with a root key rotation, and return the command that completes it."""
    settings = {"secret_shares": 1, "secret_threshold": 1, "require_verification": True}
    if (await cluster.request("read", "sys/rekey/init")).data["started"]:
        await world.execute(Command(cluster, "sys/rekey/init", operation="delete"))
    began = await world.execute(Command(cluster, "sys/rekey/init", settings | {"rotate_root_key": world.chance(0.7)}))
    given = {"nonce": began.data["nonce"], "key": cluster.shares[0]}
    created = (await cluster.request("update", "sys/rekey/update", given)).data
    cluster.shares.insert(0, created["keys"][0])
    return Command(cluster, "sys/rekey/verify", {"nonce": created["verification_nonce"], "key": created["keys"][0]})


async def apply_unsent(world: MistakesWorld, cluster: Cluster) -> Command:
    return Command(cluster, UNSENT, {"path": "secret", "force": True} if world.chance(0.5) else {})


async def discard_unsent(world: MistakesWorld, cluster: Cluster) -> Command:
    return Command(cluster, UNSENT, operation="delete", effect=Effect.DISCARD_UNSENT)


def _draw_safety_copy(world: MistakesWorld, cluster: Cluster) -> str:
    if not (names := list(world.inventory.scan(cluster).safety_copies)):
        raise NotApplicable
    return world.rng.choice(names)


async def return_to_safety_copy(world: MistakesWorld, cluster: Cluster) -> Command:
    return commands.return_to_safety_copy(cluster, _draw_safety_copy(world, cluster))


async def delete_safety_copy(world: MistakesWorld, cluster: Cluster) -> Command:
    path = f"sys/storage/raft/safety-copies/{_draw_safety_copy(world, cluster)}"
    return Command(cluster, path, operation="delete", effect=Effect.DELETE_SAFETY_COPY)


@dataclass(frozen=True)
class Draw:
    """A kind of command. suits: whether a cluster is one that the command is meant for."""

    build: Callable[[MistakesWorld, Cluster], Awaitable[Command]]
    weight: int
    suits: Callable[[Cluster], bool]


def _is_primary(cluster: Cluster) -> bool:
    return cluster.replicates and cluster.is_primary


def _is_secondary(cluster: Cluster) -> bool:
    return not cluster.is_primary


def _is_standalone(cluster: Cluster) -> bool:
    return not cluster.replicates


def _has_unsent(cluster: Cluster) -> bool:
    return unsent.exists(cluster.state)


DRAWS = (
    Draw(promote, 8, _is_secondary),
    Draw(cancel_promotion, 1, _is_secondary),
    Draw(end_drill, 2, lambda cluster: in_drill(cluster.state)),
    Draw(demote, 5, _is_primary),
    Draw(enable_primary, 2, _is_standalone),
    Draw(enable_secondary, 3, _is_standalone),
    Draw(update_primary, 6, _is_secondary),
    Draw(disable, 2, lambda cluster: cluster.replicates),
    Draw(revoke_secondary, 2, _is_primary),
    Draw(change_fence, 1, _is_primary),
    Draw(restore, 5, lambda cluster: cluster.serves),
    Draw(rotate_data_key, 1, _is_primary),
    Draw(rekey, 2, _is_primary),
    Draw(apply_unsent, 3, _has_unsent),
    Draw(discard_unsent, 1, _has_unsent),
    Draw(return_to_safety_copy, 2, lambda cluster: cluster.serves),
    Draw(delete_safety_copy, 1, lambda cluster: cluster.serves),
)

OPPOSITES = {
    promote: demote,
    demote: promote,
    enable_primary: disable,
    enable_secondary: disable,
    disable: enable_secondary,
    restore: return_to_safety_copy,
}
"""The command with which an operator tries to take each one back."""
