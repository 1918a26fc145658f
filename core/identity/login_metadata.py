"""Gives a token the alias metadata of its own login.

All logins with one alias name share an entity, and each overwrites the alias's metadata: the machines of an AppRole,
or the jobs of a CI system. A template that read the stored alias would let the last login choose the paths of all.
"""

import dataclasses

import msgspec

from holdfast.core.identity_templates import EntityPolicies
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import BINARY_TYPE, find_mount_table
from holdfast.core.token_origins import LoginAlias
from holdfast.core.tokens import TokenEntry, store
from holdfast.storage.transaction import Transaction

_HAVE_SEPARATE_ALIAS_METADATA = frozenset(("aws", "ldap", BINARY_TYPE))
"""The auth methods whose aliases have keys that their tokens' metadata lacks."""


async def find_login_alias(
    txn: Transaction, scope: Scope, entry: TokenEntry, identity: EntityPolicies
) -> LoginAlias | None:
    """Return the alias of the login from which a token has its entity, with its metadata. None if there was no login.

    identity: the token's entity.
    """
    if entry.login_alias is not msgspec.UNSET:
        return entry.inherited_login_alias or None
    oldest = (entry, *await store.load_ancestors(txn.view(store.tokens_prefix(scope)), entry))[-1]
    if not oldest.mount or oldest.entity_id != entry.entity_id:  # a token role's entity_alias chose the entity
        return None
    return await _infer_login_alias(txn, scope, oldest, identity)


async def _infer_login_alias(
    txn: Transaction, scope: Scope, entry: TokenEntry, identity: EntityPolicies
) -> LoginAlias | None:
    """Return the alias of a login token that does not record it: an imported one, or one from below feature level 9.

    Only the keys of the stored alias count. A token's metadata can have others, which templates must not trust.
    """
    table = await find_mount_table(txn, scope)
    mount = None if table is None else table.by_uuid.get(entry.mount)
    if mount is None or (alias := identity.subject.aliases.get(mount.accessor)) is None:
        return None
    stored = alias.metadata if mount.type in _HAVE_SEPARATE_ALIAS_METADATA else {}
    own = {**stored, **entry.metadata}
    return LoginAlias(mount.accessor, {key: own[key] for key in alias.metadata if key in own})


def with_login_metadata(identity: EntityPolicies, login: LoginAlias | None) -> EntityPolicies:
    """Return an entity's attributes with a login's metadata in place of its alias's."""
    subject = identity.subject
    alias = None if login is None else subject.aliases.get(login.accessor)
    if login is None or alias is None or alias.metadata == login.metadata:
        return identity
    aliases = {**subject.aliases, login.accessor: dataclasses.replace(alias, metadata=login.metadata or {})}
    return dataclasses.replace(identity, subject=dataclasses.replace(subject, aliases=aliases))
