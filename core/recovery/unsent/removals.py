"""Re-applies what makes the leader revoke a removed person's or a deleted entity's holdings (`core/removal`)."""

from dataclasses import replace

from msgspec import structs

from holdfast.core.identity import deleted_entities, identity_prefix, removed_people
from holdfast.core.identity.records import Entity
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin.records import decoded
from holdfast.core.recovery.unsent.change import Change, Plan
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.core.removal import exclusion, records
from holdfast.core.removal.people import is_removed, load_person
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


async def plan_removal(retained: Retained, scope: Scope, entity_id: str, txn: Transaction) -> Plan | None:
    """Plan to repeat a person's removal. It also rejects the logins that they have obtained at the primary since."""
    key = records.key_of(scope, entity_id)
    ours = decoded(records.Removal, retained.value(f"{records.REMOVALS}/{key}"))
    if ours is None:
        return None
    identity = identity_prefix(scope)
    present = await records.load_removal(txn, key)
    serving = await removed_people.load(txn.view(identity), entity_id)
    unsent = decoded(removed_people.RemovedPerson, retained.value(f"{identity}/{removed_people.FOLDER}/{entity_id}"))
    if present is not None and present.time >= ours.time:
        lacks_logins = serving is not None and unsent is not None and not set(unsent.logins) <= set(serving.logins)
        if not lacks_logins and (present.revokes_created or not ours.revokes_created):
            return None
    is_recorded = await txn.feature_level() >= FeatureLevel.V0_10
    removal = structs.replace(ours, is_recorded=is_recorded)
    if present is not None:
        revokes_created = ours.revokes_created or (present.revokes_created and present.time >= ours.time)
        removal = structs.replace(removal, time=max(ours.time, present.time), revokes_created=revokes_created)
    person = await load_person(txn, scope, entity_id)

    async def edit(txn: Transaction) -> None:
        if unsent is not None and is_recorded:
            await removed_people.add(txn.view(identity), unsent)
        if person is None:
            records.save_removal(txn, removal)
        else:
            await exclusion.exclude(txn, person, removal)

    plan = Plan("revoke", "shuts the person out, and revokes their tokens and leases", "", edit=edit)
    entity = decoded(Entity, retained.value(f"{identity}/entity/{entity_id}"))
    if unsent is None and (ours.is_recorded or (entity is not None and not entity.disabled)):
        plan.conflict = "the former primary has let the person return since"
    elif present is not None and present.time >= ours.time and person and not await is_removed(txn, person):
        plan.conflict = "the primary has let the person return since"
    if person is None and not (unsent is not None and is_recorded):
        plan.blocked = "the person's entity is missing at the primary: re-apply that first"
    return plan
