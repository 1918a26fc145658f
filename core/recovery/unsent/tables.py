"""Re-applies the changes to the mount and namespace tables that a failover left unreplicated.

They are re-applied one entry at a time, so that the entries which the new primary has added are preserved.
"""

from collections.abc import Callable, Sequence
from datetime import datetime

import msgspec

from holdfast.core.mounts.purge_protection import PROTECTED, is_mount_protected, is_namespace_protected
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, Mount, MountTable, encode_next_table
from holdfast.core.namespaces.table import TABLE_PATH, Namespace, Namespaces, build_next_namespaces, stored_namespaces
from holdfast.core.recent_changes import TableWrite, find_changed
from holdfast.core.recovery.unsent.change import MAYBE_CHANGED_AT_PRIMARY, MAYBE_REMOVED_AT_PRIMARY, Plan
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.storage.transaction import Transaction

_PATH_TAKEN = "the primary uses this path for something else: move that first"
_DELETES_DATA = "deletes it with all its data, including what the primary has written since"
_BEING_REMOVED = "the primary is still removing its data: retry later"


def find_mount(table: MountTable, uuid: str) -> tuple[str, Mount] | None:
    """Return the path and the mount with this UUID, or None.

    The mount's `unused` flag is cleared, because it is internal state and not a setting.
    """
    return next(
        (
            (path, msgspec.structs.replace(mount, unused=False))
            for path, mount in table.mounts.items()
            if mount.uuid == uuid
        ),
        None,
    )


def may_have_changed(retained: Retained, writes: Sequence[TableWrite]) -> Callable[[str], bool]:
    """Return a test of whether this cluster may have changed the entry with a UUID, given its table's notes."""
    changed = None if retained.fork.gaps else find_changed(writes, retained.fork.after)
    return lambda uuid: changed is None or uuid in changed


async def plan_mount(retained: Retained, scope: Scope, table: MountTable, uuid: str, txn: Transaction) -> Plan | None:
    """Plan how to re-apply an unreplicated change that enabled, moved, tuned or disabled a mount.

    table: the mount table as this cluster had it before the failover.
    """
    record = await txn.get(scope.shared(MOUNTS_NAME))
    if record is None:
        return Plan("write", "adds it", blocked="its namespace is missing at the primary: re-apply that first")
    present_table = MountTable.decode(record)
    ours, present = find_mount(table, uuid), find_mount(present_table, uuid)
    if ours == present:
        return None
    mounts = {path: mount for path, mount in present_table.mounts.items() if mount.uuid != uuid}
    dropping = present_table.dropping
    if ours is None:
        assert present is not None
        if retained.since_promotion(datetime.fromisoformat(present[1].created)):
            return None
        plan = Plan("delete", _DELETES_DATA)
        if await is_mount_protected(txn, scope, present[1]):
            plan.blocked = PROTECTED
        dropping = (*dropping, present[1].records(scope))
    else:
        path, mount = ours
        plan = Plan("write", "adds it", MAYBE_REMOVED_AT_PRIMARY)
        if present is not None:
            plan = Plan("write", "tunes it" if present[0] == path else "moves it", MAYBE_CHANGED_AT_PRIMARY)
            if present[1].options.get("version", "2") == "2" and mount.options.get("version") == "1":
                plan.blocked = "the primary has enabled versioning, which cannot be undone"
        namespace = f"{scope.path}{path.partition('/')[0]}/"
        overlaps = any(path.startswith(other) or other.startswith(path) for other in mounts)
        if overlaps or namespace in (await stored_namespaces(txn)).by_path:
            plan.blocked = _PATH_TAKEN
        if mount.records(scope) in dropping:
            plan.blocked = _BEING_REMOVED
        mounts[path] = mount
    plan.writes[scope.shared(MOUNTS_NAME)] = await encode_next_table(txn, scope, mounts, dropping)
    return plan


async def plan_namespace(retained: Retained, scope: Scope, ours: Namespace | None, txn: Transaction) -> Plan | None:
    """Plan how to re-apply the unreplicated creation or deletion of a namespace.

    ours: the namespace's entry as this cluster had it before the failover; None if it was deleted.
    """
    table = await stored_namespaces(txn)
    present = table.by_path.get(scope.path)
    exists = present is not None and present.uuid == scope.uuid
    if ours is None:
        if not exists:
            return None
        plan = Plan("delete", _DELETES_DATA)
        others = {path: namespace for path, namespace in table.by_path.items() if path != scope.path}
        if any(path.startswith(scope.path) for path in others):
            plan.blocked = "it contains namespaces at the primary: delete them first"
        elif await is_namespace_protected(txn, scope):
            plan.blocked = PROTECTED
        plan.writes[TABLE_PATH] = (
            await build_next_namespaces(txn, others, (*table.dropping, *scope.everything))
        ).encode()
        return plan
    mounts = retained.value(scope.shared(MOUNTS_NAME))
    if mounts is not None and await txn.get(scope.shared(MOUNTS_NAME)) is None:
        plan = Plan("write", "adds it", MAYBE_REMOVED_AT_PRIMARY, writes={scope.shared(MOUNTS_NAME): mounts})
    elif exists and present is not None and present.lock != ours.lock:
        plan = Plan(
            "write",
            "locks it" if ours.lock else "unlocks it",
            "it is locked in only one of the two clusters, or with another key",
        )
        plan.writes[TABLE_PATH] = (await build_next_namespaces(txn, {**table.by_path, scope.path: ours})).encode()
    else:
        return None
    if not exists:
        await _plan_creation(plan, scope, ours, table, txn)
    return plan


async def _plan_creation(plan: Plan, scope: Scope, ours: Namespace, table: Namespaces, txn: Transaction) -> None:
    above, _, name = scope.path.removesuffix("/").rpartition("/")
    parent = table.scope(f"{above}/" if above else "")
    parent_mounts = None if parent is None else await txn.get(parent.shared(MOUNTS_NAME))
    if parent_mounts is None:
        plan.blocked = "its parent is missing at the primary: re-apply that first"
    elif scope.path in table.by_path or any(
        path.startswith(f"{name}/") for path in MountTable.decode(parent_mounts).mounts
    ):
        plan.blocked = _PATH_TAKEN
    elif scope.everything[0] in table.dropping:
        plan.blocked = _BEING_REMOVED
    plan.writes[TABLE_PATH] = (await build_next_namespaces(txn, {**table.by_path, scope.path: ours})).encode()
