"""Computes what an entity contributes to its tokens: policies, and the attributes for policy templates.

The entity and its groups are read in the request's transaction, so disabling the entity or removing a group's policy
conflicts with writes in flight. The result is cached until one of those records changes.
"""

import dataclasses
from operator import attrgetter

import msgspec

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.external_groups import memberships_of
from holdfast.core.identity.login_metadata import find_login_alias, with_login_metadata
from holdfast.core.identity.provisional import provisional_prefix
from holdfast.core.identity.removed_people import REMOVED
from holdfast.core.identity_templates import AliasFacts, EntityPolicies, GroupFacts, Subject
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import StorageView
from holdfast.core.token_origins import Ceiling
from holdfast.core.tokens import AuthenticatedToken, TokenEntry
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.shared_values import SharedValues
from holdfast.storage.transaction import Transaction

_ROLE_FIELDS = "policies", "type", "metadata", "renewal_data", "path", "mount", "ttl_s", "creation_ttl_s", "max_ttl_s"
_get_role_fields = attrgetter(*_ROLE_FIELDS)


async def with_identity(txn: Transaction, token: AuthenticatedToken) -> AuthenticatedToken:
    """Return the token with its entity and its ceilings attached. Raises PermissionDenied like `policies_of`."""
    entry = token.entry
    if entry.entity_id and token.identity is None:
        identity = await cached_policies_of(txn, token.scope, entry.entity_id)
        identity = with_login_metadata(identity, await find_login_alias(txn, token.scope, entry, identity))
        token = dataclasses.replace(token, entry=_share_role_fields(entry, txn.shared_values), identity=identity)
    if entry.ceilings:
        creators = [await _load_creator(txn, token, ceiling) for ceiling in entry.ceilings]
        token = dataclasses.replace(token, ceilings=tuple(creators))
    if token.identity is not None and token.identity.subject.lapsed_groups:
        token = with_lapsed_groups(token)
    return token


def with_lapsed_groups(token: AuthenticatedToken) -> AuthenticatedToken:
    """Return the token with further ceilings: itself and its creators, as if no membership of its entity had lapsed.

    A request must be allowed with and without those groups, so they restrict it and grant it nothing.
    """
    identity = token.identity
    if identity is None or not identity.subject.lapsed_groups:
        return token
    subject = identity.subject
    subject = dataclasses.replace(subject, groups=(*subject.groups, *subject.lapsed_groups), lapsed_groups=())
    sources = {**identity.sources, **dict.fromkeys(identity.restrictions, ("lapsed group",))}
    as_member = EntityPolicies(identity.entity_id, subject, sources)
    stand_ins = [
        dataclasses.replace(one, identity=as_member, ceilings=())
        for one in (token, *token.ceilings)
        if one.identity is identity
    ]
    return dataclasses.replace(token, ceilings=(*token.ceilings, *stand_ins))


async def _load_creator(txn: Transaction, token: AuthenticatedToken, ceiling: Ceiling) -> AuthenticatedToken:
    """Return a stand-in for one of a token's creators."""
    entry = msgspec.structs.replace(token.entry, policies=ceiling.policies, ceilings=msgspec.UNSET)
    identity = token.identity
    if ceiling.entity_id:
        try:
            entity = await cached_policies_of(txn, token.scope, ceiling.entity_id)
        except PermissionDenied:  # an orphan outlives its creator, whose templates then have no values
            identity = None
        else:
            subject = with_login_metadata(entity, ceiling.login_alias).subject
            identity = EntityPolicies(entity.entity_id, subject, {})
    return AuthenticatedToken(token.hash, entry, token.scope, identity, token.expires_at)


def _share_role_fields(entry: TokenEntry, shared: SharedValues) -> TokenEntry:
    """Return an equal entry that shares the fields which the logins of one role have in common."""
    values = shared.share(*_get_role_fields(entry))
    return msgspec.structs.replace(entry, **dict(zip(_ROLE_FIELDS, values, strict=True)))


async def cached_policies_of(txn: Transaction, scope: Scope, entity_id: str) -> EntityPolicies:
    """Return an entity's policies from a cache that all its tokens and logins share."""
    prefix = identity_prefix(scope)

    async def load(part: Transaction) -> EntityPolicies:
        try:
            return await policies_of(part.view(prefix), entity_id, part.shared_values)
        except PermissionDenied:
            if await Directory(part.view(prefix)).moved(entity_id) is not None:
                raise
        return await policies_of(part.view(provisional_prefix(scope)), entity_id, part.shared_values)

    return await txn.cached((prefix, entity_id), load, intermediate=True)


async def policies_of(view: StorageView, entity_id: str, shared: SharedValues | None = None) -> EntityPolicies:
    """Return an entity's policies and attributes. Raises PermissionDenied if it is disabled, removed or deleted.

    view: the identity store of the token's namespace. Reads only the entity, its groups and their ancestors.
    shared: given if the result will be cached.
    """
    directory = Directory(view)
    entity = await directory.moved(entity_id)
    if entity is None:
        raise PermissionDenied("the token's entity has been deleted: log in again")
    if entity.removed:
        raise PermissionDenied(REMOVED)
    if entity.disabled:
        raise PermissionDenied("the token's entity is disabled: ask an operator to enable it (identity/entity)")
    direct, inherited, lapsed = await memberships_of(directory, entity)
    groups = [*direct, *inherited]
    sources: dict[str, list[str]] = {}
    for policy in entity.policies:
        sources.setdefault(policy, []).append("entity")
    for group in groups:
        for policy in group.policies:
            sources.setdefault(policy, []).append(f"group {group.name}")
    share = (SharedValues() if shared is None else shared).share
    aliases = {}
    for alias in entity.aliases:
        accessor, metadata, custom_metadata = share(
            alias.mount_accessor, alias.metadata, alias.custom_metadata, kind="identity"
        )
        aliases[accessor] = AliasFacts(alias.id, alias.name, metadata, custom_metadata)
    (metadata,) = share(entity.metadata, kind="identity")
    (origins,) = share({policy: tuple(names) for policy, names in sources.items()}, kind="policies")
    subject = Subject(
        entity.id,
        entity.name,
        metadata,
        aliases,
        tuple(GroupFacts(group.id, group.name, group.metadata) for group in groups),
        entity.merged_names or (),
        entity.former_names or (),
        lapsed_groups=tuple([GroupFacts(group.id, group.name, group.metadata) for group in lapsed]),
    )
    restrictions = {policy for group in lapsed for policy in group.policies if policy not in sources}
    return EntityPolicies(entity.id, subject, origins, restrictions=tuple(sorted(restrictions)))
