"""Decides what Vault can keep using of the mounts and database connections of binary plugins."""

from __future__ import annotations

import base64

from holdfast.common.content_digest import content_digest
from holdfast.core.binary.storage import key_of
from holdfast.core.mounts.table import Mount
from holdfast.core.plugin.records import find
from holdfast.engines.database.binary.details import readable
from holdfast.engines.database.credential_types import CERTIFICATE
from holdfast.engines.database.records import Config
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.objects import Data, read_optional
from holdfast.storage.paths import local_path


async def is_as_imported(namespace: Area, mount: Mount) -> bool:
    """Return whether a mount is a plugin's, and has exactly the records that the import stored."""
    run, prefix, digests = namespace.run, mount.records(namespace.scope), set()
    if mount.plugin is None or mount.uuid not in run.baseline.mounts:
        return False
    for root in {prefix, local_path(prefix)}:
        async for name in run.snapshot.walk(root, "data"):
            value = await run.snapshot.transaction().get(f"{root}/data/{name}") or b""
            key = "/".join(map(key_of, name.split("/")))
            digests.add(content_digest({"key": key, "value": base64.b64encode(value).decode()}))
    return digests == set(run.baseline.below(f"{run.baseline.mounts[mount.uuid]}records/"))


async def can_carry(area: Area, path: str, connection: str) -> bool:
    """Return whether Vault has a connection with the same plugin. path: the connection or one of its roles."""
    ours, theirs = await area.record(f"config/{connection}"), await read_optional(area, f"config/{connection}") or {}
    has_ca_key = (await area.record(path)).get("credential_type") == CERTIFICATE  # no read returns it
    return ours["plugin_name"] == theirs.get("plugin_name") and not has_ca_key


async def secret_details(area: Area, path: str) -> Data:
    """Return the details of a plugin's connection that a read omits, other than its password."""
    config = await find(area.view(), path, Config)
    if config is None or config.binary is None:
        return {}
    return {name: config.settings[name] for name in config.settings.keys() - readable(config).keys()}
