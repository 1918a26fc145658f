"""Merges the entities and groups of a former primary (`core/recovery/merge/DESIGN.md`).

The indexes are never copied. Their changes only show which aliases and memberships the other history changed.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress

from msgspec import UNSET
from msgspec.structs import replace

from holdfast.core.identity import deleted_entities, removed_people
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.external_groups import with_standing_of
from holdfast.core.identity.membership import leave_all, set_member_groups, with_groups
from holdfast.core.identity.records import Alias, Entity, Group, with_former_names
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.names import paced, scan
from holdfast.proto.errors import FailedPrecondition

_DIFFERS = "the primary has another version, which may be newer"
_DELETED = "it was deleted"


async def _split_entities(histories: Histories) -> AsyncIterator[ChangedObject]:
    changed = histories.changed
    by_entity: dict[str, dict[str, bytes | None]] = defaultdict(dict)
    async for path, record in paced(changed.items()):
        folder, *names = path.split("/")
        if folder in ("entity", "entity-groups", removed_people.FOLDER):
            by_entity[names[0]][path] = record
    async for path, record in paced(changed.items()):
        folder, *names = path.split("/")
        # Otherwise only the group was deleted, or an old record was purged.
        is_of_entity = folder in ("member", deleted_entities.FOLDER) and names[-1] in by_entity
        if is_of_entity and not await _is_departure(histories, path):
            by_entity[names[-1]][path] = record
    async for id_, records in paced(by_entity.items()):
        with suppress(BadRecord):  # its merge reports that
            for view in (histories.serving, histories.other):
                entity = await Directory(view).entity(id_)
                paths = [f"alias/{alias.id}" for alias in entity.aliases] if entity else []
                records.update({path: changed[path] for path in paths if path in changed})
        is_deletion = histories.is_deleted(f"entity/{id_}")
        yield ChangedObject(name=id_, path=f"entity/id/{id_}", records=records, is_deletion=is_deletion)


async def _is_departure(histories: Histories, path: str) -> bool:
    """Return whether the other history removed an entity that both have from a group that it kept."""
    if not (path.startswith("member/") and histories.is_deleted(path)):
        return False
    _, group, entity = path.split("/")
    records = [(histories.other, f"group/{group}"), (histories.other, f"entity/{entity}")]
    return all([await view.get(record) for view, record in (*records, (histories.serving, f"entity/{entity}"))])


async def _split_departures(histories: Histories) -> AsyncIterator[ChangedObject]:
    async for path in paced(histories.changed):
        if await _is_departure(histories, path):
            group = _parse_group_id(path)
            yield ChangedObject(name=path, path=f"group/id/{group}", records={}, is_deletion=True)


async def _merge_departure(merge: Merge) -> None:
    directory = Directory(merge.serving)
    _, group, id_ = merge.name.split("/")
    entity = await directory.entity(id_)
    if entity is None or group not in entity.groups or await directory.group(group) is None:
        return
    if merge.propose(Step.RETIRE, "the member was removed, which also lifts what the group's policies deny"):
        await directory.put_entity(await with_groups(directory, entity, join=(), leave=[group]), entity)


def _has_unsent_settings(merge: Merge, other: Entity | Group) -> bool:
    """Return False if the other history is known to have changed only memberships since the fork."""
    return other.settings_revision is UNSET or other.settings_revision > merge.context.replicated_revision


async def _merge_return(merge: Merge) -> None:
    """Repeat the end of a person's removal. The removal itself is a change of its own."""
    if not merge.is_deleted(f"{removed_people.FOLDER}/{merge.name}"):
        return
    serving = await removed_people.load(merge.serving, merge.name)
    if serving is not None and serving.time >= merge.context.forked:
        merge.propose(Step.MANUAL, "the primary has removed the person since, so they stay removed")
    elif serving is not None and merge.propose(Step.CONFIGURE, "it lets a removed person return"):
        await removed_people.restore(merge.serving, merge.name, merge.context.now)


async def _merge_entity(merge: Merge) -> None:
    await _merge_return(merge)
    directory = Directory(merge.serving)
    path = f"entity/{merge.name}"
    serving = await directory.entity(merge.name)
    other = await Directory(merge.other).entity(merge.name)
    if merge.is_deleted(path):
        if serving is not None and merge.propose(Step.RETIRE, _DELETED):
            if merge.changed.get(f"{deleted_entities.FOLDER}/{serving.id}") is None:  # it was merged into another
                directory.drop_entity(serving)
            else:
                await deleted_entities.delete_entity(merge.serving, serving, merge.context.now)
    elif other is None:
        if path in merge.changed or f"entity-groups/{merge.name}" in merge.changed:
            merge.report_deleted_by_serving()
    elif serving is None:
        await _add_entity(merge, directory, other)
    else:
        merged = await _combine_entities(merge, directory, serving, other)
        if replace(merged, updated=serving.updated) != serving and merge.propose(Step.CONFIGURE, _DIFFERS):
            await directory.put_entity(merged, serving)
        if merged.disabled and not other.disabled and _has_unsent_settings(merge, other):
            merge.propose(Step.MANUAL, "the primary has disabled it, so it stays disabled")


async def _add_entity(merge: Merge, directory: Directory, other: Entity) -> None:
    if await directory.moved(other.id) is not None:
        raise FailedPrecondition("the primary has merged it into another entity: repeat the change there")
    if merge.propose(Step.ADOPT, "the entity was created"):
        person = await removed_people.load(merge.other, other.id)
        await directory.put_entity(replace(other, removed=person is not None))
        if person is not None:
            await removed_people.add(merge.serving, person)


def _parse_group_id(membership_path: str) -> str:
    _folder, group_id, *_ = membership_path.split("/")
    return group_id


async def _combine_entities(merge: Merge, directory: Directory, serving: Entity, other: Entity) -> Entity:
    """Return the other history's settings, with the aliases and memberships that either history changed."""
    memberships = {
        _parse_group_id(path): record for path, record in merge.changed.items() if path.startswith("member/")
    }
    joined = [id_ for id_, record in memberships.items() if record is not None and id_ not in serving.groups]
    left = [id_ for id_, record in memberships.items() if record is None]
    # The ID of a group that is not applied yet is ignored until then.
    groups = (await with_groups(directory, serving, join=joined, leave=left)).groups
    if not _has_unsent_settings(merge, other):
        return with_standing_of(replace(serving, groups=_union(groups, joined)), (serving, other))
    was_disabled_since = serving.disabled and serving.updated >= merge.context.forked
    merged = replace(
        other,
        updated=max(serving.updated, other.updated),
        disabled=other.disabled or was_disabled_since,
        removed=serving.removed,
        aliases=_combine_aliases(merge, serving, other),
        groups=_union(groups, joined),
        merged=_union(serving.merged, other.merged),
        merged_names=serving.merged_names,
        settings_revision=serving.settings_revision,
        former_names=serving.former_names,
    )
    merged = with_standing_of(merged, (serving, other))
    known = serving.former_names or ()
    names = [*(other.former_names or ()), *([serving.name] if serving.name != other.name else [])]
    merged = with_former_names(merged, [name for name in names if name not in known])
    return replace(merged, merged_names=_union(serving.merged_names or (), other.merged_names or ()) or UNSET)


def _combine_aliases(merge: Merge, serving: Entity, other: Entity) -> tuple[Alias, ...]:
    others = {alias.id: alias for alias in other.aliases}
    aliases: dict[str, Alias] = {}
    for alias in serving.aliases:
        if alias.id in others:
            aliases[alias.id] = max(alias, others[alias.id], key=lambda one: one.updated)
        elif f"alias/{alias.id}" not in merge.changed:
            aliases[alias.id] = alias
    for alias in other.aliases:
        if alias.id not in aliases and f"alias/{alias.id}" in merge.changed:
            if any(one.mount_accessor == alias.mount_accessor for one in aliases.values()):
                raise FailedPrecondition("each cluster gave it another alias of the same mount: delete the primary's")
            aliases[alias.id] = alias
    return tuple(aliases.values())


def _union(first: Iterable[str], second: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys((*first, *second)))


async def _split_groups(histories: Histories) -> AsyncIterator[ChangedObject]:
    async for path, record in paced(histories.changed.items()):
        if path.startswith("group/"):
            id_ = path.removeprefix("group/")
            yield ChangedObject(name=id_, path=f"group/id/{id_}", records={path: record}, is_deletion=record is None)


async def _merge_group(merge: Merge) -> None:
    directory = Directory(merge.serving)
    serving = await directory.group(merge.name)
    other = await Directory(merge.other).group(merge.name)
    if other is None:
        if serving is not None and merge.propose(Step.RETIRE, _DELETED):
            await leave_all(directory, serving)
            await directory.drop_group(serving)
            directory.drop_members(serving.id, [id_ async for id_ in scan(merge.serving, f"member/{serving.id}")])
        return
    members = [id_ for id_ in other.members if await directory.group(id_) is not None]
    if serving is None:
        if merge.propose(Step.ADOPT, "the group was created"):
            await _store_group(directory, replace(other, members=(), parents=()), None, members)
            await _join_new_parents(merge, directory, other)
        return
    if not _has_unsent_settings(merge, other):  # each change of its members is an entity's
        return
    merged = replace(
        other,
        settings_revision=serving.settings_revision,
        members=serving.members,
        parents=serving.parents,
        updated=serving.updated,
        modify_index=serving.modify_index,
    )
    if (merged != serving or set(members) != set(serving.members)) and merge.propose(Step.CONFIGURE, _DIFFERS):
        merged = replace(merged, updated=max(serving.updated, other.updated), modify_index=serving.modify_index + 1)
        await _store_group(directory, merged, serving, members)


async def _store_group(directory: Directory, group: Group, before: Group | None, members: list[str]) -> None:
    await directory.put_group(group, before)
    await set_member_groups(directory, group, members)


async def _join_new_parents(merge: Merge, directory: Directory, group: Group) -> None:
    """Complete the parents that were added before this group existed. The others are changes of their own."""
    for id_ in group.parents:
        parent = await directory.group(id_)
        if parent is not None and merge.is_new(f"group/{id_}", parent.created):
            await set_member_groups(directory, parent, (*parent.members, group.id))


ENTITIES = MergeRule(
    kind="identity",
    owned=(
        *("entity/", "entity-groups/", "entity-name/", "moved/", "alias/", "alias-of/", "alias-case/", "member/"),
        *(f"{removed_people.FOLDER}/", *removed_people.INDEXES, f"{deleted_entities.FOLDER}/"),
    ),
    split=_split_entities,
    merge=_merge_entity,
    shares_batches=True,
    after_restore=False,
)

DEPARTURES = MergeRule(
    kind="membership",
    owned=("member/",),
    split=_split_departures,
    merge=_merge_departure,
    marks_adoption=False,
    shares_batches=True,
    after_restore=False,
)
"""Each removal from a group is a change of its own."""

GROUPS = MergeRule(
    kind="identity",
    owned=("group/", "group-name/", "group-alias/", "group-alias-of/"),
    split=_split_groups,
    merge=_merge_group,
    bulk=("member/",),
    after_restore=False,
)
