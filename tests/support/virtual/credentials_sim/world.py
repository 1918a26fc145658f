"""A primary, its DR secondary and its performance secondary, and the actions that all steps share."""

import asyncio
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from support.virtual.credentials_sim import releases
from support.virtual.credentials_sim.environment import Link
from support.virtual.credentials_sim.model import Credential, Mount, Snapshot
from support.virtual.credentials_sim.servers import Server
from support.virtual.credentials_sim.sites import Site
from support.virtual.replication_sim.environment import Trace, Violation
from support.virtual.replication_sim.world import BaseWorld, NotApplicable, describe

from holdfast.core.request import Response
from holdfast.proto.errors import HoldfastError, NotFound

NAMESPACES = ("", "team/")
TTL_S = (40, 86_400, 86_400)


def now_s() -> float:
    return asyncio.get_running_loop().time()


def uses_last_release(seed: int) -> bool:
    """Return whether a seed begins on the last release, and upgrades and downgrades its nodes."""
    return seed % 4 == 0


class World(BaseWorld):
    """The state of one run. In every third seed, the primary has three nodes."""

    def __init__(self, servers: Sequence[Server], link: Link, seed: int, folder: Path, trace: Trace) -> None:
        london = ("london",) if seed % 3 else ("london-a", "london-b", "london-c")
        super().__init__(seed, folder, trace, ("paris", "rome", *london))
        self.link = link
        self.servers = servers
        self.standby = Site("DR secondary", self.clusters[:1], self.rng)
        self.secondary = Site("secondary", self.clusters[1:2], self.rng)
        self.primary = Site("primary", self.clusters[2:], self.rng)
        self.mounts: list[Mount] = []
        self.credentials: list[Credential] = []
        self.snapshots: list[Snapshot] = []
        self.uses_last_release = uses_last_release(seed)

    async def start(self) -> None:
        for node in self.clusters:  # the founding version sets the feature level
            releases.install(node, releases.released if self.uses_last_release else releases.current)
        for site in (self.primary, self.standby, self.secondary):
            await site.initialize()
        vault_mode = self.chance(0.5)
        self.trace.add(f"Vault mode: {vault_mode}")
        await self.primary.request("update", "sys/config/vault-mode", {"enabled": vault_mode})
        # A snapshot whose keys were dropped would need a forced restore.
        await self.primary.request("update", "sys/rotate/config", {"keep_terms": 100})
        for site, mode in ((self.standby, "dr"), (self.secondary, "performance")):
            path = f"sys/replication/{mode}"
            await self.primary.request("update", f"{path}/primary/enable")
            activation = await self.primary.request("update", f"{path}/primary/secondary-token", {"id": mode})
            await site.request("update", f"{path}/secondary/enable", {"token": activation.data["token"]})
            site.nodes[0].shares = self.primary.nodes[0].shares + site.nodes[0].shares
        await asyncio.sleep(5)
        for site in (self.primary, self.secondary):
            site.vault_api = vault_mode

    def choose[T](self, candidates: Iterable[T]) -> T:
        if not (choices := list(candidates)):
            raise NotApplicable
        return self.rng.choice(choices)

    def choose_site(self) -> Site:
        return self.secondary if self.chance(0.3) else self.primary

    @property
    def enabled_mounts(self) -> list[Mount]:
        return [mount for mount in self.mounts if mount.path]

    async def send(
        self, site: Site, operation: str, path: str, data: dict[str, Any] | None = None, token: str = ""
    ) -> Response | None:
        """Send a request once. Return None if it fails, in which case it may still have an effect."""
        self.trace.add(f"  {site.name}: {operation} {path} {data or ''}")
        try:
            return await site.request(operation, path, data, token)
        except HoldfastError as error:
            self.trace.add(f"    {describe(error)}")
            if error.http_status == 500:
                raise Violation(f"internal error: {operation} {path}: {describe(error)}") from error
            return None

    async def issue(self, mount: Mount, site: Site, token: str = "", route: str = "creds/app") -> Credential | None:
        began_s = now_s()
        operation = "read" if route == "creds/app" else "update"
        response = await self.send(site, operation, mount.route(route), token=token)
        if response is None:
            return None
        credential = Credential(
            mount=mount,
            site=site,
            token=token,
            route=route,
            lease_id=response.lease_id.removeprefix(mount.namespace),
            username=response.data.get("username") or response.data["service_account_name"],
            password=response.data["password"],
            expires_s=began_s + response.lease_duration_s,
        )
        self.trace.add(f"    {credential}, for {response.lease_duration_s} s")
        self.credentials.append(credential)
        self.counts[f"{mount.server.name} credentials"] += 1
        return credential

    async def refresh_mounts(self) -> None:
        """Learn the mounts' paths, which a failed request may have changed, and wait for the secondary to agree."""
        for _ in range(60):
            paths = await _mount_paths(self.primary)
            if paths == await _mount_paths(self.secondary):
                for mount in self.mounts:
                    mount.path = paths.get(mount.name, "")
                    mount.last_path = mount.path or mount.last_path
                return
            await asyncio.sleep(1)
        raise Violation("progress: the secondary does not receive the mount table")


async def _mount_paths(site: Site) -> dict[str, str]:
    paths = {}
    for namespace in NAMESPACES:
        try:
            table = (await site.retry("read", f"{namespace}sys/mounts")).data
        except NotFound:
            continue
        paths |= {mount["description"]: path.removesuffix("/") for path, mount in table.items()}
    return paths
