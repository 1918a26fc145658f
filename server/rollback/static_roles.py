"""Carries the static roles of the database and LDAP engines with the passwords that applications are using.

Vault's community edition has no parameter for such a password, so it is written through `sys/raw`. Without that
endpoint, Vault must rotate the password to know it.
"""

from __future__ import annotations

import asyncio
import base64
import json
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from holdfast.core.plugin.helpers.credentials import schedule
from holdfast.core.plugin.helpers.credentials.rotation import Rotated
from holdfast.engines.database.credential_types import RSA_KEY, TYPES
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.kinds import has_known_connection
from holdfast.server.rollback.objects import Data, Kind, carry_object, delete_removed, read_optional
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
    can_store, rotations = area.scope.is_root and await area.run.vault.has_raw_storage(), []
    for name, role in roles.items():
        with area.carrying(_NAME, kind.path + name):
            current = await read_optional(area, f"{credentials}/{name}")
            if not (current and area.was_left_out(name)) and await _set_password(
                area, kind.path + name, role, current, can_store=can_store
            ):
                rotations.append(name)
    if roles and can_store and not area.run.report.dry_run:
        # Vault schedules rotations in memory. An interrupted run may have stored a password without reloading.
        with area.carrying("mount", ""):
            await area.run.vault.send("POST", "sys/plugins/reload/backend", {"mounts": [area.path]})
            await asyncio.sleep(_RELOAD_S)  # Vault rebuilds its queue in the background, and an update needs it
    for name in roles:
        await carry_object(area, kind, name)
    for name in rotations:
        with area.carrying(_NAME, kind.path + name):
            await area.write(f"rotate-role/{name}")


async def _set_password(area: Area, path: str, role: Data, current: Data | None, *, can_store: bool) -> bool:
    """Give Vault a role's password if possible. Return whether Vault must rotate the role instead."""
    rotated = datetime.fromtimestamp(role["rotated"], UTC)
    field = role.get("credential_type") or "password"
    is_current = current is not None and current.get(field) == role["password"] and not role["next_password"]
    if current is not None and not is_current and parse_time(current.get("last_vault_rotation")) > rotated:
        area.add(Severity.NOT_CARRIED, _NAME, path, f"Vault has rotated it since: {_READ_AGAIN}")
        return False
    if is_current and (not can_store or (current or {}).get("rotation_period", 0) == role["rotation_period"]):
        return False
    area.changed("create" if current is None else "update", _NAME, path)
    if can_store and not role["next_password"]:
        if not area.run.report.dry_run:
            await _store(area, path.partition("/")[2], role, rotated)
        return False
    why = "its rotation was in progress" if role["next_password"] else "Vault's raw_storage_endpoint is not available"
    area.add(Severity.NOT_CARRIED, _NAME, path, f"{why}, so Vault rotates it: {_READ_AGAIN}")
    return current is not None  # creating a role rotates it


async def _store(area: Area, name: str, role: Data, rotated: datetime) -> None:
    """Change the password and the rotation times in Vault's record. A new record gets its settings afterwards."""
    vault, path = area.run.vault, f"sys/raw/logical/{area.vault_uuid}/static-role/{name}"
    stored = await _read_raw(area, path)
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
    if role["rotation_period"] or stored is None:
        account |= {"rotation_period": (role["rotation_period"] or _NEVER_S) * 10**9, "rotation_schedule": ""}
    await vault.send("POST", path, {"value": json.dumps(record)}, secret=True)


async def _read_raw(area: Area, path: str) -> Data | None:
    """Return one of Vault's stored records, or None."""
    data = await area.run.vault.read(path)
    return None if data is None else dict(json.loads(data["value"]))
