"""Membership of external groups, which logins set and which follows its source.

A membership *lapses* if nothing confirms it: its group's alias is deleted or names another group, the alias's auth
method is disabled, the entity loses its own alias there, or a login through that method reports no groups. It then
grants nothing, but its denials and MFA requirements apply until a login reports groups without it. Otherwise a user
could shed them by choosing a role.
"""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from holdfast.core.identity.context import mounts_of_store
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.membership import groups_of, with_groups
from holdfast.core.identity.records import Alias, Entity, Group, GroupType
from holdfast.core.plugin.names import paced
from holdfast.storage.feature_level import FeatureLevel


class Memberships(NamedTuple):
    """An entity's existing groups, each only once."""

    direct: Sequence[Group] = ()
    inherited: Sequence[Group] = ()
    lapsed: Sequence[Group] = ()
    """Includes the ancestors that only lapsed memberships lead to."""

    @property
    def current(self) -> tuple[Group, ...]:
        """The groups that grant."""
        return (*self.direct, *self.inherited)


_NONE = Memberships()


async def memberships_of(directory: Directory, entity: Entity) -> Memberships:
    """Return an entity's groups, and tell the lapsed ones apart."""
    if not entity.groups and not entity.lapsed_groups:
        return _NONE
    direct, inherited = await groups_of(directory, entity.groups)
    external = [group for group in direct if group.type is GroupType.EXTERNAL]
    without_source = await _find_without_source(directory, external) if external else set()
    generations = entity.alias_generations or {}
    own_mounts = {alias.mount_accessor for alias in entity.aliases}
    unconfirmed = without_source | {
        group.id
        for group in external
        if generations.get(group.id, 0) != (group.alias_generation or 0)
        or (group.alias is not None and group.alias.mount_accessor not in own_mounts)
    }
    if not unconfirmed and not entity.lapsed_groups:
        return Memberships(direct, inherited)
    direct, inherited = await groups_of(directory, [group.id for group in direct if group.id not in unconfirmed])
    current = {group.id for group in (*direct, *inherited)}
    lapsed = await groups_of(directory, sorted({*unconfirmed, *(entity.lapsed_groups or ())}))
    return Memberships(direct, inherited, [group for part in lapsed for group in part if group.id not in current])


async def with_reported_groups(
    directory: Directory, entity: Entity, accessor: str, names: Sequence[str] | None
) -> Entity:
    """Return the entity after a login or a renewal through a mount. names: None if a login reports no groups."""
    if not (names or entity.groups or entity.lapsed_groups):
        return entity
    reported = await directory.groups_of_aliases(accessor, names or ())
    lapsed_ids = entity.lapsed_groups or ()
    known = [await directory.group(id_) async for id_ in paced((*entity.groups, *lapsed_ids))]
    external = [group for group in known if group is not None and group.type is GroupType.EXTERNAL]
    # No mount can report a group that has lost its source, so a login through any mount decides about it.
    decided = await _find_without_source(directory, external) if external else set()
    decided |= {group.id for group in external if group.alias is not None and group.alias.mount_accessor == accessor}
    members, reported_ids = set(entity.groups), {group.id for group in reported}
    entity = await with_groups(
        directory,
        entity,
        join=[group.id for group in reported if group.id not in members],
        leave=decided - reported_ids,
    )
    existing = {group.id for group in external}
    lapsed = existing.intersection(lapsed_ids)
    if names is not None:
        lapsed -= decided
    elif decided and await directory.view.feature_level() >= FeatureLevel.V0_10:
        lapsed |= decided
    generations = {id_: number for id_, number in (entity.alias_generations or {}).items() if id_ in existing - decided}
    generations |= {group.id: group.alias_generation for group in reported if group.alias_generation}
    return msgspec.structs.replace(
        entity, lapsed_groups=tuple(sorted(lapsed)) or msgspec.UNSET, alias_generations=generations or msgspec.UNSET
    )


def with_standing_of(entity: Entity, others: Sequence[Entity]) -> Entity:
    """Return a combined entity with what its parts record about their external groups."""
    lapsed: set[str] = set()
    generations: dict[str, int] = {}
    for part in others:
        lapsed.update(part.lapsed_groups or ())
        for id_, number in (part.alias_generations or {}).items():
            generations[id_] = max(number, generations.get(id_, 0))
    return msgspec.structs.replace(
        entity,
        lapsed_groups=tuple(sorted(lapsed.difference(entity.groups))) or msgspec.UNSET,
        alias_generations=generations or msgspec.UNSET,
    )


async def with_alias(directory: Directory, group: Group, alias: Alias) -> Group:
    """Return the group with an alias. If that names another group than before, the existing memberships lapse."""
    before = group.alias
    is_same_source = before is not None and (before.mount_accessor, before.name) == (alias.mount_accessor, alias.name)
    group = msgspec.structs.replace(group, alias=alias)
    if is_same_source or await directory.view.feature_level() < FeatureLevel.V0_10:
        return group
    if not await directory.members(group.id, limit=1):  # so that few entities have to store a generation
        return group
    return msgspec.structs.replace(group, alias_generation=(group.alias_generation or 0) + 1)


async def _find_without_source(directory: Directory, groups: Sequence[Group]) -> set[str]:
    """Return the IDs of the external groups that have no alias, or one of a disabled auth method."""
    accessors = (await mounts_of_store(directory.view)).accessors
    return {group.id for group in groups if group.alias is None or group.alias.mount_accessor not in accessors}
