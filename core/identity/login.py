"""Resolves a login to its entity, creating the entity and its alias at the first login."""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime

import msgspec
import structlog

from holdfast.core.identity.directory import Directory, default_name, new_id
from holdfast.core.identity.external_groups import with_reported_groups
from holdfast.core.identity.names import is_displayable
from holdfast.core.identity.records import Alias, Entity
from holdfast.core.identity.removed_people import REMOVED
from holdfast.core.identity.sites import Site
from holdfast.core.plugin import Login, StorageView
from holdfast.proto.errors import FailedPrecondition, PermissionDenied

log = structlog.stdlib.get_logger(__name__)

GROUP_NAMES_MAX = 12_000
"""The maximum number of group names in a login. None can be ignored, because a group's policy may deny access.

An LDAP group has up to four names. Only a name that has an alias or a policy mapping adds to the login's batch.
"""


async def entity_of_login(
    view: StorageView,
    mount_accessor: str,
    name: str,
    metadata: Mapping[str, str],
    now: datetime,
    random_bytes: Callable[[int], bytes],
    *,
    groups: Sequence[str] | None = None,
    other_names: Sequence[str] = (),
    custom_metadata: Mapping[str, str] | None = None,
    claimed_name: str = "",
    site: Site | None = None,
) -> str:
    """Return the ID of a login's entity, creating the entity if the alias is new. Writes only what has changed.

    view: the identity store of the mount's namespace.
    metadata: the auth method's metadata, stored on the alias.
    groups: the login's external group names, which replace the mount's others. If None, those lapse instead.
    other_names: see `Login.other_aliases`.
    custom_metadata: stored on the alias only if it is new, as in Vault.
    claimed_name: see `Login.claimed_name`. If it is empty or cannot be displayed, the alias keeps its last one.
    site: see `sites.site_of`.

    Raises PermissionDenied if the entity of any of the names is disabled or removed.
    """
    directory = Directory(view, site)
    entities = await entities_of_aliases(directory, mount_accessor, (name, *other_names))
    for candidate in entities:
        if candidate.removed:
            raise PermissionDenied(REMOVED)
        if candidate.disabled:
            raise PermissionDenied(
                "the entity of this login is disabled: ask an operator to enable it (identity/entity)"
            )
    if len(entities) > 1:
        log.warning(
            "login_has_several_entities", used=entities[0].id, others=[candidate.id for candidate in entities[1:]]
        )
    existing = entities[0] if entities else None
    if existing is None:
        id_ = new_id(random_bytes)
        alias = Alias(
            id=new_id(random_bytes),
            name=name,
            mount_accessor=mount_accessor,
            created=now,
            updated=now,
            metadata=dict(metadata),
            custom_metadata=dict(custom_metadata or {}),
            site=site.id if site else msgspec.UNSET,
            assigned=now,
        )
        entity = Entity(id=id_, name=default_name("entity", id_), created=now, updated=now, aliases=(alias,))
    else:
        entity = _with_updated_alias(existing, mount_accessor, name, dict(metadata), now)
    if is_displayable(claimed_name):
        entity = _with_claimed_name(entity, mount_accessor, claimed_name)
    entity = await with_reported_groups(directory, entity, mount_accessor, groups)
    if entity != existing:
        await directory.put_entity(entity, existing)
    if site is not None:
        await site.record(next(alias for alias in entity.aliases if alias.mount_accessor == mount_accessor))
    return entity.id


async def with_stored_spelling(view: StorageView, mount_accessor: str, login: Login, site: Site | None = None) -> Login:
    """Return the login with its names spelled as they are already stored, where letter case does not matter.

    It does not for the alias name of a case-insensitive auth method, or for any alias that was imported from Vault.
    The stored alias is not renamed, because policy templates may depend on it.

    Raises FailedPrecondition if the login has too many group names.
    """
    _check_group_count(login.groups or ())
    directory = Directory(view, site)
    spellings = await directory.spellings_of_alias(mount_accessor, login.alias) if login.case_insensitive else ()
    names = (*(spellings or (login.alias,)), *login.other_aliases)
    alias, *others = dict.fromkeys(await directory.imported_spellings("entity", mount_accessor, names))
    groups = login.groups and await directory.imported_spellings("group", mount_accessor, login.groups)
    return msgspec.structs.replace(login, alias=alias, other_aliases=tuple(others), groups=groups)


async def entities_of_aliases(directory: Directory, mount_accessor: str, names: Sequence[str]) -> list[Entity]:
    """Return the entities that a mount knows under any of these names, in their order."""
    return [entity for name in names if (entity := await directory.entity_of_alias(mount_accessor, name)) is not None]


async def refresh_groups(view: StorageView, entity_id: str, mount_accessor: str, groups: Sequence[str] | None) -> None:
    """Set an entity's membership in a mount's external groups, as at a token renewal. None changes nothing."""
    if groups is None:
        return
    _check_group_count(groups)
    directory = Directory(view)
    existing = await directory.moved(entity_id)
    if existing is not None:
        names = groups and await directory.imported_spellings("group", mount_accessor, groups)
        entity = await with_reported_groups(directory, existing, mount_accessor, names)
        if entity != existing:
            await directory.put_entity(entity, existing)


def _check_group_count(names: Sequence[str]) -> None:
    if len(names) > GROUP_NAMES_MAX:
        raise FailedPrecondition(
            f"the login has {len(names):,} group names, and the limit is {GROUP_NAMES_MAX:,}:"
            " ask an operator to narrow the auth method's group filter or groups claim"
        )


def _with_updated_alias(entity: Entity, accessor: str, name: str, metadata: dict[str, str], now: datetime) -> Entity:
    """Return the entity with its alias updated from this login."""
    aliases = tuple(
        msgspec.structs.replace(alias, name=name, metadata=metadata, updated=now)
        if alias.mount_accessor == accessor and (alias.name, alias.metadata) != (name, metadata)
        else alias
        for alias in entity.aliases
    )
    return msgspec.structs.replace(entity, aliases=aliases)


def _with_claimed_name(entity: Entity, accessor: str, claimed_name: str) -> Entity:
    aliases = tuple(
        msgspec.structs.replace(alias, claimed_name=claimed_name) if alias.mount_accessor == accessor else alias
        for alias in entity.aliases
    )
    return msgspec.structs.replace(entity, aliases=aliases)
