"""`identity/group` and `identity/group-alias`: groups, their members and their aliases, as in Vault."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.identity import effects, fields, listing
from holdfast.core.identity.context import alias_mounts, directory, directory_for_mount, drop_later
from holdfast.core.identity.directory import GROUP_ALIAS_TAKEN, Directory, default_name, new_id
from holdfast.core.identity.external_groups import with_alias
from holdfast.core.identity.letter_case import reject_other_case
from holdfast.core.identity.membership import leave_all, set_member_groups, with_groups
from holdfast.core.identity.records import MEMBER_GROUPS_MAX, MEMBERS_MAX, Alias, Group, GroupType
from holdfast.core.mounts.table import MountTable
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.presentation import AUTH_ACCESSOR, EDITS_ONLY, ENTITY_ID, GROUP_ID
from holdfast.proto.errors import AlreadyExists, InvalidArgument, NotFound

_FIELDS: Mapping[str, Field] = {
    "type": Text('"internal", or "external" for a group whose membership comes from logins.', choices=tuple(GroupType)),
    "metadata": fields.IdentityMetadata("String key-value pairs, which policy templates can use."),
    "policies": fields.IdentityPolicies(
        "Policies that apply to all members of the group.", default=None, if_empty=IfEmpty.NOTHING
    ),
    "member_entity_ids": fields.Ids(
        "IDs of the member entities.",
        default=None,
        count_max=MEMBERS_MAX,
        refers_to=ENTITY_ID,
        if_empty=IfEmpty.NOTHING,
    ),
    "member_group_ids": fields.Ids(
        "IDs of the member groups.",
        default=None,
        count_max=MEMBER_GROUPS_MAX,
        refers_to=GROUP_ID,
        if_empty=IfEmpty.NOTHING,
    ),
}
_NAME: Mapping[str, Field] = {"name": fields.Name("Name of the group. Generated if omitted.", slashes=True)}
_ID: Mapping[str, Field] = {"id": Text("ID of the group or group alias.")}
_SAME_ID: Mapping[str, Field] = {"id": Text("ID that the group with this name must have.")}
_ALIAS: Mapping[str, Field] = {
    "name": fields.ALIAS_NAME,
    "mount_accessor": Text("Accessor of the auth method's mount, as listed by sys/auth.", refers_to=AUTH_ACCESSOR),
    "canonical_id": Text(
        "ID of the external group that owns the alias. If omitted, a new group is created.", refers_to=GROUP_ID
    ),
}


def group_paths() -> Sequence[PathSpec]:
    """Return the paths below `identity/group` and `identity/group-alias`."""
    return (
        PathSpec(
            "group",
            {
                Operation.UPDATE: OperationSpec(
                    _write, "Create or update a group.", {**_NAME, **_ID, **_FIELDS}, stored=_read_restrictions
                )
            },
            "Identity groups.",
            null_clears=True,
        ),
        PathSpec("group/id", listing.listing(_list_ids), "The IDs of the groups."),
        PathSpec("group/name", listing.listing(_list_names, listing.NAME_PAGING), "The names of the groups."),
        PathSpec(
            "group/id/{id}",
            _operations(OperationSpec(_write, "Update a group.", {**_NAME, **_FIELDS}, presentation=EDITS_ONLY)),
            "A group, by ID.",
            captures={"id": "ID of the group or group alias."},
            null_clears=True,
        ),
        PathSpec(
            "group/name/{name...}",
            _operations(OperationSpec(_write, "Create or update a group.", {**_FIELDS, **_SAME_ID})),
            "A group, by name.",
            captures={"name": "Name of the group."},
            null_clears=True,
        ),
        PathSpec(
            "group-alias",
            {Operation.UPDATE: OperationSpec(_write_alias, "Create or update a group alias.", {**_ALIAS, **_ID})},
            "Group aliases, which map a group name in an auth method to an external group.",
            null_clears=True,
        ),
        PathSpec("group-alias/id", listing.listing(_list_aliases), "The IDs of the group aliases."),
        PathSpec(
            "group-alias/id/{id}",
            {
                Operation.READ: OperationSpec(_read_alias, "Read a group alias."),
                Operation.UPDATE: OperationSpec(_write_alias, "Update a group alias.", _ALIAS, presentation=EDITS_ONLY),
                Operation.DELETE: OperationSpec(
                    _delete_alias, "Delete a group alias. Its group then grants nothing, but still denies."
                ),
            },
            "A group alias, by ID.",
            captures={"id": "ID of the group or group alias."},
            null_clears=True,
        ),
    )


def _operations(write: OperationSpec) -> dict[Operation, OperationSpec]:
    return {
        Operation.READ: OperationSpec(_read, "Read a group."),
        Operation.UPDATE: write,
        Operation.DELETE: OperationSpec(_delete, "Delete a group. Its members lose its policies."),
    }


async def _find(ctx: HandlerContext, groups: Directory) -> Group | None:
    if "id" in ctx.fields:
        return await groups.group(ctx.fields["id"])
    return await groups.group_named(ctx.fields["name"], any_case=ctx.like_vault)


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)
    group = await _find(ctx, groups)
    if group is None:
        raise NotFound("no such group: see identity/group/id")
    await effects.authorize(ctx, effects.READ_GROUP, group)
    return await to_response(ctx, group, groups, await alias_mounts(ctx, view))


async def to_response(ctx: HandlerContext, group: Group, groups: Directory, table: MountTable) -> Response:
    """Return a group in Vault's response format."""
    entity_ids = await groups.all_members(group.id)
    alias = {} if group.alias is None else fields.alias_to_response(ctx, group.alias, group.id, table)
    if alias.get("custom_metadata") is None:
        alias.pop("custom_metadata", None)  # as in Vault
    return Response(
        data={
            "id": group.id,
            "name": group.name,
            "namespace_id": ctx.scope.id,
            "type": group.type.value,
            "metadata": fields.metadata_as_written(ctx, group),
            "policies": fields.null_until_written(
                ctx, fields.policies_as_written(group), written=group.policies_written
            ),
            "modify_index": group.modify_index,
            "member_entity_ids": fields.null_until_written(ctx, entity_ids, written=group.entities_written),
            "member_group_ids": list(group.members) or None,
            "parent_group_ids": list(group.parents) or None,
            "alias": alias,
            "creation_time": rfc3339(group.created),
            "last_update_time": rfc3339(group.updated),
        },
    )


async def _find_written(ctx: HandlerContext, groups: Directory) -> Group | None:
    """Return the group that a write names in its path or its parameters."""
    requested_id = ctx.fields.get("id") or ctx.data.get("id", "")
    if requested_id and "name" not in ctx.fields:
        return await groups.group(requested_id)
    group = await groups.group_named(ctx.fields.get("name") or ctx.data.get("name", ""), any_case=ctx.like_vault)
    fields.check_same_id(group, requested_id)
    return group


async def _read_restrictions(ctx: HandlerContext, view: StorageView) -> Response:
    group = await _find_written(ctx, directory(view))
    return Response(data=None if group is None else {"policies": group.policies})


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)
    requested_name = ctx.fields.get("name") or ctx.data.get("name", "")
    requested_id = ctx.fields.get("id") or ctx.data.get("id", "")
    before = await _find_written(ctx, groups)
    if before is None and requested_id:
        raise NotFound("no group has this id: omit id to create a group")
    type_ = _type(ctx.data, before)
    group = before
    if group is None:
        id_ = new_id(ctx.random_bytes)
        name = fields.checked_name(requested_name, slashes=True) if requested_name else default_name("group", id_)
        group = Group(id=id_, name=name, type=type_, created=ctx.now, updated=ctx.now)
    changes: dict[str, Any] = {"updated": ctx.now, "modify_index": _next_index(before)}
    if before is not None and requested_name:
        changes["name"] = fields.checked_name(requested_name, slashes=True)
    changes |= fields.metadata_attributes(ctx.data["metadata"]) | fields.policy_attributes(ctx.data["policies"])
    changes["policies_written"] = group.policies_written or ctx.data["policies"] is not None
    changes["entities_written"] = group.entities_written or ctx.data["member_entity_ids"] is not None
    group = msgspec.structs.replace(group, **changes)
    await effects.authorize_write(ctx, effects.WRITE_GROUP, before, group)
    await groups.put_group(group, before)
    if ctx.data["member_group_ids"] is not None:
        _require_internal(group, "member_group_ids")
        await set_member_groups(groups, group, ctx.data["member_group_ids"])
    if ctx.data["member_entity_ids"] is not None:
        _require_internal(group, "member_entity_ids")
        await _set_members(groups, group, ctx.data["member_entity_ids"])
    return Response(data=None if before is not None and ctx.like_vault else {"id": group.id, "name": group.name})


def _next_index(before: Group | None) -> int:
    return 1 if before is None else before.modify_index + 1


def _type(data: Mapping[str, Any], before: Group | None) -> GroupType:
    if not data["type"]:
        return GroupType.INTERNAL if before is None else before.type
    type_ = GroupType(data["type"])
    if before is not None and before.type is not type_:
        raise InvalidArgument("group type cannot be changed: create a new group", field="type")
    return type_


def _require_internal(group: Group, member: str) -> None:
    if group.type is GroupType.EXTERNAL:
        kind = "entities" if member == "member_entity_ids" else "groups"
        raise InvalidArgument(
            f"member {kind} can't be set manually for external groups: their members come from logins", field=member
        )


async def _set_members(groups: Directory, group: Group, ids: Sequence[str]) -> None:
    """Replace a group's member entities. The ID of a merged entity resolves to the surviving entity."""
    member_ids: set[str] = set()
    for id_ in ids:
        entity = await groups.moved(id_)
        if entity is None:
            raise InvalidArgument(
                "member_entity_ids contains an ID that does not belong to an entity", field="member_entity_ids"
            )
        member_ids.add(entity.id)
        joined = await with_groups(groups, entity, join=[group.id] if group.id not in entity.groups else [], leave=())
        if joined != entity:
            await groups.put_entity(joined, entity)
    for id_ in await groups.members(group.id, limit=2 * MEMBERS_MAX):
        if id_ not in member_ids:
            entity = await groups.moved(id_)  # it may have been merged since the listing
            if entity is not None and entity.id not in member_ids and group.id in entity.groups:
                await groups.put_entity(await with_groups(groups, entity, join=(), leave=[group.id]), entity)
            else:
                groups.drop_members(group.id, [id_])


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)
    group = await _find(ctx, groups)
    if group is None:
        other = await groups.group_named(ctx.fields.get("name", ""), any_case=True)
        return await reject_other_case(ctx, other, effects.DELETE_GROUP)
    await effects.authorize(ctx, effects.DELETE_GROUP, group)
    await leave_all(groups, group)
    await groups.drop_group(group)
    if group.type is GroupType.EXTERNAL:  # logins may be adding members concurrently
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
            **({} if group.alias is None else {"alias": fields.alias_summary(ctx, group.alias, table)}),
        }

    groups, table = directory(view), await alias_mounts(ctx, view)
    response = await listing.by_id(ctx, groups, "group", find=groups.group, info=info, what="groups")
    if ctx.vault_api and response.data is not None:
        async for id_, summary in paced(response.data["key_info"].items()):
            summary["num_member_entities"] = len(await groups.all_members(id_))
    return response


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
        raise NotFound("no such group alias: see identity/group-alias/id")
    alias = fields.alias_to_response(ctx, group.alias, group.id, await alias_mounts(ctx, view))
    return Response(data={**alias, "namespace_id": ctx.scope.id})


async def _write_alias(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)
    id_ = ctx.fields.get("id") or ctx.data.get("id", "")
    name, accessor = ctx.data["name"], ctx.data["mount_accessor"]
    if not id_ and not (name and accessor):
        raise InvalidArgument("name and mount_accessor are required", field="mount_accessor" if name else "name")
    if (await directory_for_mount(ctx, view, accessor)).site is not None:
        raise InvalidArgument(
            "a group alias applies in every cluster, but this is a local mount with local_aliases: add the entities to"
            " an internal group, or assign the policies in the auth method",
            field="mount_accessor",
        )
    owner = await groups.group_of_alias_id(id_) if id_ else await groups.group_of_alias(accessor, name)
    if id_ and owner is None:
        raise NotFound("no group alias has this id: omit id to create an alias")
    if not id_ and owner is not None and ctx.like_vault:
        raise AlreadyExists(f"{GROUP_ALIAS_TAKEN}: update the alias by its ID")
    table = await alias_mounts(ctx, view)
    if accessor and fields.mounted(table, accessor) is None:
        raise InvalidArgument("no mount has this accessor: see sys/auth", field="mount_accessor")
    canonical_id = ctx.data["canonical_id"]
    target = await groups.group(canonical_id) if canonical_id else owner
    before = target
    if target is None and not canonical_id:
        group_id = new_id(ctx.random_bytes)
        group_name = default_name("group", group_id)
        target = Group(id=group_id, name=group_name, type=GroupType.EXTERNAL, created=ctx.now, updated=ctx.now)
    if target is None:
        raise InvalidArgument("canonical_id must be the ID of an external group", field="canonical_id")
    if target.type is not GroupType.EXTERNAL:
        raise InvalidArgument("an internal group cannot have an alias: create an external group", field="canonical_id")
    existing = None if owner is None else owner.alias
    if existing is not None:
        await effects.authorize_alias_write(ctx, effects.WRITE_GROUP_ALIAS, existing.id)
    if target.alias is not None and (existing is None or target.alias.id != existing.id):
        raise AlreadyExists("the group already has an alias: update or delete that alias first")
    alias = existing or Alias(
        id=new_id(ctx.random_bytes), name=name, mount_accessor=accessor, created=ctx.now, updated=ctx.now
    )
    alias = msgspec.structs.replace(
        alias, name=name or alias.name, mount_accessor=accessor or alias.mount_accessor, updated=ctx.now
    )
    if _is_directory_group(table, alias):
        groups.ignore_case_of("group", alias)
    if ctx.like_vault and target.alias is not None and msgspec.structs.replace(target.alias, updated=ctx.now) == alias:
        return Response()
    if owner is not None and owner.id != target.id:
        await groups.put_group(msgspec.structs.replace(owner, alias=None, updated=ctx.now), owner)
    target = await with_alias(groups, target, alias)
    target = msgspec.structs.replace(target, updated=ctx.now, modify_index=_next_index(before))
    await groups.put_group(target, before)
    return Response(data={"id": alias.id, "canonical_id": target.id})


def _is_directory_group(table: MountTable, alias: Alias) -> bool:
    """Whether an alias names a group in LDAP, where names that differ only in letter case are the same."""
    mounted = fields.mounted(table, alias.mount_accessor)
    return mounted is not None and mounted[1].type in ("kerberos", "ldap")


async def _delete_alias(ctx: HandlerContext, view: StorageView) -> Response:
    groups = directory(view)
    group = await groups.group_of_alias_id(ctx.fields["id"])
    if group is not None:
        without = msgspec.structs.replace(group, alias=None, updated=ctx.now, modify_index=_next_index(group))
        await groups.put_group(without, group)
    return Response()


async def _list_aliases(ctx: HandlerContext, view: StorageView) -> Response:
    groups, table = directory(view), await alias_mounts(ctx, view)

    def info(_: str, group: Group) -> dict[str, Any]:
        assert group.alias is not None, "the index of group aliases leads to a group with that alias"
        return fields.alias_data(ctx, group.alias, group.id, table)

    return await listing.by_id(
        ctx, groups, "group-alias", find=groups.group_of_alias_id, info=info, what="group aliases"
    )
