"""Keeps a new user from inheriting the entity of a deleted user with the same name.

An alias that a login created belongs to that login's account. The first login of a later account takes the alias off
its entity, and gets a new entity. Until then the alias stays, so the deleted user's entity can be found by it.
The same happens when a provider's account logs in under a name that another account had (`provider_accounts.py`).

Three things pass to the later account: an alias that an operator linked, the rejection of a disabled entity, and the
MFA requirements of the former entity (`Alias.former_entities`).
"""

from dataclasses import dataclass

import msgspec
from msgspec.structs import replace

from holdfast.core.identity import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.login import entities_of_aliases
from holdfast.core.identity.mfa.logins import LoginOrigin, own_ids
from holdfast.core.identity.mfa.settings import EffectiveMfaSettings
from holdfast.core.identity.records import Alias, Entity, is_linked, with_former_names
from holdfast.core.plugin import Login
from holdfast.core.plugin.internal.accounts import NAME_REUSED, recorded_account_id
from holdfast.core.plugin.internal.provider_accounts import ProviderAccount, reported_account
from holdfast.core.plugin.internal.replicas import is_served_elsewhere
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction


@dataclass(frozen=True, kw_only=True, repr=False)
class Succession:
    """What a login must record on its alias, once it has an entity."""

    account_id: str = ""
    provider_account: ProviderAccount | None = None
    former_entities: tuple[str, ...] = ()
    is_shared: bool = False
    """Whether the users of several clusters share the alias, so that it can link only by name."""

    async def record(self, directory: Directory, entity_id: str, accessor: str) -> None:
        """Update the entity's alias on a mount."""
        entity = await directory.entity(entity_id)
        assert entity is not None, "the login has just found or created it"
        aliases = tuple(self._updated(one) if one.mount_accessor == accessor else one for one in entity.aliases)
        if aliases != entity.aliases:
            await directory.put_entity(replace(entity, aliases=aliases), entity)

    def _updated(self, alias: Alias) -> Alias:
        if self.is_shared:
            return replace(alias, is_linked=True)
        if self.provider_account is not None:
            alias = replace(alias, provider_account=self.provider_account)
        former = tuple(dict.fromkeys((*(alias.former_entities or ()), *self.former_entities)))
        return replace(alias, account_id=self.account_id or msgspec.UNSET, former_entities=former or msgspec.UNSET)


async def retire_aliases(txn: Transaction, directory: Directory, login: Login, at: LoginOrigin) -> Succession | None:
    """Remove the aliases that an earlier user of the login's name left. Return None if nothing is to be recorded."""
    accessor, account_id = at.mount.accessor, recorded_account_id(login.known)
    entities = await entities_of_aliases(directory, accessor, (login.alias, *login.other_aliases))
    outdated = [entity for entity in entities if _has_other_account(entity, accessor, account_id)]
    if not outdated and (entities or not account_id):
        return None
    if await _shares_aliases(txn, at):
        return Succession(account_id=account_id, is_shared=True) if account_id else None
    if any(entity.disabled for entity in entities):  # it rejects the login
        return None
    return Succession(account_id=account_id, former_entities=await _remove_aliases(txn, directory, at, outdated))


async def retire_reused_name(
    txn: Transaction, directory: Directory, login: Login, at: LoginOrigin, *, without_primary: bool
) -> Succession | None:
    """Remove the aliases that a provider's other account left. Return None if nothing is to be recorded."""
    if at.waiting:  # the login did so before it asked for an MFA code
        return None
    if await txn.feature_level() < FeatureLevel.V0_10 or await _shares_aliases(txn, at):
        return None
    accessor, reported = at.mount.accessor, reported_account(login.known)
    account = None if reported is None else reported.account
    entities = await entities_of_aliases(directory, accessor, (login.alias, *login.other_aliases))
    if any(entity.disabled for entity in entities):  # it rejects the login
        return None

    def is_outdated(entity: Entity) -> bool:
        alias = _alias_of(entity, accessor)
        if is_linked(alias, entity):
            return False
        if account is not None and alias.provider_account and alias.provider_account.source == account.source:
            return account.is_other_than(alias.provider_account)
        return NAME_REUSED in login.known and alias.name.lower() == login.alias.lower() and not entity.removed

    outdated = list({entity.id: entity for entity in entities if is_outdated(entity)}.values())
    if entities and not outdated:
        is_recorded = _alias_of(entities[0], accessor).provider_account == account
        if is_recorded or without_primary:  # recording it is not worth a failed login
            return None
    return Succession(provider_account=account, former_entities=await _remove_aliases(txn, directory, at, outdated))


async def _remove_aliases(
    txn: Transaction, directory: Directory, at: LoginOrigin, outdated: list[Entity]
) -> tuple[str, ...]:
    """Take the mount's alias off each entity. Return the entities whose MFA requirements pass to the later account."""
    former_entities: list[str] = []
    for entity in outdated:
        alias = _alias_of(entity, at.mount.accessor)
        former_entities += await _find_singled_out(txn, directory, at, entity)
        retired = replace(entity, aliases=tuple(one for one in entity.aliases if one != alias))
        # Both accounts may be one person's, so the removal of either must point out the other.
        await directory.put_entity(with_former_names(retired, [alias.name]), entity)
        if directory.site is not None:
            await directory.site.delete_record(alias)
    return tuple(former_entities)


def _alias_of(entity: Entity, accessor: str) -> Alias:
    return next(alias for alias in entity.aliases if alias.mount_accessor == accessor)


def _has_other_account(entity: Entity, accessor: str, account_id: str) -> bool:
    alias = _alias_of(entity, accessor)
    return (alias.account_id or "") != account_id and not is_linked(alias, entity)


async def _shares_aliases(txn: Transaction, at: LoginOrigin) -> bool:
    """Return whether other clusters have their own users on this mount, but the same aliases."""
    if not at.mount.local or at.mount.local_aliases:
        return False
    return await is_served_elsewhere(txn.view(identity_prefix(at.scope)))


async def _find_singled_out(txn: Transaction, directory: Directory, at: LoginOrigin, entity: Entity) -> list[str]:
    """Return which of an entity and its own former ones an MFA enforcement names, directly or through a group."""
    enforcements = list((await EffectiveMfaSettings.of(txn, at.scope)).enforcements())
    singled_out = []
    for entity_id in (entity.id, *entity.former_entities):
        subjects = await own_ids(directory, entity_id)
        if any(enforcement.concerns("", "", *subjects) for enforcement in enforcements):
            singled_out.append(entity_id)
    return singled_out
