"""Compares the model and the clusters' reports with the logins that the servers accept."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable

from support.virtual.credentials_sim.model import Credential, Mount, Status
from support.virtual.credentials_sim.world import World, now_s
from support.virtual.replication_sim.environment import Violation

from holdfast.proto.errors import NotFound

SETTLE_S = 240
"""How long healthy clusters may take to finish their pending work."""

_POLL_S = 10


def check_revoked(world: World) -> None:
    """Check the synchronous revocations. Those of a server that is down are checked as soon as it starts."""
    for credential in world.credentials:
        if credential.status is Status.REVOKED and not credential.is_verified_gone and credential.mount.server.is_up:
            if credential.logs_in():
                raise Violation(f"revoked: {credential} logs in after a successful revocation")
            credential.is_verified_gone = True
            world.counts["revocations verified"] += 1


async def check_interrupted(credentials: Iterable[Credential]) -> None:
    """Check the leases of a failed revocation now, before a later step or their expiry hides a forgotten one."""
    for credential in credentials:
        if credential.mount.server.is_up and not credential.logs_in() and await lease_state(credential) == "held":
            raise Violation(f"agreement: the lease of {credential} is valid, but it cannot log in")


async def wait_for_none(world: World, find: Callable[[World], AsyncIterator[str]]) -> None:
    """Wait until a search finds no violation."""
    end_s = now_s() + SETTLE_S
    while violation := await anext(find(world), ""):
        if now_s() > end_s:
            raise Violation(violation)
        await asyncio.sleep(_POLL_S)


async def find_disagreements(world: World) -> AsyncIterator[str]:
    """Yield the differences between the servers and the clusters, which pending work may still resolve."""
    credentials = [credential for credential in world.credentials if credential.status is not Status.EXEMPT]
    states = {credential: await lease_state(credential) for credential in credentials}
    for credential, state in states.items():
        if state != "held" and credential.status is Status.VALID and now_s() < credential.expires_s:
            raise Violation(f"early end: the lease of {credential} is {state}")
        if state not in ("held", "gone") or (state == "held" and credential.status >= Status.QUEUED):
            yield f"obligation: the lease of {credential} is still {state}"
    for credential, state in states.items():
        if credential.logs_in() != (state == "held"):
            if state == "held" and credential.status is Status.VALID and now_s() < credential.expires_s:
                raise Violation(f"early end: {credential} cannot log in")
            yield f"agreement: the server disagrees that {credential} is {state}"
        world.counts[f"{state} leases compared"] += 1
    async for violation in find_wrong_passwords(world):
        yield violation


async def find_wrong_passwords(world: World) -> AsyncIterator[str]:
    """Of all static passwords that clients have received, exactly the served one must log in."""
    for mount in world.enabled_mounts:
        if mount.admin and not await _static_role_agrees(world, mount):
            yield f"rotation: {mount.static_user} does not log in with exactly its reported password"


async def lease_state(credential: Credential) -> str:
    lease = {"lease_id": credential.full_id}
    try:
        data = (await credential.site.retry("update", "sys/leases/lookup", lease)).data
    except NotFound:
        return "gone"
    return "expired" if data["state"] == "held" and data["ttl"] <= 0 else data["state"]


async def read_static_password(world: World, mount: Mount) -> str:
    response = await world.primary.retry("read", mount.route(mount.server.static_credentials_path))
    password = response.data["password"]
    if password not in mount.static_passwords:
        mount.static_passwords.append(password)
    return password


async def _static_role_agrees(world: World, mount: Mount) -> bool:
    current = await read_static_password(world, mount)
    accepted = [password for password in mount.static_passwords if mount.server.logs_in(mount.static_user, password)]
    if mount.retired_passwords.intersection(accepted):
        raise Violation(f"revived: a retired password of {mount.static_user} logs in again")
    world.counts["retired passwords compared"] += len(mount.retired_passwords)
    if accepted != [current]:
        return False
    mount.retired_passwords.update(set(mount.static_passwords) - {current})
    return True


async def find_leftovers(world: World) -> AsyncIterator[str]:
    """Once every mount is disabled, yield the leases and users that remain, also those that no client received."""
    for site in (world.primary, world.secondary):
        if counts := (await site.retry("read", "sys/leases/count", {"type": "all"})).data["counts"]:
            yield f"obligation: the {site.name} still has leases: {counts}"
    exempt = {credential.username for credential in world.credentials if credential.status is Status.EXEMPT}
    prefixes = tuple(f"v-{mount.name}-" for mount in world.mounts if not mount.was_forced)
    for server in world.servers:
        for user in server.users():
            if user.startswith(prefixes) and user not in exempt:
                yield f"orphan: the {server.name} user {user} has no lease"
