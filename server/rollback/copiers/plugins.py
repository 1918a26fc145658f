"""Decides what Vault can keep using of the database connections of binary plugins."""

from holdfast.core.plugin.records import find
from holdfast.engines.database.binary.details import readable
from holdfast.engines.database.credential_types import CERTIFICATE
from holdfast.engines.database.records import Config
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers.objects import Data, read_optional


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
