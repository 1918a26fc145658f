"""`identity/entity`: create, read, update, merge and delete entities, as in Vault."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.identity import deleted_entities, effects, fields, listing, return_attempts
from holdfast.core.identity.context import alias_mounts, delete_site_records, directory, store_of
from holdfast.core.identity.directory import Directory, default_name, new_id
from holdfast.core.identity.external_groups import memberships_of
from holdfast.core.identity.letter_case import reject_other_case
from holdfast.core.identity.merge import merge
from holdfast.core.identity.names import readable_name
from holdfast.core.identity.records import MERGED_MAX, Entity, with_former_names
from holdfast.core.mounts.table import MountTable
from holdfast.core.plugin import (
    Boolean,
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
from holdfast.core.plugin.presentation import EDITS_ONLY, ENTITY_ID, STORES_NOTHING
from holdfast.proto.errors import InvalidArgument, NotFound
from holdfast.storage.view import View, transaction_of

BATCH_MAX = 100
"""The maximum number of entities in one batch delete."""

_FIELDS: Mapping[str, Field] = {
    "metadata": fields.IdentityMetadata("String key-value pairs, which policy templates can use."),
    "policies": fields.IdentityPolicies(
        "Policies that apply to all of the entity's tokens.", default=None, if_empty=IfEmpty.NOTHING
    ),
    "disabled": Boolean("Disable the entity: its tokens and logins are rejected."),
}
_NAME: Mapping[str, Field] = {"name": fields.Name("Name of the entity. Generated if omitted.", slashes=True)}
_ID: Mapping[str, Field] = {"id": Text("ID of an existing entity to update.")}
_SAME_ID: Mapping[str, Field] = {"id": Text("ID that the entity with this name must have.")}
_PERSONA: Mapping[str, Field] = {
    **_NAME,
    "metadata": _FIELDS["metadata"],
    **dict.fromkeys(("entity_id", "mount_accessor"), Text("Has no effect: use entity-alias to create an alias.")),
}
_DELETE: Mapping[str, Field] = {
    "entity_ids": fields.Ids(
        "IDs of the entities to delete.", count_max=BATCH_MAX, refers_to=ENTITY_ID, if_empty=IfEmpty.NOTHING
    )
}
_MERGE: Mapping[str, Field] = {
    "from_entity_ids": fields.Ids(
        "IDs of the entities to merge and remove.", count_max=MERGED_MAX, refers_to=ENTITY_ID, if_empty=IfEmpty.NOTHING
    ),
    "to_entity_id": Text("ID of the entity to merge into.", refers_to=ENTITY_ID),
    "force": Boolean(
        "Where aliases of the same mount conflict, keep the alias of the entity merged into.", default=False
    ),
    "conflicting_alias_ids_to_keep": fields.Ids(
        "IDs of the aliases to keep where aliases of the same mount conflict.",
        count_max=MERGED_MAX,
        if_empty=IfEmpty.NOTHING,
    ),
}


def entity_paths() -> Sequence[PathSpec]:
    """Return the paths below `identity/entity`."""
    write = OperationSpec(_write, "Create or update an entity.", {**_NAME, **_ID, **_FIELDS}, stored=_read_restrictions)
    return (
        PathSpec("entity", {Operation.UPDATE: write}, write.help, null_clears=True),
        _update_path(
            "persona",
            _write,
            "Deprecated. Create or update an entity, as Vault does.",
            {**_ID, **_PERSONA},
            null_clears=True,
        ),
        _update_path("entity/merge", _merge, "Merge several entities into one.", _MERGE),
        _update_path("entity/batch-delete", _batch_delete, "Delete several entities.", _DELETE),
        PathSpec("entity/id", listing.listing(_list_ids), "The IDs of the entities."),
        PathSpec("entity/name", listing.listing(_list_names, listing.NAME_PAGING), "The names of the entities."),
        PathSpec(
            "entity/id/{id}",
            _operations(OperationSpec(_write, "Update an entity.", {**_NAME, **_FIELDS}, presentation=EDITS_ONLY)),
            "An entity, by ID.",
            captures={"id": "ID of the entity."},
            null_clears=True,
        ),
        PathSpec(
            "entity/name/{name...}",
            _operations(OperationSpec(_write, "Create or update an entity.", {**_FIELDS, **_SAME_ID})),
            "An entity, by name.",
            captures={"name": "Name of the entity."},
            null_clears=True,
        ),
    )


def persona_update() -> OperationSpec:
    """Return the write of `persona/id/ID`, which in Vault addresses an entity although its read addresses an alias."""
    return OperationSpec(
        _write, "Deprecated. Update the entity with this ID, as Vault does.", _PERSONA, presentation=STORES_NOTHING
    )


def _update_path(
    pattern: str, handler: Any, help_: str, parameters: Mapping[str, Field], *, null_clears: bool = False
) -> PathSpec:
    operations = {Operation.UPDATE: OperationSpec(handler, help_, parameters)}
    return PathSpec(pattern, operations, help_, null_clears=null_clears)


def _operations(write: OperationSpec) -> dict[Operation, OperationSpec]:
    return {
        Operation.READ: OperationSpec(_read, "Read an entity."),
        Operation.UPDATE: write,
        Operation.DELETE: OperationSpec(_delete, "Delete an entity. Its tokens and their leases are revoked."),
    }


async def _find(ctx: HandlerContext, entities: Directory) -> Entity | None:
    """Return the entity that the path names. The ID of a merged entity resolves to the surviving entity."""
    if "id" in ctx.fields:
        return await entities.moved(ctx.fields["id"])
    return await entities.entity_named(ctx.fields["name"], any_case=ctx.like_vault)


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)
    entity = await _find(ctx, entities)
    if entity is None:
        raise NotFound("no such entity: see identity/entity/id")
    await effects.authorize(ctx, effects.READ_ENTITY, entity)
    return Response(data=await to_response(ctx, entity, entities, await alias_mounts(ctx, view)))


async def to_response(ctx: HandlerContext, entity: Entity, entities: Directory, table: MountTable) -> dict[str, Any]:
    """Return an entity in Vault's response format."""
    direct, inherited, lapsed = await memberships_of(entities, entity)
    return {
        "id": entity.id,
        "name": entity.name,
        "readable_name": readable_name(entity),
        "namespace_id": ctx.scope.id,
        "metadata": fields.metadata_as_written(ctx, entity),
        "policies": sorted(fields.policies_as_written(entity)),
        "disabled": entity.disabled,
        "removed": entity.removed,
        "aliases": [fields.alias_to_response(ctx, alias, entity.id, table) for alias in entity.aliases],
        "direct_group_ids": [group.id for group in direct],
        "inherited_group_ids": [group.id for group in inherited],
        "group_ids": [group.id for group in (*direct, *inherited)],
        **({"lapsed_group_ids": [group.id for group in lapsed]} if lapsed else {}),
        "merged_entity_ids": list(entity.merged) or None,
        "creation_time": rfc3339(entity.created),
        "last_update_time": rfc3339(entity.updated),
    }


async def _find_written(ctx: HandlerContext, entities: Directory) -> Entity | None:
    """Return the entity that a write names in its path or its parameters."""
    requested_id = ctx.fields.get("id") or ctx.data.get("id", "")
    if requested_id and "name" not in ctx.fields:
        # Do not follow merged IDs: that would bypass policy rules on the surviving entity's ID.
        return await entities.entity(requested_id)
    entity = await entities.entity_named(ctx.fields.get("name") or ctx.data.get("name", ""), any_case=ctx.like_vault)
    fields.check_same_id(entity, requested_id)
    return entity


async def _read_restrictions(ctx: HandlerContext, view: StorageView) -> Response:
    entity = await _find_written(ctx, directory(view))
    return Response(data=None if entity is None else {"policies": entity.policies, "disabled": entity.disabled})


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)
    requested_name = ctx.fields.get("name") or ctx.data.get("name", "")
    requested_id = ctx.fields.get("id") or ctx.data.get("id", "")
    before = await _find_written(ctx, entities)
    if before is None and requested_id:
        raise NotFound(
            "no entity has this id; if the entity was merged, read identity/entity/id/<id> to get its new ID"
        )
    entity = before
    if entity is None:
        id_ = new_id(ctx.random_bytes)
        name = fields.checked_name(requested_name, slashes=True) if requested_name else default_name("entity", id_)
        entity = Entity(id=id_, name=name, created=ctx.now, updated=ctx.now)
    changes: dict[str, Any] = {"updated": ctx.now}
    if before is not None and requested_name:
        changes["name"] = fields.checked_name(requested_name, slashes=True)
    if ctx.data.get("disabled") is not None:
        changes["disabled"] = ctx.data["disabled"]
    changes |= fields.metadata_attributes(ctx.data["metadata"]) | fields.policy_attributes(ctx.data.get("policies"))
    entity = msgspec.structs.replace(entity, **changes)
    await effects.authorize_write(ctx, effects.WRITE_ENTITY, before, entity)
    if before is not None and before.name != entity.name:
        entity = with_former_names(entity, [before.name])
    await entities.put_entity(entity, before)
    warnings: tuple[str, ...] = ()
    if entity.removed and ctx.data.get("disabled") is False:
        warnings = (return_attempts.note(ctx, view, entity.id, return_attempts.Write.ENTITY),)
    if before is not None and ctx.like_vault:
        return Response(warnings=warnings)
    aliases = [alias.id for alias in entity.aliases] or None
    return Response(data={"id": entity.id, "name": entity.name, "aliases": aliases}, warnings=warnings)


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)
    # Do not follow merged IDs: deleting a merged entity must not delete the surviving one.
    entity = await entities.entity(ctx.fields["id"]) if "id" in ctx.fields else await _find(ctx, entities)
    if entity is None:
        other = await entities.entity_named(ctx.fields.get("name", ""), any_case=True)
        return await reject_other_case(ctx, other, effects.DELETE_ENTITY)
    await _delete_entity(ctx, view, entity)
    return Response()


async def _delete_entity(ctx: HandlerContext, view: StorageView, entity: Entity) -> None:
    await effects.authorize(ctx, effects.DELETE_ENTITY, entity)
    if await deleted_entities.delete_entity(store_of(view), entity, ctx.now) and isinstance(view, View):
        transaction_of(view).put(deleted_entities.signal_path(ctx.scope), b"")
    await delete_site_records(ctx, view, entity.aliases)
    await directory(view).move_mfa_secrets(entity.id)


async def _batch_delete(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)
    entity_ids = ctx.data["entity_ids"]
    if not entity_ids:
        raise InvalidArgument("entity_ids is required: provide the IDs of the entities to delete", field="entity_ids")
    for id_ in entity_ids:
        if (entity := await entities.entity(id_)) is not None:
            await _delete_entity(ctx, view, entity)
    return Response()


async def _merge(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)
    from_ids = ctx.data["from_entity_ids"]
    into = await entities.entity(ctx.data["to_entity_id"])
    if into is None:
        raise InvalidArgument("no entity has the ID in to_entity_id", field="to_entity_id")
    if not from_ids or into.id in from_ids:
        raise InvalidArgument("from_entity_ids must not be empty or contain to_entity_id", field="from_entity_ids")
    others = [await entities.entity(id_) for id_ in from_ids]
    present = [entity for entity in others if entity is not None]
    if len(present) < len(others):
        raise InvalidArgument(
            "from_entity_ids contains an ID that does not belong to an entity", field="from_entity_ids"
        )
    await effects.authorize(ctx, effects.WRITE_ENTITY, into)
    for entity in present:
        await effects.authorize(ctx, effects.DELETE_ENTITY, entity)
    merged = await merge(
        entities,
        into=into,
        others=present,
        keep=ctx.data["conflicting_alias_ids_to_keep"],
        force=ctx.data["force"],
        now=ctx.now,
    )
    dropped = [alias for entity in (into, *present) for alias in entity.aliases if alias not in merged.aliases]
    await delete_site_records(ctx, view, dropped)
    return Response()


async def _list_ids(ctx: HandlerContext, view: StorageView) -> Response:
    def info(_: str, entity: Entity) -> dict[str, Any]:
        aliases = [fields.alias_summary(ctx, alias, table) for alias in entity.aliases]
        described = {"name": entity.name, "readable_name": readable_name(entity), "aliases": aliases}
        return described | {"removed": True} if entity.removed else described

    entities, table = directory(view), await alias_mounts(ctx, view)
    return await listing.by_id(ctx, entities, "entity", find=entities.entity, info=info, what="entities")


async def _list_names(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)

    async def name_of(id_: str) -> str | None:
        entity = await entities.entity(id_)
        return None if entity is None else entity.name

    return await listing.by_name(ctx, entities, "entity-name", find=name_of, what="entities")
