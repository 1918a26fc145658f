"""The database engine's findings for `holdfast operator diagnose`."""

from collections.abc import AsyncIterator, Mapping
from typing import Any

import msgspec

from holdfast.common.database_drivers import DRIVERS
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.diagnostics import Finding, risk_findings, stored_records
from holdfast.core.plugin.helpers import deleted_connections
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.engines.database.drivers import Connections, find_libraries, is_allowed
from holdfast.engines.database.records import CONFIG, STATIC, Binary, Config, StaticRole, find
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_OMITTED = "omitted"
"""Replaces a required secret that a read does not return."""


async def diagnose_mount(connections: Connections, view: StorageView) -> AsyncIterator[Finding]:
    """Yield the findings of one mount."""
    async for finding in deleted_connections.diagnose(view):
        yield finding
    async for name, stored in stored_records(view, CONFIG, Config):
        for finding in await _diagnose_connection(connections, f"{CONFIG}/{name}", stored):
            yield finding
    async for name, role in stored_records(view, STATIC, StaticRole):
        config = await find(view, CONFIG, role.db_name, Config)
        if config is None or not is_allowed(config, name):
            yield Finding(
                f"{STATIC}/{name}",
                "the role's connection does not exist or does not allow the role, so its password is neither returned"
                " nor rotated",
                f"add the role to allowed_roles in {CONFIG}/{role.db_name}, or delete the role",
                invalid=True,
            )


async def _diagnose_connection(connections: Connections, path: str, config: Config) -> list[Finding]:
    try:
        return risk_findings(path, await connections.all_risks(config))
    except InvalidArgument as error:
        return [Finding(path, error.message, f"write it again with a valid {error.field}", invalid=True)]
    except FailedPrecondition:  # a missing library, which the inventory reports for every node
        return []


def _connection_from_response(_kind: object, data: Mapping[str, Any]) -> Config:
    name = data["plugin_name"]
    if data.get("plugin_version") or name not in DRIVERS:
        return Config(plugin_name=name, binary=Binary("", ""))
    details = data["connection_details"]
    settings = {key: value for key, value in details.items() if key not in Config.__struct_fields__}
    attributes = {key: value for key, value in details.items() if value and key not in settings}
    return msgspec.structs.replace(Config(plugin_name=name, password=_OMITTED, settings=settings), **attributes)


INVENTORY = Inventory(
    StoredObjects(f"{CONFIG}/", Config, needs=find_libraries, rebuild=_connection_from_response),
    StoredObjects(f"{deleted_connections.FOLDER}/{CONFIG}/", Config, needs=find_libraries, rebuild=None),
)
