"""Repeats in a snapshot the removals of the state that it replaces. The leader's job then runs them again."""

from msgspec.structs import replace

from holdfast.core.identity import identity_prefix, removed_people
from holdfast.core.identity.directory import Directory
from holdfast.core.removal import exclusion, records
from holdfast.core.removal.people import Match, load_person
from holdfast.core.removal.revoking import find_scope
from holdfast.core.tokens import batch_creators
from holdfast.storage.transaction import Transaction


async def repeat_removal(replaced: Transaction, snapshot: Transaction, key: str) -> Match | None:
    """Write one removal into a snapshot that predates it. Return the person if that shuts them out. Raises BadRecord.

    A snapshot that has the removal, or a later one, knows better whether the person has returned.
    """
    removal = await records.load_removal(replaced, key)
    known = await records.load_removal(snapshot, key)
    if removal is None or (known is not None and (known.run == removal.run or known.time > removal.time)):
        return None
    scope = await find_scope(snapshot, removal.namespace_id)
    # A deleted namespace cannot show that the person had returned, so they stay out.
    is_deleted = await find_scope(replaced, removal.namespace_id) is None
    person = (
        None if scope is None else await load_person(snapshot if is_deleted else replaced, scope, removal.entity_id)
    )
    if scope is None or person is None:
        return None
    entity_ids = (removal.entity_id, *removal.merged_ids)
    for entity_id in entity_ids:
        if (revocation := await batch_creators.load_revocation(replaced, entity_id)) is not None:
            batch_creators.revoke(snapshot, [entity_id])
            if revocation.until is not None:
                await batch_creators.allow_new(snapshot, [entity_id], revocation.until)
    identities = snapshot.view(identity_prefix(scope))
    removed = await removed_people.load(replaced.view(identity_prefix(scope)), person.entity.id)
    if removed is not None:  # it rejects their logins even if the snapshot has no entity
        await removed_people.add(identities, removed)
        records.save_removal(snapshot, removal)
    elif not is_deleted and (removal.is_recorded or not person.entity.disabled):
        return None
    is_shut_out = removed is not None
    for entity_id in entity_ids:  # the snapshot may predate their merge
        entity = await Directory(identities).entity(entity_id)
        if entity is not None and not entity.removed:
            await exclusion.exclude(snapshot, Match(scope, entity), replace(removal, entity_id=entity.id))
            is_shut_out = True
    return person if is_shut_out else None
