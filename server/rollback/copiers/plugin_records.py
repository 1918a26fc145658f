"""Copies back the storage of an imported plugin mount. The plugin wrote it, so it has the same format in Vault."""

import base64
import re
from collections.abc import Iterable

from holdfast.common.content_digest import content_digest
from holdfast.core.binary.storage import key_of
from holdfast.server.rollback import raw_storage
from holdfast.server.rollback.area import Area, for_each
from holdfast.server.rollback.copiers.objects import Data
from holdfast.server.rollback.raw_storage import RawStorage
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.vault import Rejected
from holdfast.storage.paths import local_path

_KIND = "plugin record"


class PluginRecords:
    """The records of a plugin mount in Holdfast, compared with those of the import."""

    def __init__(self, values: dict[str, bytes], imported: Iterable[str]) -> None:
        self._values = values
        self._imported = frozenset(imported)
        """The digests of the imported records. Their keys are not known."""
        self._written = {key for key, value in values.items() if not self._is_imported(key, value)}
        self._has_replaced_any = len(values) - len(self._written) < len(self._imported)
        """Whether Holdfast has changed or deleted an imported record."""
        self.is_changed = bool(self._written) or self._has_replaced_any

    @classmethod
    async def load(cls, area: Area) -> PluginRecords:
        """Read a mount's records from the snapshot."""
        snapshot = area.run.snapshot
        values = {}
        for root in dict.fromkeys((area.prefix, local_path(area.prefix))):
            async for name in snapshot.walk(root, "data"):
                key = "/".join(map(key_of, name.split("/")))
                values[key] = await snapshot.transaction().get(f"{root}/data/{name}") or b""
        return cls(values, area.imported("records/"))

    async def find_obstacle(self, area: Area, entry: Data) -> str:
        """Return why Vault's records cannot be brought up to date, or "". entry: from Vault's mount table."""
        assert area.mount is not None
        assert area.mount.plugin is not None
        if not self.is_changed:
            return ""
        if obstacle := await raw_storage.find_obstacle(area):
            return obstacle
        if len(set(filter(None, (area.mount.plugin.running_sha256, entry.get("running_sha256"))))) > 1:
            return "Vault runs another build of the plugin, which may not read these records"
        if not all(map(raw_storage.is_addressable, await self._list_differing(area))):
            return "sys/raw cannot name one of its storage keys"
        return ""

    async def carry(self, area: Area) -> None:
        """Repeat Holdfast's writes and deletions in Vault, restart the plugin, and read through it."""
        if not self.is_changed:
            return
        await for_each(await self._list_differing(area), lambda key: self._carry_record(area, key))
        await RawStorage(area).reload()
        if not area.run.report.dry_run:
            await _read_back(area, self._written)

    def _is_imported(self, key: str, value: bytes) -> bool:
        return content_digest({"key": key, "value": base64.b64encode(value).decode()}) in self._imported

    async def _list_differing(self, area: Area) -> list[str]:
        """Return the keys that Holdfast has written, or may have deleted."""
        theirs = await RawStorage(area).walk() if self._has_replaced_any else []
        return sorted(self._written | (set(theirs) - self._values.keys()))

    async def _carry_record(self, area: Area, key: str) -> None:
        raw = RawStorage(area)
        ours = self._values.get(key)
        name = content_digest(key)[:12]  # a plugin may use a credential as a key
        with area.carrying(_KIND, name):
            if (theirs := await raw.read(key)) == ours:
                return
            if theirs is not None and not self._is_imported(key, theirs):
                reason = "the plugin has written records in Vault since the import's snapshot, which are discarded"
                if not area.confirm(Severity.OVERWRITTEN, "plugin records", "", reason):
                    return
            if ours is None:
                area.changed("delete", _KIND, name)
                await raw.delete(key)
            else:
                area.changed("create" if theirs is None else "update", _KIND, name)
                await raw.write(key, ours)


async def _read_back(area: Area, keys: Iterable[str]) -> None:
    """Have the plugin list its objects, and read those that are named like a written record. Raises Rejected.

    Only a route that can also delete counts as an object's, because another read may issue a credential.
    """
    names = {key.rpartition("/")[2] for key in keys}
    document = (await area.run.vault.send("GET", area.path, query={"help": 1})).get("openapi") or {}
    for route, operations in (document.get("paths") or {}).items():
        match = re.fullmatch(r"/([^{}]+?)(/?\{\w+\})?/?", route)
        if match is None or not {"get", "delete"} <= operations.keys():
            continue
        folder = match[1]
        try:
            paths = [f"{folder}/{name}" for name in await area.list_vault(folder)] if match[2] else [folder]
            for path in paths:
                if path.rpartition("/")[2] in names:
                    await area.read_vault(path)
        except Rejected as error:
            if error.status >= 500:
                reason = f"Vault's plugin returned status {error.status} for records that were copied back: see its log"
                area.confirm(Severity.NOT_CARRIED, "unreadable plugin records", folder, reason)
