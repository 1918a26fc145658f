"""Shuts a person out, and lets them return.

From feature level 9, that is a `RemovedPerson`. Below it, the previous release's nodes know only a disabled entity.
"""

from datetime import datetime

from msgspec.structs import replace

from holdfast.core.identity import identity_prefix, removed_people, return_attempts
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.removed_people import RemovedPerson
from holdfast.core.mounts.scope import Scope
from holdfast.core.removal import accounts, records
from holdfast.core.removal.people import Match
from holdfast.core.removal.records import Removal
from holdfast.core.tokens import batch_creators
from holdfast.storage.transaction import Transaction


async def exclude(txn: Transaction, person: Match, removal: Removal) -> None:
    """Reject a person's logins and tokens, and store the removal that revokes what they hold."""
    entity = person.entity
    if removal.is_recorded:
        await convert(txn, person.scope, await records.load_removal(txn, removal.key), removal.time)
        logins = await accounts.list_logins(txn, person.scope, entity)
        view = txn.view(identity_prefix(person.scope))
        await removed_people.add(view, RemovedPerson(entity=entity, logins=logins, time=removal.time))
        return_attempts.clear(txn, person.scope, entity.id)
        if removal.revokes_batch_tokens:
            batch_creators.revoke(txn, (entity.id, *entity.merged))
    else:
        await _set_disabled(txn, person.scope, entity.id, removal.time, disabled=True)
    records.save_removal(txn, removal)


async def restore(txn: Transaction, person: Match, now: datetime) -> None:
    """Accept a removed person's logins again. What was revoked stays revoked."""
    entity = person.entity
    if not entity.removed:
        await _set_disabled(txn, person.scope, entity.id, now, disabled=False)
        return
    await removed_people.restore(txn.view(identity_prefix(person.scope)), entity.id, now)
    await batch_creators.allow_new(txn, (entity.id, *entity.merged), now)
    return_attempts.clear(txn, person.scope, entity.id)


async def convert(txn: Transaction, scope: Scope, removal: Removal | None, now: datetime) -> None:
    """Give a removal from below feature level 9 its own record, if its entity is still disabled.

    The record replaces `disabled`, which the removal set. Either way, the removal is never converted again, so
    disabling the entity later stays reversible.
    """
    if removal is None or removal.is_recorded:
        return
    view = txn.view(identity_prefix(scope))
    entity = await Directory(view).moved(removal.entity_id)
    if entity is not None and entity.disabled:
        await _set_disabled(txn, scope, entity.id, now, disabled=False)
        logins = await accounts.list_logins(txn, scope, entity)
        await removed_people.add(view, RemovedPerson(entity=entity, logins=logins, time=removal.time))
        if entity.id != removal.entity_id and await records.load_removal(txn, records.key_of(scope, entity.id)) is None:
            records.save_removal(txn, replace(removal, entity_id=entity.id, is_recorded=True))  # for its status
    records.save_removal(txn, replace(removal, is_recorded=True))


async def _set_disabled(txn: Transaction, scope: Scope, entity_id: str, now: datetime, *, disabled: bool) -> None:
    directory = Directory(txn.view(identity_prefix(scope)))
    entity = await directory.entity(entity_id)
    if entity is not None and entity.disabled != disabled:
        await directory.put_entity(replace(entity, disabled=disabled, updated=now), entity)
