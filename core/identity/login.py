"""From a login to an entity: the one that the mount knows under this name, or a new one."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime

import msgspec
import structlog

from holdfast.core.identity.directory import Directory, made_up_name, new_id
from holdfast.core.identity.membership import with_groups
from holdfast.core.identity.records import Alias, Entity, GroupType
from holdfast.core.plugin import StorageView
from holdfast.proto.errors import PermissionDenied

log = structlog.stdlib.get_logger(__name__)

GROUP_ALIASES_MAX = 1000
"""How many names of groups a login may bring; those beyond are not looked at."""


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
) -> str:
    """The id of the entity that logs in; made when the mount has not known the name.

    view: the identity store of the mount's namespace. metadata: what the auth method says of the name; kept with the
    alias. groups: names by which the mount knows external groups that the entity is in; None leaves its groups alone.
    other_names: see `Login.other_aliases`.
    Raises PermissionDenied when an entity of any of the names is disabled. Writes nothing when nothing has changed."""
    directory = Directory(view)
    entities = await entities_of_aliases(directory, mount_accessor, (name, *other_names))
    if any(one.disabled for one in entities):
        raise PermissionDenied("the entity of this login is disabled: ask for it to be enabled (identity/entity)")
    if len(entities) > 1:
        log.warning("login_has_several_entities", used=entities[0].id, others=[one.id for one in entities[1:]])
    found = entities[0] if entities else None
    if found is None:
        id_ = new_id(random_bytes)
        alias = Alias(
            id=new_id(random_bytes),
            name=name,
            mount_accessor=mount_accessor,
            created=now,
            updated=now,
            metadata=dict(metadata),
        )
        entity = Entity(id=id_, name=made_up_name("entity", id_), created=now, updated=now, aliases=(alias,))
    else:
        entity = _updated(found, mount_accessor, name, dict(metadata), now)
    if groups is not None:
        entity = await _in_groups(directory, entity, mount_accessor, groups)
    if entity != found:
        await directory.put_entity(entity, found)
    return entity.id


async def entities_of_aliases(directory: Directory, mount_accessor: str, names: Sequence[str]) -> list[Entity]:
    """Return the entities that a mount knows under any of these names, in their order."""
    return [entity for name in names if (entity := await directory.entity_of_alias(mount_accessor, name)) is not None]


async def refresh_groups(view: StorageView, entity_id: str, mount_accessor: str, groups: Sequence[str]) -> None:
    """Put an entity into the external groups that a mount says it is in and out of its others, as at a renewal."""
    directory = Directory(view)
    found = await directory.moved(entity_id)
    if found is not None:
        entity = await _in_groups(directory, found, mount_accessor, groups)
        if entity != found:
            await directory.put_entity(entity, found)


def _updated(entity: Entity, accessor: str, name: str, metadata: dict[str, str], now: datetime) -> Entity:
    """The entity with what the auth method says at this login."""
    aliases = tuple(
        msgspec.structs.replace(alias, name=name, metadata=metadata, updated=now)
        if alias.mount_accessor == accessor and (alias.name, alias.metadata) != (name, metadata)
        else alias
        for alias in entity.aliases
    )
    return msgspec.structs.replace(entity, aliases=aliases)


async def _in_groups(directory: Directory, entity: Entity, accessor: str, names: Sequence[str]) -> Entity:
    wanted = [
        group.id
        for group in [await directory.group_of_alias(accessor, name) for name in names[:GROUP_ALIASES_MAX]]
        if group is not None
    ]
    present = [group for group in [await directory.group(id_) for id_ in entity.groups] if group is not None]
    of_mount = [
        group.id
        for group in present
        if group.type is GroupType.EXTERNAL and group.alias is not None and group.alias.mount_accessor == accessor
    ]
    return await with_groups(
        directory,
        entity,
        join=[id_ for id_ in wanted if id_ not in entity.groups],
        leave=[id_ for id_ in of_mount if id_ not in wanted],
    )
