"""`identity/group` and `identity/group-alias`: groups, who is in them, and what mounts call them. The meanings are
Vault's."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.identity import fields, listing
from holdfast.core.identity.context import directory, drop_later, mounts
from holdfast.core.identity.directory import Directory, made_up_name, new_id
from holdfast.core.identity.membership import leave_all, set_member_groups, with_groups
from holdfast.core.identity.records import MEMBER_GROUPS_MAX, MEMBERS_MAX, Alias, Group, GroupType
from holdfast.core.mounts.table import MountTable
from holdfast.core.plugin import Field, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.times import rfc3339
from holdfast.proto.errors import AlreadyExists, InvalidArgument, NotFound

_MEMBERS: Mapping[str, Field] = {
    "type": Text('"internal", or "external" for one that logins fill.', choices=tuple(GroupType)),
    "metadata": fields.Notes("Strings by name, for people and for policy templates."),
    "policies": fields.GivenPolicies("Policies that all its members have.", default=None),
    "member_entity_ids": fields.Ids("The entities in it.", default=None, count_max=MEMBERS_MAX),
    "member_group_ids": fields.Ids("The groups in it.", default=None, count_max=MEMBER_GROUPS_MAX),
}
_NAME: Mapping[str, Field] = {"name": fields.Name("Its name; one is made up when not given.")}
_ID: Mapping[str, Field] = {"id": Text("Its id.")}
_ALIAS: Mapping[str, Field] = {
    "name": fields.ALIAS_NAME,
    "mount_accessor": Text("Names the mount: see sys/auth."),
    "canonical_id": Text("The external group."),
}


def group_paths() -> Sequence[PathSpec]:
    """The paths below `identity/group` and `identity/group-alias`."""
    return (
        PathSpec(
            "group",
            {Operation.UPDATE: OperationSpec(_write, "Make or change a group.", {**_NAME, **_ID, **_MEMBERS})},
            "The groups.",
        ),
        PathSpec("group/id", listing.listing(_list_ids), "The ids of the groups."),
        PathSpec("group/name", listing.listing(_list_names), "The names of the groups."),
        PathSpec("group/id/{id}", _of_one({**_NAME, **_MEMBERS}), "A group by its id.", captures={"id": "Its id."}),
        PathSpec("group/name/{name}", _of_one(_MEMBERS), "A group by its name.", captures={"name": "Its name."}),
        PathSpec(
            "group-alias",
            {Operation.UPDATE: OperationSpec(_write_alias, "Make or change an alias.", {**_ALIAS, **_ID})},
            "What mounts call external groups.",
        ),
        PathSpec("group-alias/id", listing.listing(_list_aliases), "The ids of the group aliases."),
        PathSpec(
            "group-alias/id/{id}",
            {
                Operation.READ: OperationSpec(_read_alias, "Read the alias."),
                Operation.UPDATE: OperationSpec(_write_alias, "Change the alias.", _ALIAS),
                Operation.DELETE: OperationSpec(_delete_alias, "Delete the alias; logins fill the group no more."),
            },
            "A group alias by its id.",
            captures={"id": "Its id."},
        ),
    )


def _of_one(takes: Mapping[str, Field]) -> dict[Operation, OperationSpec]:
    return {
        Operation.READ: OperationSpec(_read, "Read the group."),
        Operation.UPDATE: OperationSpec(_write, "Change the group; by a name, make it.", takes),
        Operation.DELETE: OperationSpec(_delete, "Delete the group; its members lose what it gives."),
    }


async def _found(ctx: HandlerContext, groups: Directory) -> Group | None:
    if "id" in ctx.fields:
        return await groups.group(ctx.fields["id"])
    return await groups.group_named(ctx.fields["name"])


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)
    group = await _found(ctx, groups)
    if group is None:
        raise NotFound("there is no such group: see identity/group/id")
    return await shown(group, groups, await mounts(view))


async def shown(group: Group, groups: Directory, table: MountTable) -> Response:
    """A group as Vault shows it."""
    return Response(
        data={
            "id": group.id,
            "name": group.name,
            "type": group.type.value,
            "metadata": group.metadata or None,
            "policies": list(group.policies),
            "member_entity_ids": await groups.all_members(group.id),
            "member_group_ids": list(group.members) or None,
            "parent_group_ids": list(group.parents) or None,
            "alias": {} if group.alias is None else fields.alias_shown(group.alias, group.id, table),
            "creation_time": rfc3339(group.created),
            "last_update_time": rfc3339(group.updated),
        },
    )


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)
    named = ctx.fields.get("name") or ctx.data.get("name", "")
    asked_id = ctx.fields.get("id") or ctx.data.get("id", "")
    before = await groups.group(asked_id) if asked_id else await groups.group_named(named)
    if before is None and asked_id:
        raise NotFound("there is no group of this id: leave the id out to make one")
    type_ = _type(ctx.data, before)
    group = before
    if group is None:
        id_ = new_id(ctx.random_bytes)
        name = fields.checked_name(named) if named else made_up_name("group", id_)
        group = Group(id=id_, name=name, type=type_, created=ctx.now, updated=ctx.now)
    changes: dict[str, Any] = {"updated": ctx.now}
    if before is not None and named:
        changes["name"] = fields.checked_name(named)
    changes |= {name: ctx.data[name] for name in ("metadata", "policies") if ctx.data[name] is not None}
    group = msgspec.structs.replace(group, **changes)
    await groups.put_group(group, before)
    if ctx.data["member_group_ids"] is not None:
        _by_operators(group, "member_group_ids")
        await set_member_groups(groups, group, ctx.data["member_group_ids"])
    if ctx.data["member_entity_ids"] is not None:
        _by_operators(group, "member_entity_ids")
        await _set_members(groups, group, ctx.data["member_entity_ids"])
    return Response(data={"id": group.id, "name": group.name})


def _type(data: Mapping[str, Any], before: Group | None) -> GroupType:
    if not data["type"]:
        return GroupType.INTERNAL if before is None else before.type
    type_ = GroupType(data["type"])
    if before is not None and before.type is not type_:
        raise InvalidArgument("the type of a group cannot be changed: make another group", field="type")
    return type_


def _by_operators(group: Group, member: str) -> None:
    if group.type is GroupType.EXTERNAL:
        raise InvalidArgument("the members of an external group come of logins, not of requests", field=member)


async def _set_members(groups: Directory, group: Group, ids: Sequence[str]) -> None:
    """Have a group hold some entities and no others. An id that was merged stands for the entity that stayed."""
    wanted: set[str] = set()
    for id_ in ids:
        entity = await groups.moved(id_)
        if entity is None:
            raise InvalidArgument("there is no entity of one of the ids", field="member_entity_ids")
        wanted.add(entity.id)
        joined = await with_groups(groups, entity, join=[group.id] if group.id not in entity.groups else [], leave=())
        if joined != entity:
            await groups.put_entity(joined, entity)
    for id_ in await groups.members(group.id, limit=2 * MEMBERS_MAX):
        if id_ not in wanted:
            entity = await groups.entity(id_)
            if entity is not None and group.id in entity.groups:
                await groups.put_entity(await with_groups(groups, entity, join=(), leave=[group.id]), entity)
            else:
                groups.drop_members(group.id, [id_])


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)
    group = await _found(ctx, groups)
    if group is not None:
        await leave_all(groups, group)
        await groups.drop_group(group)
        if group.type is GroupType.EXTERNAL:  # logins may be adding to it at this moment
            await drop_later(ctx, view, f"member/{group.id}")
        else:
            groups.drop_members(group.id, await groups.members(group.id, limit=2 * MEMBERS_MAX))
    return Response()


async def _list_ids(ctx: HandlerContext, view: StorageView) -> Response:
    def info(_: str, group: Group) -> dict[str, Any]:
        return {
            "name": group.name,
            "num_member_groups": len(group.members),
            "num_parent_groups": len(group.parents),
        }

    groups = directory(view)
    return await listing.by_id(ctx, groups, "group", find=groups.group, info=info, what="groups")


async def _list_names(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)

    async def name_of(id_: str) -> str | None:
        group = await groups.group(id_)
        return None if group is None else group.name

    return await listing.by_name(ctx, groups, "group-name", find=name_of, what="groups")


# --- aliases


async def _read_alias(ctx: HandlerContext, view: StorageView) -> Response:
    group = await directory(view).group_of_alias_id(ctx.fields["id"])
    if group is None or group.alias is None:
        raise NotFound("there is no such group alias: see identity/group-alias/id")
    return Response(data=fields.alias_shown(group.alias, group.id, await mounts(view)))


async def _write_alias(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)
    id_ = ctx.fields.get("id") or ctx.data.get("id", "")
    name, accessor = ctx.data["name"], ctx.data["mount_accessor"]
    if not id_ and not (name and accessor):
        raise InvalidArgument("give the name and the accessor of the mount", field="mount_accessor" if name else "name")
    holder = await groups.group_of_alias_id(id_) if id_ else await groups.group_of_alias(accessor, name)
    if id_ and holder is None:
        raise NotFound("there is no group alias of this id: leave the id out to make one")
    if accessor and fields.mounted(await mounts(view), accessor) is None:
        raise InvalidArgument("no mount has this accessor: see sys/auth", field="mount_accessor")
    canonical_id = ctx.data["canonical_id"]
    target = await groups.group(canonical_id) if canonical_id else holder
    if target is None:
        raise InvalidArgument("give the id of an external group", field="canonical_id")
    if target.type is not GroupType.EXTERNAL:
        raise InvalidArgument("an internal group has no alias: make an external one", field="canonical_id")
    known = None if holder is None else holder.alias
    if target.alias is not None and (known is None or target.alias.id != known.id):
        raise AlreadyExists("the group has an alias: change or delete that one first")
    alias = known or Alias(
        id=new_id(ctx.random_bytes), name=name, mount_accessor=accessor, created=ctx.now, updated=ctx.now
    )
    alias = msgspec.structs.replace(
        alias, name=name or alias.name, mount_accessor=accessor or alias.mount_accessor, updated=ctx.now
    )
    if holder is not None and holder.id != target.id:
        await groups.put_group(msgspec.structs.replace(holder, alias=None, updated=ctx.now), holder)
    await groups.put_group(msgspec.structs.replace(target, alias=alias, updated=ctx.now), target)
    return Response(data={"id": alias.id, "canonical_id": target.id})


async def _delete_alias(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)
    group = await groups.group_of_alias_id(ctx.fields["id"])
    if group is not None:
        await groups.put_group(msgspec.structs.replace(group, alias=None, updated=ctx.now), group)
    return Response()


async def _list_aliases(ctx: HandlerContext, view: StorageView) -> Response:
    groups, table = directory(view), await mounts(view)

    def info(_: str, group: Group) -> dict[str, Any]:
        assert group.alias is not None, "the index of group aliases leads to a group with that alias"
        return fields.alias_data(group.alias, group.id, table)

    return await listing.by_id(
        ctx, groups, "group-alias", find=groups.group_of_alias_id, info=info, what="group aliases"
    )
