"""Re-applies the removal of a person (`core/removal/DESIGN.md`), but only after their entity is disabled."""

from dataclasses import replace

from holdfast.core.identity import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin.internal.layout import Lookup
from holdfast.core.recovery.unsent.change import MAYBE_REMOVED_AT_PRIMARY, Change, Plan
from holdfast.storage.transaction import Transaction


def as_removal(change: Change, scope: Scope, entity_id: str) -> Change:
    """Return the change of a removal's record as a revocation that names the person."""
    entity_path = f"{scope.path}identity/entity/id/{entity_id}"

    async def plan_removal(txn: Transaction) -> Plan | None:
        if (plan := await change.plan(txn)) is None:
            return None
        plan.action, plan.records = "revoke", {}
        if plan.conflict == MAYBE_REMOVED_AT_PRIMARY:
            plan.conflict = "it also revokes what the person has obtained at the primary since"
        entity = await Directory(txn.view(identity_prefix(scope))).moved(entity_id)
        # The removal runs only once, and spares what an enabled entity obtained after it was requested.
        if entity is not None and not entity.disabled:
            plan.blocked = (
                f"the person can log in at the primary: force {entity_path} first, or repeat `person remove` there"
            )
        return plan

    record = f"{identity_prefix(scope)}/entity/{entity_id}"
    return replace(change, plan=plan_removal, record=record, lookup=Lookup(entity_path))
