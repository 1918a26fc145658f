"""Finds or builds the token of a hypothetical request."""

import dataclasses
from collections.abc import Mapping
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple

import msgspec

from holdfast.core.identity import cached_policies_of, with_identity
from holdfast.core.identity.effective_identity import with_lapsed_groups
from holdfast.core.identity.provisional import find_entity
from holdfast.core.identity_templates import EntityPolicies, Subject
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import mount_table
from holdfast.core.namespaces import canonical
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import TokenType
from holdfast.core.tokens import AuthenticatedToken, TokenEntry, global_store, store
from holdfast.storage.transaction import Transaction

_ASSUMED_HASH = "0" * 64
"""The storage hash of a hypothetical service token, whose cubbyhole is therefore empty."""


class Callers(NamedTuple):
    """The tokens that may have sent a request: one for each namespace that it may belong to, or none."""

    tokens: list[AuthenticatedToken]
    is_stored: bool = False


async def find_callers(txn: Transaction, question: Mapping[str, Any], target: Scope, now: datetime) -> Callers:
    """Return a question's possible tokens. Raises PermissionDenied if the entity is disabled."""
    namespaces = await stored_namespaces(txn)
    if question["token_namespace"] is None:
        scopes = list(reversed(namespaces.from_root(target)))
    else:
        scope = namespaces.scope(canonical(question["token_namespace"]))
        scopes = [] if scope is None else [scope]
    for scope in scopes if question["accessor"] else ():
        load = partial(_load_token, scope, question["accessor"])
        token = await txn.cached(("token by accessor", scope.uuid, question["accessor"]), load)
        if token is not None and token.expires_at > now:
            if token.entry.bound_cidrs and not question["address"]:
                token = dataclasses.replace(token, entry=msgspec.structs.replace(token.entry, bound_cidrs=()))
            return Callers([await with_identity(txn, token)], is_stored=True)
    if question["policies"] is None:
        return Callers([])
    for scope in scopes if question["entity_id"] else ():
        if await _has_entity(txn, scope, question["entity_id"]):
            return Callers([_assume(question, scope, await cached_policies_of(txn, scope, question["entity_id"]), now)])
    return Callers([_assume(question, scope, None, now) for scope in scopes])


async def _load_token(scope: Scope, accessor: str, txn: Transaction) -> AuthenticatedToken | None:
    """Return the token with an accessor, expired or not."""
    view = await global_store.find_store(txn, scope, accessor)
    mounted = (await mount_table(txn, scope)).auth_uuids
    token = await store.by_accessor(view, accessor, now=store.LONG_AGO, mounted=mounted)
    if token is None:
        return None
    return dataclasses.replace(
        token, scope=scope, expires_at=await store.effective_expiration(view, token.entry, mounted)
    )


async def _has_entity(txn: Transaction, scope: Scope, entity_id: str) -> bool:
    async def load(part: Transaction) -> bool:
        return await find_entity(part, scope, entity_id) is not None

    return await txn.cached(("has entity", scope.uuid, entity_id), load)


def _assume(
    question: Mapping[str, Any], scope: Scope, identity: EntityPolicies | None, now: datetime
) -> AuthenticatedToken:
    if question["identity_policies"] is not None and (identity or question["entity_id"]):
        subject = Subject(question["entity_id"], "") if identity is None else identity.subject
        identity = EntityPolicies(subject.id, subject, dict.fromkeys(question["identity_policies"], ("entity",)))
    entry = TokenEntry(
        accessor="",
        policies=tuple(sorted(question["policies"])),
        created=now,
        type=TokenType.BATCH if question["batch"] else TokenType.SERVICE,
        entity_id=question["entity_id"],
    )
    return with_lapsed_groups(AuthenticatedToken("" if question["batch"] else _ASSUMED_HASH, entry, scope, identity))


def with_alias_metadata(token: AuthenticatedToken, metadata: Mapping[str, str]) -> AuthenticatedToken | None:
    """Return the token as it was while its entity's aliases had other metadata, or None if nothing differs.

    Each login replaces the metadata of its alias, so the stored values are only those of the last login.
    """
    if token.identity is None or not token.identity.subject.aliases:
        return None
    subject = token.identity.subject
    aliases = {
        accessor: dataclasses.replace(alias, metadata={**alias.metadata, **metadata})
        for accessor, alias in subject.aliases.items()
    }
    if aliases == subject.aliases:
        return None
    identity = dataclasses.replace(token.identity, subject=dataclasses.replace(subject, aliases=aliases))
    return dataclasses.replace(token, identity=identity)
