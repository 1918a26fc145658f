"""Carries mounts. An imported mount is recognized by its UUID, which survives a move."""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from holdfast.core.mounts.table import AUTH_PREFIX, Kind, Mount
from holdfast.server.rollback.area import Area, Run
from holdfast.server.rollback.copiers import kinds
from holdfast.server.rollback.copiers.objects import Data
from holdfast.server.rollback.copiers.plugin_records import PluginRecords
from holdfast.server.rollback.copiers.tuning import carry_tuning, table_path
from holdfast.server.rollback.late_writes import may_delete_unversioned, may_disable_engine
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.vault import Rejected

BUILT_IN_TYPES = frozenset({"system", "cubbyhole", "identity", "token", "agent_registry"})

_POLL_S, _POLLS_MAX = 0.2, 3000


async def list_mounts(namespace: Area) -> dict[str, Data]:
    """Return the target's mounts by path, without the built-in ones."""
    engines, methods = await namespace.read_vault("sys/mounts") or {}, await namespace.read_vault("sys/auth") or {}
    entries = engines | {AUTH_PREFIX + path: entry for path, entry in methods.items()}
    return {path: entry for path, entry in entries.items() if entry["type"].removeprefix("ns_") not in BUILT_IN_TYPES}


async def carry_mounts(namespace: Area) -> list[Area]:
    """Disable, move, enable and tune the mounts of a namespace. Return those whose contents are to be carried."""
    run, areas = namespace.run, []
    mounts, present = (await run.snapshot.mounts(namespace.scope)).mounts, await list_mounts(namespace)
    uuids = {mount.uuid for mount in mounts.values()}
    for path, entry in list(present.items()):
        if entry["uuid"] in run.baseline.mounts and entry["uuid"] not in uuids:
            with namespace.carrying("mount", path):
                if await _disable_removed(namespace, path, entry):
                    del present[path]
    # A mount that moves may vacate the path of a new one.
    for path, mount in sorted(mounts.items(), key=lambda item: item[1].uuid not in run.baseline.mounts):
        with namespace.carrying("mount", path):
            if area := await _carry_mount(namespace, path, mount, present):
                areas.append(area)
    with namespace.carrying("mount", "auth/token/"):
        if tokens := (await namespace.read_vault("sys/auth") or {}).get("token/"):
            ours = (await namespace.read_holdfast("sys/auth") or {})["token/"]
            run.identifiers[ours["accessor"]] = tokens["accessor"]  # token roles create aliases too
            await carry_tuning(namespace, "auth/token/", "auth/token/", tokens, None)
    return areas


async def withhold_mount(area: Area, reason: str) -> None:
    """Make a mount unusable in Vault. No policy applies to a login, so an auth method is disabled."""
    if not area.mount_path.startswith(AUTH_PREFIX):
        area.deny("mount", "", reason, ["*"])
        return
    area.add(Severity.WITHHELD, "mount", "", f"{reason}, so the auth method is disabled, and its tokens are revoked")
    area.run.disabled.add(area.path)
    if area.vault_path is not None and _may_disable(area, "", area.imported_path):
        area.changed("delete", "mount", "")
        area.run.vacated.add(area.vault_path)
        path = table_path(area.vault_path.removeprefix(area.scope.path))  # Holdfast may have moved it
        await area.run.change("DELETE", area.scope.path + path)


def _has_left_out(run: Run, imported_path: str | None) -> bool:
    return imported_path is not None and any(name.startswith(imported_path) for name in run.baseline.left_out)


def _may_disable(area: Area, path: str, imported_path: str | None) -> bool:
    """Return whether an auth method may be disabled, which is the only way to stop its logins."""
    reason = "it must be disabled, which also deletes the objects in it that the import left out"
    return not _has_left_out(area.run, imported_path) or area.confirm(Severity.OVERWRITTEN, "auth method", path, reason)


async def _disable_removed(namespace: Area, path: str, entry: Data) -> bool:
    """Disable a mount that Holdfast no longer has, and return whether it is gone."""
    imported_path = namespace.run.baseline.mounts[entry["uuid"]]
    if path.startswith(AUTH_PREFIX):
        if not _may_disable(namespace, path, imported_path):
            return False
    elif _has_left_out(namespace.run, imported_path):
        reason = "it was disabled in Holdfast, but has objects that the import left out"
        namespace.deny("mount", path, reason, [f"{path}*"])
        return False
    elif not await may_disable_engine(replace(namespace.within(path), imported_path=imported_path), entry):
        return False
    namespace.changed("delete", "mount", path)
    namespace.run.vacated.add(namespace.path + path)
    await _discard_leases(namespace, path)
    await namespace.delete(table_path(path))
    return True


async def _discard_leases(namespace: Area, path: str) -> None:
    """Remove an engine's leases. `tokens.py` reports those whose credentials may still exist.

    Vault disables or moves an engine only after revoking them, which fails if Holdfast has rotated the root password.
    """
    if not path.startswith(AUTH_PREFIX):
        await namespace.write(f"sys/leases/revoke-force/{path}"[:-1])


async def _carry_mount(namespace: Area, path: str, mount: Mount, present: dict[str, Data]) -> Area | None:
    run, scope = namespace.run, namespace.scope
    at = next((at for at, entry in present.items() if entry["uuid"] == mount.uuid), None)
    if at is not None and mount.plugin is not None and mount.uuid in run.baseline.mounts:
        await _carry_plugin_mount(namespace, path, mount, at, present)
        return None
    if not kinds.is_known(mount):
        _report_uncarried(namespace, path, mount, at, f"the type {mount.type_name} cannot be carried")
        return None
    imported_path = run.baseline.mounts.get(mount.uuid) if at else None
    if at != path and path in present:
        other = present[path]
        is_foreign = other["uuid"] in run.baseline.mounts or namespace.was_left_out(path)
        if at or is_foreign or other["type"] not in (mount.type, mount.alias):
            reason = "Vault has another mount at this path: move that one, and run the command again"
            namespace.add(Severity.FAILED, "mount", path, reason)
            return None
        at = path  # an interrupted run has enabled it
    area = Area(run, scope, path, at and scope.path + at, imported_path, mount)
    if mount.kind is Kind.AUTH and any(governs_logins(pattern, area.path) for pattern in run.denied):
        await withhold_mount(area, "Vault cannot enforce a network rule on its logins")
        return None
    if at is None:
        await _enable(namespace, path, mount)
    elif at != path:
        await _move(namespace, at, path)
        present[path] = present.pop(at)
        at = at if run.report.dry_run else path
    if at is None and not run.report.dry_run:
        at, present[path] = path, (await list_mounts(namespace))[path]
    if at is None:
        return area
    entry = present[path]
    run.identifiers[mount.accessor] = entry["accessor"]
    area = Area(run, scope, path, scope.path + at, imported_path, mount, entry["uuid"])
    await carry_tuning(namespace, path, at, entry, mount)
    return await _upgrade_kv(namespace, area, entry) if is_versioned(mount) else area


async def _carry_plugin_mount(namespace: Area, path: str, mount: Mount, at: str, present: dict[str, Data]) -> None:
    """Bring an imported plugin mount up to date. at: its path in Vault."""
    run = namespace.run
    entry = present[at]
    area = Area(run, namespace.scope, path, namespace.path + at, run.baseline.mounts[mount.uuid], mount, mount.uuid)
    records = await PluginRecords.load(area)
    if obstacle := f"Vault has it at {at}" if at != path else await records.find_obstacle(area, entry):
        _report_uncarried(namespace, path, mount, at, f"{obstacle}, so the plugin's records are not copied back")
        return
    run.identifiers[mount.accessor] = entry["accessor"]
    await carry_tuning(namespace, path, path, entry, mount)
    await records.carry(area)


def _report_uncarried(namespace: Area, path: str, mount: Mount, at: str | None, cause: str) -> None:
    """Report a mount whose contents cannot be carried. at: the path of Vault's older copy."""
    namespace.add(Severity.NOT_CARRIED, "mount", path, f"{cause}: set it up")
    reason = "Vault's older copy lacks the deletions and restrictions since the cutover"
    if at is not None and mount.kind is Kind.AUTH:  # disabling it would destroy the only copy that Vault can use
        namespace.confirm(
            Severity.OPEN, "older auth method", at, f"{reason}, and accepts logins: repeat them, or disable it"
        )
    elif at is not None:
        namespace.deny("mount", at, reason, [f"{at}*"])


def governs_logins(pattern: str, mount_path: str) -> bool:
    """Return whether a denied path includes a login of an auth method."""
    login = f"{mount_path}login"
    is_above = pattern.endswith("*") and login.startswith(pattern[:-1])
    return is_above or pattern.startswith((login, f"{mount_path}oidc"))


def is_versioned(mount: Mount) -> bool:
    """Return whether a mount is KV version 2."""
    return mount.type == "kv" and mount.options.get("version") != "1"


async def _enable(namespace: Area, path: str, mount: Mount) -> None:
    options = {**mount.options, "version": "2"} if is_versioned(mount) else mount.options
    flags = {name: getattr(mount, name) for name in ("local", "seal_wrap", "external_entropy_access")}
    namespace.changed("create", "mount", path)
    await namespace.write(table_path(path), {"type": mount.type, "options": options, **flags})


async def _move(namespace: Area, old: str, new: str) -> None:
    namespace.changed("move", "mount", new)
    namespace.run.vacated.add(namespace.path + old)
    await _discard_leases(namespace, old)
    migration = (await namespace.write("sys/remount", {"from": old, "to": new})).get("migration_id")
    for _ in range(_POLLS_MAX if migration else 0):
        status = (await namespace.read_vault(f"sys/remount/status/{migration}") or {})["migration_info"]["status"]
        if status == "success":
            return
        if status == "failure":
            break
        await asyncio.sleep(_POLL_S)
    if migration:
        raise Rejected(500, f"it could not move the mount from {old}")


async def _upgrade_kv(namespace: Area, area: Area, entry: Mapping[str, Any]) -> Area | None:
    """Enable versioning in Vault if Holdfast did, and wait until the mount serves requests."""
    if (entry.get("options") or {}).get("version") != "2":
        if not await may_delete_unversioned(area, area.imported("")):
            return None
        area.changed("update", "mount", "")
        if area.run.report.dry_run:
            return Area(area.run, area.scope, area.mount_path, None, area.imported_path, area.mount)
        for name in area.imported(""):  # Vault would turn its outdated value into version 1
            await area.delete(name)
        await namespace.write(f"{table_path(area.mount_path)}/tune", {"options": {"version": "2"}})
    for attempt in range(_POLLS_MAX):
        try:
            await area.read_vault("config")
            break
        except Rejected as error:
            if error.status != 400 or attempt + 1 == _POLLS_MAX:
                raise
        await asyncio.sleep(_POLL_S)
    return area
