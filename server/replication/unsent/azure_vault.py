"""Keeps a change that a failover left unreplicated from weakening the settings of an Azure vault."""

from __future__ import annotations

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount
from holdfast.core.plugin.helpers import soft_delete
from holdfast.engines.kv import records
from holdfast.server.replication.unsent.change import Plan
from holdfast.storage.transaction import Transaction

_SETTINGS = {"kv": records.CONFIG, "transit": soft_delete.PATH, "pki": soft_delete.PATH}


async def keep_vault_settings(plan: Plan, txn: Transaction, scope: Scope, mount: Mount) -> Plan | None:
    """Omit the mount's settings from a plan if they would undo an irreversible one. Return None if nothing is left."""
    name = _SETTINGS.get(mount.type)
    path = f"{mount.records(scope)}/{name}"
    if name is None or path not in plan.writes:
        return plan
    present = _guarantees(mount, await txn.get(path))
    if _guarantees(mount, plan.writes[path]) < present:
        del plan.writes[path]
        plan.records = {other: action for other, action in plan.records.items() if other != name}
    return plan if plan.writes or plan.edit else None


def _guarantees(mount: Mount, record: bytes | None) -> tuple[bool, int]:
    """Return whether the settings are a vault's, and for how long its purge protection lasts, in the engine's unit."""
    if mount.type == "kv":
        kv = records.decode_settings(record)
        return kv.azure_vault, kv.recovery_window_s if kv.azure_vault and kv.purge_protection else 0
    rules = soft_delete.decode_rules(record)
    return rules.azure_vault, rules.days if rules.azure_vault and rules.purge_protection else 0
