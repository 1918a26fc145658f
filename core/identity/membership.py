"""Direct and inherited group membership. Groups cannot form cycles.

An entity lists its groups; a group lists its member groups and its parents.
"""

import asyncio
from collections.abc import Iterable, Sequence

import msgspec

from holdfast.core.identity.directory import Directory
from holdfast.core.identity.records import (
    ANCESTORS_MAX,
    GROUPS_OF_ENTITY_MAX,
    MEMBER_GROUPS_MAX,
    Entity,
    Group,
)
from holdfast.core.plugin.names import BATCH, paced
from holdfast.proto.errors import FailedPrecondition, InvalidArgument


async def groups_of(directory: Directory, ids: Iterable[str]) -> tuple[list[Group], list[Group]]:
    """Return the existing groups among `ids`, and their ancestors, each only once."""
    direct = [group for group in [await directory.group(id_) async for id_ in paced(ids)] if group is not None]
    seen = {group.id for group in direct}
    inherited: list[Group] = []
    pending = list(direct)
    while pending:
        for parent in pending.pop().parents:
            if parent not in seen and (group := await directory.group(parent)) is not None:
                seen.add(parent)
                inherited.append(group)
                pending.append(group)
                if len(inherited) % BATCH == 0:
                    await asyncio.sleep(0)
    return direct, inherited


async def with_groups(directory: Directory, entity: Entity, *, join: Iterable[str], leave: Iterable[str]) -> Entity:
    """Return the entity after joining and leaving groups, without the IDs of deleted groups.

    Raises FailedPrecondition if it would be in too many groups.
    """
    joined, left = list(join), set(leave)
    if not joined and not left & set(entity.groups):
        return entity
    requested = [id_ for id_ in dict.fromkeys((*entity.groups, *joined)) if id_ not in left]
    groups = tuple([id_ async for id_ in paced(requested) if await directory.group(id_) is not None])
    if len(groups) > GROUPS_OF_ENTITY_MAX:
        raise FailedPrecondition(
            f"an entity can be a direct member of at most {GROUPS_OF_ENTITY_MAX} groups, and this entity would be"
            f" in {len(groups)}: use nested groups instead"
        )
    return msgspec.structs.replace(entity, groups=groups)


async def set_member_groups(directory: Directory, group: Group, ids: Sequence[str]) -> Group:
    """Replace a group's member groups and return the stored group.

    Raises InvalidArgument for a missing group or a cycle, and FailedPrecondition if a limit is exceeded.
    """
    if len(ids) > MEMBER_GROUPS_MAX:
        raise FailedPrecondition(f"a group can have at most {MEMBER_GROUPS_MAX} member groups, not {len(ids)}")
    requested, current = set(ids), set(group.members)
    for id_ in sorted(current - requested):
        member = await directory.group(id_)
        if member is not None:
            parents = tuple(parent for parent in member.parents if parent != group.id)
            await directory.put_group(msgspec.structs.replace(member, parents=parents), member)
    for id_ in sorted(requested - current):
        member = await directory.group(id_)
        if member is None:
            raise InvalidArgument(
                "member_group_ids contains an ID that does not belong to a group", field="member_group_ids"
            )
        if id_ == group.id:
            raise InvalidArgument("a group cannot be a member of itself", field="member_group_ids")
        await directory.put_group(msgspec.structs.replace(member, parents=(*member.parents, group.id)), member)
    before = await directory.group(group.id)
    changed = msgspec.structs.replace(before or group, members=tuple(dict.fromkeys(ids)))
    await directory.put_group(changed, before)
    await _check_descendants(directory, changed)
    return changed


async def leave_all(directory: Directory, group: Group) -> None:
    """Unlink a group from its parents and from its member groups."""
    for id_ in group.parents:
        parent_group = await directory.group(id_)
        if parent_group is not None:
            members = tuple(member for member in parent_group.members if member != group.id)
            await directory.put_group(msgspec.structs.replace(parent_group, members=members), parent_group)
    for id_ in group.members:
        member = await directory.group(id_)
        if member is not None:
            parents = tuple(parent for parent in member.parents if parent != group.id)
            await directory.put_group(msgspec.structs.replace(member, parents=parents), member)


async def _check_descendants(directory: Directory, group: Group) -> None:
    """Check the nesting limits of a group and of all its descendants."""
    descendants, pending = {group.id: group}, [group]
    while pending:
        for id_ in pending.pop().members:
            member = await directory.group(id_)
            if member is not None and id_ not in descendants:
                descendants[id_] = member
                pending.append(member)
        if len(descendants) > MEMBER_GROUPS_MAX + 1:
            raise FailedPrecondition(
                f"the group would have over {MEMBER_GROUPS_MAX} descendant groups: use fewer member groups"
            )
    for descendant in descendants.values():
        await _check_ancestors(directory, descendant)


async def _check_ancestors(directory: Directory, group: Group) -> None:
    ancestors: set[str] = set()
    pending = [group]
    while pending:
        for id_ in pending.pop().parents:
            if id_ == group.id:
                raise InvalidArgument(
                    "the group would be a member of itself through other groups: groups cannot form a cycle",
                    field="member_group_ids",
                )
            parent = await directory.group(id_)
            if parent is not None and id_ not in ancestors:
                ancestors.add(id_)
                pending.append(parent)
        if len(ancestors) > ANCESTORS_MAX:
            raise FailedPrecondition(
                f"a group can have at most {ANCESTORS_MAX} ancestor groups, and this change would exceed"
                " that limit: reduce the nesting"
            )
