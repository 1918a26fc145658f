"""Creates, deletes and locks the target's namespaces."""

from collections.abc import Sequence

from holdfast.common.migration.versions import VAULT
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.server.rollback.area import Area, Run
from holdfast.server.rollback.copiers.objects import Data
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.vault import Rejected

_UNSUPPORTED = "the target does not support namespaces, so nothing in or below this one exists there"


async def carry_namespaces(run: Run) -> list[Area]:
    """Create and delete namespaces. Return those that the target has, parents first."""
    table, areas = await stored_namespaces(run.snapshot.transaction()), dict[str, Area]()
    for scope in table.scopes():
        parent_path, _, name = f"/{scope.path}"[:-1].rpartition("/")
        parent = areas.get(f"{parent_path}/"[1:])
        if scope.is_root:
            areas[""] = run.root
        elif parent is not None and (area := await _carry_namespace(parent, scope, name)):
            areas[scope.path] = area
    for area in areas.values():
        for name in area.imported("sys/namespaces/"):
            if f"{area.path}{name}/" not in table.by_path and await area.read_vault(f"sys/namespaces/{name}"):
                with area.carrying("namespace", name):
                    area.changed("delete", "namespace", name)
                    await area.delete(f"sys/namespaces/{name}")
    return list(areas.values())


async def _carry_namespace(parent: Area, scope: Scope, name: str) -> Area | None:
    path = f"sys/namespaces/{name}"
    imported_path = scope.path if parent.was_imported(path) else None
    try:
        if (entry := await parent.read_vault(path)) is not None:
            if entry.get("locked"):
                reason = "nothing in or below it can be updated or revoked: unlock it for the rollback"
                parent.confirm(Severity.OPEN, "locked namespace", name, reason)
                return None
            _record_storage(parent.run, scope, entry)
            return Area(parent.run, scope, "", scope.path, imported_path)
        # The community edition declares the route, and rejects only the write, which a preview does not send.
        if parent.run.report.dry_run and (await parent.run.vault.version()).product == VAULT:
            parent.add(Severity.NOT_CARRIED, "namespace", name, _UNSUPPORTED)
            return None
        if parent.vault_path is not None:
            await parent.run.vault.parameters(parent.vault_path + path)
        metadata = await parent.run.snapshot.record(parent.scope.shared(f"namespace/{name}"))
        entry = await parent.write(path, {"custom_metadata": metadata.get("custom_metadata") or {}})
        _record_storage(parent.run, scope, entry)
    except Rejected, KeyError:
        parent.add(Severity.NOT_CARRIED, "namespace", name, _UNSUPPORTED)
        return None
    parent.changed("create", "namespace", name)
    return Area(parent.run, scope, "", None if parent.run.report.dry_run else scope.path, None)


def _record_storage(run: Run, scope: Scope, entry: Data) -> None:
    if uuid := entry.get("uuid"):  # only OpenBao has it
        run.storage_prefixes[scope.path] = f"namespaces/{uuid}/"


async def lock_namespaces(namespaces: Sequence[Area]) -> None:
    """Lock the namespaces that are locked in Holdfast, children first."""
    table = await stored_namespaces(namespaces[0].run.snapshot.transaction())
    for area in reversed(namespaces[1:]):
        if table.by_path[area.path].lock is not None:
            with area.carrying("namespace", ""):
                area.changed("lock", "namespace", "")
                area.add(Severity.NOTE, "namespace", "", "its lock has another key: unlock it with a root token")
                await area.write("sys/namespaces/api-lock/lock")
