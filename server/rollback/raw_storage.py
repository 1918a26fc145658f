"""Vault's stored records, through `sys/raw`, for what no ordinary request can write."""

import base64
import json
from dataclasses import dataclass
from typing import Any

from holdfast.common.migration.versions import TESTED_ROLLBACKS, Version, format_releases
from holdfast.core.mounts.table import AUTH_PREFIX
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.report import Severity

DISABLED = "Vault's raw_storage_endpoint is not enabled"


def find_version_obstacle(version: Version) -> str:
    """Return why the records of a version must not be written, or "" if the tests cover their formats."""
    if version.is_among(TESTED_ROLLBACKS):
        return ""
    return f"sys/raw is used only with Vault {format_releases(TESTED_ROLLBACKS)}, and the target is {version}"


async def find_obstacle(area: Area) -> str:
    """Return why Vault's records must not be written, or "". Call it only if there is something to write."""
    vault = area.run.vault
    if obstacle := find_version_obstacle(await vault.version()):
        return obstacle
    if not await vault.has_raw_storage():
        return DISABLED
    if problem := await area.run.backup.find_obstacle():
        reason = f"secret IDs, plugin records and signing keys are copied back only after a backup, but {problem}"
        area.run.root.confirm(Severity.NOT_CARRIED, "no backup", "vault", reason)
        return "there is no backup of Vault"
    area.run.report.backup = str(area.run.backup.file)
    return ""


def is_addressable(key: str) -> bool:
    """Return whether a URL can name a storage key. Vault redirects or rejects the others."""
    return key.isprintable() and not {"", ".", ".."}.intersection(key.split("/"))


@dataclass(frozen=True)
class RawStorage:
    """The records of one mount in Vault. A preview writes nothing."""

    area: Area

    async def read(self, key: str) -> bytes | None:
        """Return a record's exact bytes, or None."""
        data = await self.area.run.vault.read(self._path(key), encoding="base64", compressed="false")
        return None if data is None else base64.b64decode(data["value"] or "")

    async def read_json(self, key: str) -> dict[str, Any]:
        """Return the fields of a record, or none if it does not exist."""
        return dict(json.loads(await self.read(key) or "{}"))

    async def walk(self, folder: str = "") -> list[str]:
        """Return all keys below a folder. A subfolder that no URL can name is returned instead of its keys."""
        keys = []
        for name in await self.area.run.vault.names(self._path(folder)):
            is_folder = name.endswith("/") and is_addressable(name[:-1])
            keys += await self.walk(folder + name) if is_folder else [folder + name]
        return keys

    async def write(self, key: str, value: bytes) -> None:
        """Store a record's exact bytes."""
        data = {"value": base64.b64encode(value).decode(), "encoding": "base64", "compression_type": ""}
        await self._change("POST", key, data)

    async def write_json(self, key: str, fields: dict[str, Any]) -> None:
        """Store a record."""
        await self.write(key, json.dumps(fields).encode())

    async def delete(self, key: str) -> None:
        """Delete a record."""
        await self._change("DELETE", key, None)

    async def reload(self) -> None:
        """Restart the mount's plugin, which discards what it has cached."""
        area = self.area
        await area.run.change("POST", f"{area.scope.path}sys/plugins/reload/backend", {"mounts": [area.mount_path]})

    async def _change(self, method: str, key: str, data: dict[str, str] | None) -> None:
        run = self.area.run
        if run.report.backup and not run.report.dry_run:
            await run.backup.save()
        await run.change(method, self._path(key), data, secret=True)

    def _path(self, key: str) -> str:
        area = self.area
        assert area.vault_uuid, "Vault has the mount"
        table = "auth" if area.mount_path.startswith(AUTH_PREFIX) else "logical"
        return f"sys/raw/{area.run.storage_prefixes[area.scope.path]}{table}/{area.vault_uuid}/{key}"
