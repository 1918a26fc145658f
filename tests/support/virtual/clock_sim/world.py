"""One cluster of whole nodes, with objects that a wrong clock could destroy and schedules that it could stall."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

from cryptography import x509
from support.virtual.replication_sim import cluster
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.database import PLUGIN
from support.virtual.replication_sim.environment import Trace, Violation
from support.virtual.replication_sim.runner import Result, simulate
from support.virtual.replication_sim.world import BaseWorld
from support.virtual.simulated_sites import create_members

from holdfast.auth.approle import ApproleMethod
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.engines.kv import KvEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import NotFound
from holdfast.server.snapshots.schedule import SnapshotSchedule
from holdfast.server.snapshots.snapshot_config import SnapshotSettings

HOUR_S = 3600
DAY_S = 24 * HOUR_S
YEAR_S = 365 * DAY_S

ROUND_S = 18
"""The time in which every background job runs."""

_PROTECTION = {"days": 7, "purge_protection": True}
_CERTIFICATE = {"subject": "CN=example.com", "key_type": "ec", "content_type": "application/x-pem-file"}
_SETUP: dict[str, dict[str, Any]] = {
    **{f"sys/mounts/{name}": {"type": name} for name in ("transit", "pki", "database")},
    "sys/auth/approle": {"type": "approle"},
    "auth/approle/role/app": {"secret_id_ttl": "30m"},
    "auth/approle/role/app/secret-id": {},
    "auth/token/create-orphan": {"policies": ["default"], "ttl": "30m"},
    "secret/config": {"recovery_window": "168h", "purge_protection": True},
    "secret/data/deleted": {"data": {"value": "1"}},
    "secret/data/rotated": {"data": {"value": "1"}},
    "secret/rotators/default": {"type": "password"},
    "secret/rotation/rotated": {"after_days": 1, "immediately": False},
    "transit/config/recovery": _PROTECTION,
    "transit/versions/deleted": {"type": "aes256-gcm96"},
    "transit/keys/rotated": {"auto_rotate_period": "24h"},
    "pki/root/generate/internal": {"common_name": "Root", "key_type": "ec", "ttl": "700h"},
    "pki/roles/web": {"allow_any_name": True, "key_type": "ec", "ttl": "24h"},
    "pki/config/auto-tidy": {"enabled": True, "tidy_cert_store": True, "tidy_revoked_certs": True},
    "pki/managed/certificates/deleted": _CERTIFICATE,
    "database/config/main": {"plugin_name": PLUGIN, "connection_url": "postgresql://database/", "allowed_roles": ["*"]},
    "database/roles/app": {"db_name": "main", "creation_statements": "SET {{name}} {{password}}", "default_ttl": "30m"},
    "database/static-roles/fixed": {"db_name": "main", "username": "fixed", "rotation_period": "24h"},
}
_DELETED = {
    "secret/metadata/deleted": "secret/metadata/deleted",
    "transit/versions/deleted": "transit/deleted/deleted",
    "pki/managed/certificates/deleted": "pki/managed/deleted/deleted",
}
"""Where each object is deleted, and where it can be seen until it is purged."""


class World(BaseWorld):
    """`clusters` are the nodes of the one cluster."""

    def __init__(self, count: int, seed: int, folder: Path, trace: Trace) -> None:
        super().__init__(seed, folder, trace, "abcde"[:count])
        self._backups = folder / "backups"
        for node in self.clusters:
            node.engines += (TransitEngine, PkiEngine)
            node.settings["snapshots"] = SnapshotSettings(
                target=str(self._backups), interval="10s", keep=100, keep_for="30m"
            )

    async def start(self) -> None:
        self.token = (await create_members(self.clusters, {}))[0].token

    async def create_objects(self) -> None:
        for path, data in _SETUP.items():
            await self.send("update", path, **data)
        for path in _DELETED:
            await self.send("delete", path)
        await self.send("read", "database/creds/app")
        issued = await self.send("update", "pki/issue/web", common_name="example.com")
        await self.send("update", "pki/revoke", serial_number=issued["serial_number"])
        assert await self.wait_until(self.list_backups, ROUND_S)
        self._first_backup = min(self.list_backups())

    @property
    def leader(self) -> Cluster:
        for node in self.clusters:
            if node.node is not None and node.node.consensus.raft.leads():
                return node
        raise Violation("service: no node leads")

    @property
    def followers(self) -> list[Cluster]:
        return [node for node in self.clusters if node is not self.leader]

    async def send(self, operation: str, path: str, node: Cluster | None = None, /, **data: Any) -> Any:
        return (await (node or self.leader).request(operation, path, data, token=self.token, timeout_s=15)).data

    def set_clocks(self, nodes: Iterable[Cluster], error_s: float) -> None:
        for node in nodes:
            self.trace.add(f"the clock of {node} is ahead by {error_s} s")
            node.clock_error_s = error_s

    async def restart(self, nodes: list[Cluster]) -> None:
        for node in nodes:
            self.trace.add(f"{node} restarts")
            node.crash()
        for node in nodes:
            await node.start()
        await asyncio.sleep(5)
        for node in nodes:
            await node.unseal()

    def list_backups(self) -> set[str]:
        return {file.name for file in self._backups.glob("*.hfsnap")}

    def list_records(self) -> set[bytes]:
        return {key for key, _ in self.leader.state.stored_after(b"")}

    async def list_retained(self) -> set[str]:
        """Return what still exists of the objects that only a purge, a tidy or pruning removes."""
        crl = x509.load_pem_x509_crl((await self.send("read", "pki/cert/crl"))["certificate"].encode())
        exists = {path: await self._exists("read", path) for path in _DELETED.values()}
        exists["the secret ID"] = await self.leader.run(self._has_secret_id())
        exists["the CRL entry"] = len(crl) > 0
        exists["the first backup"] = self._first_backup in self.list_backups()
        return {name for name, is_retained in exists.items() if is_retained}

    async def _has_secret_id(self) -> bool:
        """Read storage, because the list omits a secret ID that has expired."""
        txn = self.leader.running_node().requests.core.transaction()
        view = txn.view((await mount_table(txn, ROOT)).mounts["auth/approle/"].records(ROOT))
        return any([await view.list(f"secret/{role}id") for role in await view.list("secret")])

    async def _exists(self, operation: str, path: str) -> bool:
        try:
            return (await self.send(operation, path)).get("keys") != []
        except NotFound:
            return False

    async def read_schedules(self) -> dict[str, object]:
        """Return for each schedule a value that changes when it runs."""
        return {
            "backups": self.list_backups(),
            "static role": self.database.passwords["fixed"],
            "KV rotation": (await self.send("read", "secret/data/rotated"))["data"],
            "transit rotation": (await self.send("read", "transit/keys/rotated"))["latest_version"],
            "auto-tidy": (await self.send("read", "pki/tidy-status"))["time_started"],
        }


def run_world(scenario: Callable[[World], Awaitable[None]], count: int, seed: int) -> Result:
    with ExitStack() as stack:
        # Lease expiration would take a longer pause for a suspension, and wait.
        stack.enter_context(mock.patch.object(cluster, "_SLOW_JOBS", ("deferred writes",)))
        for plugin in (KvEngine, TransitEngine, PkiEngine, ApproleMethod):
            stack.enter_context(mock.patch.object(plugin, "period_s", 5))
        stack.enter_context(mock.patch.object(SnapshotSchedule, "_verify", mock.AsyncMock()))  # it needs a real disk
        return simulate(seed, partial(World, count), scenario, "simulate-clocks")
