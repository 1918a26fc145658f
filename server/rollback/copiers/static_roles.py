"""Carries the static roles of the database and LDAP engines with the passwords that applications are using.

Vault's community edition has no parameter for such a password, so it is written through `sys/raw`. Without that
endpoint, Vault must rotate the password to know it.
"""

import asyncio
import base64
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from holdfast.core.plugin.helpers.credentials import schedule
from holdfast.core.plugin.helpers.credentials.rotation import Rotated
from holdfast.engines.database.credential_types import RSA_KEY, TYPES
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers.kinds import has_known_connection
from holdfast.server.rollback.copiers.objects import Data, Kind, carry_object, delete_removed, read_optional
from holdfast.server.rollback.raw_storage import DISABLED, RawStorage
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.snapshot import parse_time

_NAME = "static role"
_IGNORED = frozenset({"skip_import_rotation"})
_KINDS = {
    "database": (Kind("static-roles/", _NAME, ignored=_IGNORED, is_prepared=True), "static-creds"),
    "ldap": (Kind("static-role/", _NAME, ignored=_IGNORED, is_prepared=True), "static-cred"),
}
_READ_AGAIN = "applications must read the password again"
_NEVER_S = 100 * 365 * 86_400
_RELOAD_S = 1.0


async def carry_static_roles(area: Area) -> None:
    """Bring the static roles of a mount up to date. Their connections must exist."""
    assert area.mount is not None
    kind, credentials = _KINDS[area.mount.type]
    await delete_removed(area, kind)
    roles = {name: await area.record(kind.path + name) for name in await area.records(kind.path[:-1])}
    roles = {name: role for name, role in roles.items() if role["password"] or not area.was_imported(kind.path + name)}
    if area.mount.type == "database":
        roles = {name: role for name, role in roles.items() if await has_known_connection(area, kind.path + name)}
    obstacle = await _find_obstacle(area)
    writes_before = area.run.report.writes
    rotations = []
    for name, role in roles.items():
        with area.carrying(_NAME, kind.path + name):
            current = await read_optional(area, f"{credentials}/{name}")
            if not (current and area.was_left_out(name)) and await _set_password(
                area, kind.path + name, role, current, obstacle
            ):
                rotations.append(name)
    may_have_stored = area.run.report.writes > writes_before or area.run.is_resumed
    if roles and may_have_stored and not obstacle and not area.run.report.dry_run:
        # Vault schedules rotations in memory. An interrupted run may have stored a password without reloading.
        with area.carrying("mount", ""):
            await RawStorage(area).reload()
            await asyncio.sleep(_RELOAD_S)  # Vault rebuilds its queue in the background, and an update needs it
    for name in roles:
        await carry_object(area, kind, name)
    for name in rotations:
        with area.carrying(_NAME, kind.path + name):
            await area.write(f"rotate-role/{name}")


async def _find_obstacle(area: Area) -> str:
    """Return why no password can be stored, or "". Any version will do: the alternative changes passwords in use."""
    if area.vault_path is not None and area.scope.path not in area.run.storage_prefixes:
        return "the target does not say where it stores this namespace"
    return "" if await area.run.vault.has_raw_storage() else DISABLED


async def _set_password(area: Area, path: str, role: Data, current: Data | None, obstacle: str) -> bool:
    """Give Vault a role's password if possible. Return whether Vault must rotate the role instead."""
    rotated = datetime.fromtimestamp(role["rotated"], UTC)
    field = role.get("credential_type") or "password"
    is_current = current is not None and current.get(field) == role["password"] and not role["next_password"]
    if current is not None and not is_current and parse_time(current.get("last_vault_rotation")) > rotated:
        area.add(Severity.NOT_CARRIED, _NAME, path, f"Vault has rotated it since: {_READ_AGAIN}")
        return False
    if is_current and (obstacle or (current or {}).get("rotation_period", 0) == role["rotation_period"]):
        return False
    area.changed("create" if current is None else "update", _NAME, path)
    if not obstacle and not role["next_password"]:
        if not await area.run.backup.find_obstacle():
            area.run.report.backup = str(area.run.backup.file)
        if not area.run.report.dry_run:
            await _store(area, path.partition("/")[2], role, rotated)
        return False
    why = "its rotation was in progress" if role["next_password"] else obstacle
    area.add(Severity.NOT_CARRIED, _NAME, path, f"{why}, so Vault rotates it: {_READ_AGAIN}")
    return current is not None  # creating a role rotates it


async def _store(area: Area, name: str, role: Data, rotated: datetime) -> None:
    """Change the password and the rotation times in Vault's record. A new record gets its settings afterwards."""
    raw = RawStorage(area)
    path = f"static-role/{name}"
    stored = await raw.read_json(path)
    record: dict[str, Any] = stored or {"name": name, "db_name": role.get("db_name", ""), "static_account": {}}
    account = record["static_account"]
    due = schedule.change_at(msgspec.convert(role, Rotated), area.run.snapshot.runtime.now().timestamp())
    account |= {name: role[name] for name in ("username", "dn", "password", "last_password") if name in role}
    if role.get("credential_type") == RSA_KEY:
        account["private_key"] = base64.b64encode(account.pop("password").encode()).decode()
        record["credential_type"] = TYPES.index(RSA_KEY)
    # With a later time, Vault discards a rotation that it has attempted since it was restarted.
    account["last_vault_rotation"] = (rotated + timedelta(milliseconds=1)).isoformat()
    account["next_vault_rotation"] = datetime.fromtimestamp(due, UTC).isoformat()
    if role["rotation_period"] or not stored:
        account |= {"rotation_period": (role["rotation_period"] or _NEVER_S) * 10**9, "rotation_schedule": ""}
    await raw.write_json(path, record)
