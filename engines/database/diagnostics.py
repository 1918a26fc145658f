"""The database engine's findings for `holdfast operator diagnose`."""

from __future__ import annotations

from collections.abc import AsyncIterator

from holdfast.core.plugin import StorageView, deleted_connections
from holdfast.core.plugin.diagnostics import Finding, risk_findings, stored_records
from holdfast.engines.database.drivers import Connections, is_allowed
from holdfast.engines.database.records import CONFIG, STATIC, Config, StaticRole, find
from holdfast.proto.errors import FailedPrecondition, InvalidArgument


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
    except FailedPrecondition as error:
        return [Finding(path, error.message, "install the driver's extra")]
