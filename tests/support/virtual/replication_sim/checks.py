"""Compares clusters with the model and with each other."""

from collections.abc import Mapping

from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.model import ABSENT, Value, allows
from support.virtual.replication_sim.world import FILTERED_MOUNTS, World

from holdfast.cluster.replication.extent import extent_of
from holdfast.cluster.replication.records import CANARY_KEY
from holdfast.proto.errors import Corruption, Unavailable
from holdfast.storage.keys import CLEAR_NAMES_END


async def check_read(world: World, cluster: Cluster, secret: str) -> None:
    """Read a secret. A primary must return the current value, and a secondary one that it may still have."""
    try:
        value = await world.read(cluster, secret)
    except Unavailable:
        return
    world.trace.add(f"  {cluster}: {secret} is {value}")
    if cluster.following is None:
        check_current(world, cluster, {secret: value})
        return
    if cluster.following.secondary_id in world.model.withheld.get(value, ()):
        raise Violation(f"filters: {cluster} has {secret}, which was written while its filter excluded it")
    if value is None and secret.startswith(FILTERED_MOUNTS):
        return
    if not any(
        allows(state, {secret: value}) for state in world.model.possible_states(cluster.name, cluster.data_epoch)
    ):
        raise Violation(f"secondary reads: {cluster} returned {value} for {secret}, which is older than what it had")


def check_current(world: World, cluster: Cluster, values: Mapping[str, Value]) -> None:
    """Check that values are those of the current state of a cluster's history."""
    state = world.history_of(cluster).current
    for secret, value in values.items():
        if not allows(state, {secret: value}):
            expected = sorted(map(str, state.get(secret, ABSENT)))
            raise Violation(f"writes: {secret} is {value} at {cluster}, and the model has {expected}")
    check_use_limits(world, cluster, values)


def check_use_limits(world: World, cluster: Cluster, values: Mapping[str, Value]) -> None:
    for secrets, uses in world.model.use_limits:
        if sum(values.get(secret) is not None for secret in secrets) > uses:
            raise Violation(f"secondary writes: a token with {uses} uses wrote all of {secrets}, as seen at {cluster}")


async def check_keys(cluster: Cluster) -> None:
    """Check that an unsealed cluster can decrypt every record, unless it is in the middle of its first copy."""
    if not cluster.unsealed or (cluster.bookmark is not None and not cluster.bookmark.usable):
        return
    seal = cluster.running_node().consensus.seal
    await cluster.run(seal.refresh())
    for key, stored in cluster.state.stored_after(CLEAR_NAMES_END):
        try:
            seal.barrier.decrypt(key, stored[8:])
        except Corruption:
            raise Violation(f"keys: {cluster} cannot decrypt one of its records of class {key[:1]!r}") from None


def find_lag(cluster: Cluster) -> str:
    """Return why a secondary is not an exact copy of what its primary sends to it; empty if it is."""
    following, upstream = cluster.following, cluster.upstream
    assert following is not None
    if upstream is None:
        return "it has no primary"
    if cluster.node is None or upstream.node is None:
        return "it or its primary is down"
    replication_state = upstream.replication_state
    entry = next((entry for entry in replication_state.secondaries if entry.id == following.secondary_id), None)
    if entry is None or entry.id in replication_state.announce_to:
        return f"{upstream} does not list it"
    bookmark, extent = cluster.bookmark, extent_of(entry.mode, entry.filter)
    if (
        bookmark is None
        or not bookmark.whole
        or bookmark.epoch != replication_state.epoch.id
        or bookmark.extent != extent.name
    ):
        return "it has no complete copy"
    if entry.downstream != tuple(own.site for own in cluster.replication_state.secondaries if cluster.serves):
        return f"{upstream} does not know its DR secondaries"
    siblings = tuple(other for other in replication_state.secondaries if other is not entry)
    if (following.siblings, following.stop_writes_after_s) != (siblings, replication_state.stop_writes_after_s):
        return "it has outdated settings"
    sent = [record for record in upstream.state.stored_after(extent.first) if extent.has(record[0])]
    received = list(cluster.state.stored_after(extent.first))
    differing = {key for key, _ in set(sent) ^ set(received)} - {CANARY_KEY}
    return f"{len(differing)} records differ" if differing else ""
