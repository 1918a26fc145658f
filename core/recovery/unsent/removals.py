"""Re-applies what makes the leader revoke a removed person's or a deleted entity's holdings (`core/removal`)."""

from dataclasses import replace

from holdfast.core.identity import deleted_entities, identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin.internal.layout import Lookup
from holdfast.core.recovery.unsent.change import MAYBE_REMOVED_AT_PRIMARY, Change, Plan
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction


def as_entity_deletion(change: Change, scope: Scope) -> Change:
    """Return the deletion of an entity with the write that wakes the leaders, which is outside the identity store."""

    async def plan_deletion(txn: Transaction) -> Plan | None:
        plan = await change.plan(txn)
        if plan is not None and plan.pages and await txn.feature_level() >= FeatureLevel.V0_10:
            plan.pages[-1].writes[deleted_entities.signal_path(scope)] = b""
        return plan

    return replace(change, plan=plan_deletion)


def as_removal(change: Change, scope: Scope, entity_id: str) -> Change:
    """Return the change of a removal's record as a revocation that names the person. They must be shut out first."""
    entity_path = f"{scope.path}identity/entity/id/{entity_id}"

    async def plan_removal(txn: Transaction) -> Plan | None:
        if (plan := await change.plan(txn)) is None:
            return None
        plan.action, plan.records = "revoke", {}
        if plan.conflict == MAYBE_REMOVED_AT_PRIMARY:
            plan.conflict = "it also revokes what the person has obtained at the primary since"
        entity = await Directory(txn.view(identity_prefix(scope))).moved(entity_id)
        # The removal runs only once, and spares what an enabled entity obtained after it was requested.
        if entity is not None and not (entity.disabled or entity.removed):
            plan.blocked = (
                f"the person can log in at the primary: force {entity_path} first, or repeat `person remove` there"
            )
        return plan

    record = f"{identity_prefix(scope)}/entity/{entity_id}"
    return replace(change, plan=plan_removal, record=record, lookup=Lookup(entity_path))
