"""The steps of clients: secrets, mounts, namespaces, tokens and logins."""

import asyncio
from collections.abc import Mapping
from typing import Any

from support.virtual.replication_sim.checks import check_read
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.faults import WRITE_CALLS, interference
from support.virtual.replication_sim.model import ABSENT, Value, to_state
from support.virtual.replication_sim.world import NotApplicable, Outcome, World, api_path

from holdfast.proto.errors import PermissionDenied, Unauthenticated, Unavailable

KV = {"type": "kv", "options": {"version": "2"}}


def pick_secret(world: World) -> str:
    return world.rng.choice(["secret/", *world.mounts]) + world.rng.choice("ab")


async def change(
    world: World,
    cluster: Cluster,
    changes: Mapping[str, Value],
    operation: str,
    path: str,
    data: dict[str, Any] | None = None,
    token: str | None = None,
) -> Outcome:
    """Send a write that makes `changes` to secrets, and record its outcome in the model."""
    model, history = world.model, world.history_of(cluster)
    outcome = await world.send(cluster, operation, path, data, token)
    if outcome.response is None and not outcome.unknown:
        model.paths.update(dict.fromkeys(changes))
        return outcome
    before, moved = history.current, world.history_of(cluster) is not history
    model.record_possible(history, to_state(changes))
    if moved:  # the write may have reached either primary
        model.record_possible(world.history_of(cluster), to_state(changes))
    if moved or outcome.response is None:
        return outcome
    world.counts["write at a primary" if cluster.is_primary else "write through a secondary"] += 1
    model.record(history, to_state(changes))
    model.current_at[cluster.name] = model.time
    for secret, value in changes.items():
        if value is None and None in before.get(secret, ABSENT):
            continue  # there may have been nothing to delete
        if history.fenced_by:
            raise Violation(f"fencing: {cluster} acknowledged a write after {history.fenced_by} was promoted")
        if not secret.startswith(tuple(world.removed)) and (value is not None or model.deletions_are_durable):
            model.durable[secret] = value
        excluded = [name for name, denied in history.filters.items() if secret.startswith(denied)]
        if cluster.following is not None and cluster.following.secondary_id in excluded:
            raise Violation(f"filters: {cluster} wrote {secret}, which its filter excludes")
        if value is not None:
            model.withheld[value] = excluded
    return outcome


async def put(world: World, cluster: Cluster, secret: str, token: str | None = None) -> Outcome:
    value = world.unique("v")
    world.trace.add(f"  {cluster}: put {secret} = {value}")
    return await change(world, cluster, {secret: value}, "update", api_path(secret), {"data": {"value": value}}, token)


async def write_secret(world: World) -> None:
    cluster, secret = world.pick_serving(), pick_secret(world)
    async with interference(world, cluster, WRITE_CALLS):
        await put(world, cluster, secret)
    await check_read(world, cluster, secret)


async def delete_secret(world: World) -> None:
    cluster = world.pick_serving()
    existing = [secret for secret, values in world.history_of(cluster).current.items() if values != ABSENT]
    secret = world.rng.choice(existing or [pick_secret(world)])
    world.trace.add(f"  {cluster}: delete {secret}")
    async with interference(world, cluster, WRITE_CALLS):
        await change(world, cluster, {secret: None}, "delete", api_path(secret, "metadata"))
    await check_read(world, cluster, secret)


async def read_secret(world: World) -> None:
    await check_read(world, world.pick_serving(), pick_secret(world))


async def write_local_secrets(world: World) -> None:
    """Write to the local mount at rome, whose log thereby runs ahead of its primary's."""
    if not world.rome.serves:
        raise NotApplicable
    world.trace.add("  rome: put local secrets")
    for _ in range(world.rng.choice([1, 12])):
        secret, value = "site/" + world.rng.choice("ab"), world.unique("v")
        outcome = await world.send(world.rome, "update", api_path(secret), {"data": {"value": value}})
        if outcome.response is None:
            world.local_secrets.pop(secret, None)
            return
        world.local_secrets[secret] = value


async def create_mount(world: World) -> None:
    """Create a mount, or a namespace with a mount, and a secret in it."""
    cluster, name = world.pick_serving(), world.unique("m")
    mount = f"{name}/kv/" if world.chance(0.5) else f"{name}/"
    world.trace.add(f"  {cluster}: create {mount}")
    requests = [(f"sys/mounts/{name}", KV)]
    if mount.endswith("/kv/"):
        requests = [(f"sys/namespaces/{name}", {})]
        requests += [(f"{name}/sys/mounts/kv", KV)]
    async with interference(world, cluster, WRITE_CALLS):
        for path, data in requests:
            if (await world.send(cluster, "update", path, data)).response is None:
                return
    world.mounts.append(mount)
    world.removable.append(mount)
    await put(world, cluster, mount + "a")


async def remove_mount(world: World) -> None:
    """Disable a mount, or delete its namespace."""
    if not world.removable:
        raise NotApplicable
    cluster, mount = world.pick_serving(), world.rng.choice(world.removable)
    name = mount.partition("/")[0]
    path = f"sys/namespaces/{name}" if mount.endswith("/kv/") else f"sys/mounts/{name}"
    world.trace.add(f"  {cluster}: delete {path}")
    world.removed.add(mount)
    secrets = [mount + "a", mount + "b"]
    world.model.waive(secrets)
    async with interference(world, cluster, WRITE_CALLS):
        await change(world, cluster, dict.fromkeys(secrets), "delete", path)


async def use_limited_token(world: World) -> None:
    """Send more concurrent writes than a token has uses."""
    cluster, uses = world.pick_serving(), world.rng.choice([1, 1, 2])
    world.trace.add(f"  {cluster}: create a token with {uses} uses")
    created = await world.send(cluster, "update", "auth/token/create", {"num_uses": uses, "policies": ["app"]})
    if created.response is None:
        return
    token, secrets = created.response.auth["client_token"], [world.unique("secret/t") for _ in range(uses + 1)]
    world.model.use_limits.append((secrets, uses))
    history = world.history_of(cluster)
    for secret in secrets:  # concurrent writes take effect in any order
        world.model.record_possible(history, to_state({secret: secret}))

    async def write(secret: str) -> Outcome:
        await asyncio.sleep(world.rng.choice([0, 0.4]))
        return await change(
            world, cluster, {secret: secret}, "update", api_path(secret), {"data": {"value": secret}}, token
        )

    async with interference(world, cluster, WRITE_CALLS, probability=0.7):
        await asyncio.gather(*map(write, secrets))


async def log_in(world: World) -> None:
    """Log in with a single-use secret ID, which writes to both the primary and the cluster that issues the token."""
    cluster = world.pick_serving()
    world.trace.add(f"  {cluster}: log in with a new secret ID")
    created = await world.send(cluster, "update", "auth/approle/role/app/secret-id")
    if created.response is None:
        return
    credentials, epoch = {"role_id": "app", "secret_id": created.response.data["secret_id"]}, cluster.epoch
    async with interference(world, cluster, WRITE_CALLS):
        login = await world.send(cluster, "update", "auth/approle/login", credentials, token="")
    if login.response is None:
        return
    world.counts["login"] += 1
    try:
        await cluster.request("read", "auth/token/lookup-self", token=login.response.auth["client_token"])
    except Unauthenticated, PermissionDenied:
        raise Violation(f"secondary writes: a login at {cluster} returned a token that is rejected") from None
    except Unavailable:
        return
    other = world.pick_serving()
    if other.epoch == epoch:
        again = await world.send(other, "update", "auth/approle/login", credentials, token="")
        if again.response is not None and other.epoch == epoch:
            raise Violation(f"secondary writes: a single-use secret ID worked at {cluster} and again at {other}")


async def rotate_static_role(world: World) -> None:
    if not world.has_static_role:
        raise NotApplicable
    cluster = world.pick_serving()
    world.trace.add(f"  {cluster}: rotate the static role")
    await world.send(cluster, "update", "database/rotate-role/app")
