"""What an entity gives to the tokens that name it: policies, and the facts that policy templates are filled with.

It is read in the request's own transaction: a write has the entity and all its groups among its preconditions, so that
disabling an entity or taking a group's policy away refuses writes in flight. It is kept until one of them changes.
"""

from __future__ import annotations

import dataclasses

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.membership import groups_of
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import StorageView
from holdfast.core.policy.templates import AliasFacts, EntityPolicies, GroupFacts, Subject
from holdfast.core.tokens import Known
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.transaction import Transaction


async def identified(txn: Transaction, known: Known) -> Known:
    """A token with what its entity gives. Raises PermissionDenied as `policies_of`."""
    if not known.entry.entity_id:
        return known
    return dataclasses.replace(known, identity=await given_by(txn, known.scope, known.entry.entity_id))


async def given_by(txn: Transaction, scope: Scope, entity_id: str) -> EntityPolicies:
    """As `policies_of`, kept for all tokens and logins of the entity."""
    prefix = identity_prefix(scope)
    return await txn.cached((prefix, entity_id), lambda part: policies_of(part.view(prefix), entity_id))


async def policies_of(view: StorageView, entity_id: str) -> EntityPolicies:
    """What an entity gives. view: the identity store of the token's namespace. Reads at most the entity, 64 groups and
    the 32 that each may be in. Raises PermissionDenied when the entity is disabled or gone."""
    directory = Directory(view)
    entity = await directory.moved(entity_id)
    if entity is None:
        raise PermissionDenied("the token's entity has been deleted: log in again")
    if entity.disabled:
        raise PermissionDenied("the token's entity is disabled: ask for it to be enabled (identity/entity)")
    direct, inherited = await groups_of(directory, entity.groups)
    groups = [*direct, *inherited]
    sources: dict[str, list[str]] = {}
    for policy in entity.policies:
        sources.setdefault(policy, []).append("entity")
    for group in groups:
        for policy in group.policies:
            sources.setdefault(policy, []).append(f"group {group.name}")
    subject = Subject(
        entity.id,
        entity.name,
        entity.metadata,
        {
            alias.mount_accessor: AliasFacts(alias.id, alias.name, alias.metadata, alias.custom_metadata)
            for alias in entity.aliases
        },
        tuple(GroupFacts(group.id, group.name, group.metadata) for group in groups),
    )
    return EntityPolicies(entity.id, subject, {policy: tuple(given) for policy, given in sources.items()})
