"""Entities of first logins on a performance secondary whose primary is unreachable.

A provisional entity is stored in a local identity store, and has one alias and no groups, policies or second factors.
It is later moved to the shared store under the same id, so disabling the entity also stops its earlier tokens.
"""

from collections.abc import Sequence

import msgspec

from holdfast.core.identity.context import IDENTITY_NAME, identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.records import MERGED_MAX, Entity
from holdfast.core.identity.sites import Site
from holdfast.core.mounts.scope import Scope
from holdfast.storage.transaction import Transaction


def provisional_prefix(scope: Scope) -> str:
    """Return the storage prefix of the entities that a secondary creates locally while its primary is unreachable."""
    return scope.local(IDENTITY_NAME)


async def find_entity(txn: Transaction, scope: Scope, entity_id: str) -> Entity | None:
    """Return a token's entity, which may be provisional or merged, or None if it was deleted."""
    shared = await Directory(txn.view(identity_prefix(scope))).moved(entity_id)
    return shared or await Directory(txn.view(provisional_prefix(scope))).entity(entity_id)


async def is_unknown(
    txn: Transaction, scope: Scope, accessor: str, names: Sequence[str], groups: Sequence[str], site: Site | None = None
) -> bool:
    """Return whether a secondary may create a local entity for a login while its primary is unreachable.

    It may if the replicated identity store has no entity for any of the login's names and no group for any of its
    groups, so there is no restriction to bypass.
    """
    shared = Directory(txn.view(identity_prefix(scope)), site)
    for name in names:
        if await shared.entity_of_alias(accessor, name) is not None:
            return False
    return not await shared.groups_of_aliases(accessor, groups)


async def publish(txn: Transaction, scope: Scope, *, limit: int) -> None:
    """Move up to `limit` entities that a secondary created during a primary outage to the replicated identity store.

    If an alias has another entity by now, merge into that entity, whose restrictions then apply.
    """
    view = txn.view(provisional_prefix(scope))
    local = Directory(view)
    for entity_id in await view.list("entity", limit=limit):
        entity = await local.entity(entity_id)
        if entity is None:
            continue
        local.drop_entity(entity)
        if not entity.aliases:  # its user was deleted, and the name has logged in again
            continue
        [alias] = entity.aliases
        shared = Directory(txn.view(identity_prefix(scope)), Site(txn, scope, alias.site) if alias.site else None)
        if await shared.moved(entity_id) is not None:  # an earlier attempt reached the primary
            continue
        owner = await shared.entity_of_alias(alias.mount_accessor, alias.name)
        if owner is None:
            taken = await shared.named_by("entity-name", entity.name)
            await shared.put_entity(msgspec.structs.replace(entity, name=f"entity_{entity.id}") if taken else entity)
        elif len(owner.merged) < MERGED_MAX:  # otherwise its tokens are rejected, and their holders log in again
            await shared.put_entity(msgspec.structs.replace(owner, merged=(*owner.merged, entity_id)), owner)
