"""What clients and operators do with mounts and credentials."""

from collections.abc import Iterable

from support.virtual.credentials_sim import checks
from support.virtual.credentials_sim.faults import disturbed, wait
from support.virtual.credentials_sim.model import Credential, Mount, Status
from support.virtual.credentials_sim.servers import INITIAL_PASSWORD, Server
from support.virtual.credentials_sim.world import NAMESPACES, TTL_S, World, now_s
from support.virtual.replication_sim.environment import Violation

from holdfast.proto.errors import NotFound

_PATHS = ("a", "b", "group/c", "group/d")
"""Few paths, so that a mount often takes the former path of another."""


def _free_path(world: World, namespace: str) -> str:
    used = {mount.path for mount in world.mounts if mount.namespace == namespace}
    return world.choose(path for path in _PATHS if path not in used)


def _choose_mount(world: World) -> Mount:
    """Prefer the mounts that have credentials."""
    leased = [credential.mount for credential in world.credentials if credential.status < Status.REVOKED]
    return world.choose(mount for mount in world.mounts + leased if mount.path)


def _advance(credentials: Iterable[Credential], status: Status) -> None:
    for credential in credentials:
        credential.advance(status)


# Mounts and their configuration


async def enable_mount(world: World, server: Server | None = None) -> None:
    server = server or world.choose(server for server in world.servers if server.is_up)
    namespace = world.choose(NAMESPACES)
    mount = Mount(world.unique("m"), server, namespace, _free_path(world, namespace))
    world.trace.add(f"  {mount.route('')} is {mount.name}, for {server.name}")
    if namespace and not await _has_namespace(world):
        await world.primary.retry("update", "sys/namespaces/team")
    settings = {"type": server.engine, "description": mount.name}
    await world.primary.retry("update", f"{namespace}sys/mounts/{mount.path}", settings)
    world.mounts.append(mount)
    await configure(world, mount)
    server.add_user(mount.static_user)
    mount.static_passwords.append(INITIAL_PASSWORD)
    role = server.static_role(mount.static_user) | {"rotation_period": world.choose([90, 86_400])}
    await world.primary.retry("update", mount.route(server.static_role_path), role)
    if server.engine == "ldap":
        account = f"shared-{mount.name}"
        server.add_user(account)
        library = {"service_account_names": [account], "ttl": world.choose(TTL_S)}
        await world.primary.retry("update", mount.route("library/app"), library)


async def _has_namespace(world: World) -> bool:
    try:
        await world.primary.retry("read", "sys/namespaces/team")
    except NotFound:
        return False
    return True


async def configure(world: World, mount: Mount | None = None) -> None:
    """Write the role, and recreate a deleted connection with a new user."""
    mount = mount or world.choose(mount for mount in world.enabled_mounts if mount.server.is_up)
    server = mount.server
    world.trace.add(f"  {mount.route('')} is configured")
    if not mount.admin:
        mount.admin = world.unique("admin")
        server.add_user(mount.admin)
        connection = server.connection(mount.admin, mount.username_template)
        await world.primary.retry("update", mount.route(server.connection_path), connection)
    role = server.role(mount.username_template) | {"default_ttl": world.choose(TTL_S)}
    await world.primary.retry("update", mount.route(server.role_path), role)
    mount.has_role = True


async def delete_connection(world: World) -> None:
    mount = _choose_mount(world)
    site = world.choose_site()
    mount.admin = ""
    await disturbed(world, site, mount, world.send(site, "delete", mount.route(mount.server.connection_path)))


async def delete_role(world: World) -> None:
    mount = _choose_mount(world)
    site = world.choose_site()
    mount.has_role = False
    await disturbed(world, site, mount, world.send(site, "delete", mount.route(mount.server.role_path)))


async def move_mount(world: World) -> None:
    mount = _choose_mount(world)
    site = world.choose_site()
    paths = {"from": mount.path, "to": _free_path(world, mount.namespace)}
    await disturbed(world, site, mount, world.send(site, "update", f"{mount.namespace}sys/remount", paths))


async def disable_mount(world: World, mount: Mount | None = None) -> None:
    mount = mount or _choose_mount(world)
    await _remove(world, f"{mount.namespace}sys/mounts/{mount.path}", [mount])


async def delete_namespace(world: World) -> None:
    mounts = [mount for mount in world.mounts if mount.namespace and mount.last_path]
    await _remove(world, "sys/namespaces/team", mounts)
    if not await _has_namespace(world):
        for mount in mounts:
            mount.last_path = ""


async def _remove(world: World, path: str, mounts: list[Mount]) -> None:
    """A failed removal may be repeated, as Terraform and the SDK do."""
    site = world.choose_site()
    response = await disturbed(world, site, world.choose(mounts), world.send(site, "delete", path))
    if response is None and world.chance(0.5):
        response = await world.send(site, "delete", path)
    covered = [credential for credential in world.credentials if credential.mount in mounts]
    if response is not None:
        _advance(covered, Status.REVOKED)
        checks.check_revoked(world)
    await world.refresh_mounts()
    _advance(covered, Status.UNCERTAIN if any(mount.path for mount in mounts) else Status.QUEUED)


# Rotation


async def rotate_root(world: World) -> None:
    mount = world.choose(mount for mount in world.enabled_mounts if mount.admin)
    site = world.choose_site()
    request = world.send(site, "update", mount.route(mount.server.rotate_root_path))
    if await disturbed(world, site, mount, request) and mount.server.logs_in(mount.admin, INITIAL_PASSWORD):
        raise Violation(f"rotation: {mount.admin} logs in with its old password")


async def rotate_static_role(world: World) -> None:
    mount = world.choose(mount for mount in world.enabled_mounts if mount.admin)
    site = world.choose_site()
    password = await checks.read_static_password(world, mount)
    request = world.send(site, "update", mount.route("rotate-role/app"))
    if await disturbed(world, site, mount, request) and mount.server.logs_in(mount.static_user, password):
        raise Violation(f"rotation: {mount.static_user} logs in with its old password")


# Leases


async def issue(world: World) -> None:
    mount = world.choose(world.enabled_mounts)
    site = world.choose_site()
    token = (await site.retry("update", "auth/token/create")).auth["client_token"]
    route = "library/app/check-out" if mount.server.engine == "ldap" and world.chance(0.3) else "creds/app"
    await disturbed(world, site, mount, world.issue(mount, site, token, route))


def _choose_credential(world: World) -> Credential:
    return world.choose(credential for credential in world.credentials if credential.status < Status.REVOKED)


async def renew(world: World) -> None:
    credential = _choose_credential(world)
    increment_s = world.choose(TTL_S)
    began_s = now_s()
    credential.expires_s = min(credential.expires_s, began_s + increment_s - 1)
    lease = {"lease_id": credential.lease_id, "increment": increment_s}
    request = world.send(credential.site, "update", f"{credential.mount.namespace}sys/leases/renew", lease)
    if response := await disturbed(world, credential.site, credential.mount, request):
        credential.expires_s = began_s + response.lease_duration_s


async def revoke_lease(world: World) -> None:
    credential = _choose_credential(world)
    await _revoke(world, credential, f"revoke/{credential.lease_id}", [credential])


async def revoke_during_outage(world: World) -> None:
    credential = _choose_credential(world)
    credential.mount.server.kill()
    await _revoke(world, credential, f"revoke/{credential.lease_id}", [credential])
    await wait(world)


async def revoke_prefix(world: World) -> None:
    credential = _choose_credential(world)
    prefix = _choose_prefix(world, credential)
    namespace = credential.mount.namespace
    everywhere = [other for other in world.credentials if other.mount.namespace == namespace and other.is_under(prefix)]
    for sample in {other.site.name: other for other in (credential, *everywhere)}.values():
        if await _revoke(world, sample, f"revoke-prefix/{prefix}", _covered(world, sample, prefix)):
            _advance(everywhere, Status.REVOKED)
            return


async def _revoke(world: World, credential: Credential, route: str, covered: list[Credential]) -> bool:
    """Return whether a synchronous revocation has succeeded."""
    sync = world.chance(0.7)
    request = world.send(credential.site, "update", f"{credential.mount.namespace}sys/leases/{route}", {"sync": sync})
    were_valid = [other for other in covered if other.status is Status.VALID]
    _advance(covered, Status.UNCERTAIN)
    if await disturbed(world, credential.site, credential.mount, request):
        _advance(covered, Status.REVOKED if sync else Status.QUEUED)
        return sync
    await checks.check_interrupted(were_valid)
    return False


async def force_revocation(world: World) -> None:
    credential = _choose_credential(world)
    prefix = _choose_prefix(world, credential)
    namespace = credential.mount.namespace
    _advance(_covered(world, credential, prefix), Status.EXEMPT)
    for mount in world.mounts:  # the prefix may cover leases that no client received
        mount.was_forced |= mount.namespace == namespace
    await world.send(credential.site, "update", f"{namespace}sys/leases/revoke-force/{prefix}")


def _choose_prefix(world: World, credential: Credential) -> str:
    path = credential.lease_id.rpartition("/")[0]
    if credential.mount.last_path and world.chance(0.7):
        path = f"{credential.mount.last_path}/{credential.route}"
    segments = path.split("/")
    return "/".join(segments[: world.rng.randint(1, len(segments))])


def _covered(world: World, credential: Credential, prefix: str) -> list[Credential]:
    """Return the credentials under a prefix, in the cluster and the namespace of one of them."""
    return [
        other
        for other in world.credentials
        if other.site is credential.site
        and other.mount.namespace == credential.mount.namespace
        and other.is_under(prefix)
    ]


async def revoke_token(world: World) -> None:
    credential = world.choose(credential for credential in world.credentials if credential.token)
    request = world.send(credential.site, "update", "auth/token/revoke-self", token=credential.token)
    response = await disturbed(world, credential.site, credential.mount, request)
    credential.advance(Status.QUEUED if response else Status.UNCERTAIN)
