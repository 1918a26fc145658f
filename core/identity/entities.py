"""`identity/entity`: making, changing, showing, merging and deleting entities. The meanings are Vault's."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.identity import fields, listing
from holdfast.core.identity.context import directory, mounts
from holdfast.core.identity.directory import Directory, made_up_name, new_id
from holdfast.core.identity.membership import groups_of
from holdfast.core.identity.merge import merge
from holdfast.core.identity.records import MERGED_MAX, Entity
from holdfast.core.mounts.table import MountTable
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.times import rfc3339
from holdfast.proto.errors import InvalidArgument, NotFound

BATCH_MAX = 100
"""How many entities one request may delete."""

_MEMBERS: Mapping[str, Field] = {
    "metadata": fields.Notes("Strings by name, for people and for policy templates."),
    "policies": fields.GivenPolicies("Policies that all its tokens have.", default=None),
    "disabled": Boolean("Whether its tokens and logins are refused."),
}
_NAME: Mapping[str, Field] = {"name": fields.Name("Its name; one is made up when not given.")}
_ID: Mapping[str, Field] = {"id": Text("Its id, to change one.")}
_DELETE: Mapping[str, Field] = {"entity_ids": fields.Ids("Their ids.", count_max=BATCH_MAX)}
_MERGE: Mapping[str, Field] = {
    "from_entity_ids": fields.Ids("The entities that go.", count_max=MERGED_MAX),
    "to_entity_id": Text("The entity that stays."),
    "force": Boolean("Whether its alias stays where two are of one mount.", default=False),
    "conflicting_alias_ids_to_keep": fields.Ids("Aliases that stay where two are of one mount.", count_max=MERGED_MAX),
}


def entity_paths() -> Sequence[PathSpec]:
    """The paths below `identity/entity`."""
    return (
        _one("entity", _write, "Make or change an entity.", {**_NAME, **_ID, **_MEMBERS}),
        _one("entity/merge", _merge, "Make one entity of several.", _MERGE),
        _one("entity/batch-delete", _batch_delete, "Delete entities.", _DELETE),
        PathSpec("entity/id", listing.listing(_list_ids), "The ids of the entities."),
        PathSpec("entity/name", listing.listing(_list_names), "The names of the entities."),
        PathSpec("entity/id/{id}", _of_one({**_NAME, **_MEMBERS}), "An entity by its id.", captures={"id": "Its id."}),
        PathSpec("entity/name/{name}", _of_one(_MEMBERS), "An entity by its name.", captures={"name": "Its name."}),
    )


def _one(pattern: str, handler: Any, help_: str, takes: Mapping[str, Field]) -> PathSpec:
    return PathSpec(pattern, {Operation.UPDATE: OperationSpec(handler, help_, takes)}, help_)


def _of_one(takes: Mapping[str, Field]) -> dict[Operation, OperationSpec]:
    return {
        Operation.READ: OperationSpec(_read, "Read the entity."),
        Operation.UPDATE: OperationSpec(_write, "Change the entity; by a name, make it.", takes),
        Operation.DELETE: OperationSpec(_delete, "Delete the entity; its tokens are refused."),
    }


async def _found(ctx: HandlerContext, entities: Directory) -> Entity | None:
    """The entity that the path names. One that was merged into another is found under its old id."""
    if "id" in ctx.fields:
        return await entities.moved(ctx.fields["id"])
    return await entities.entity_named(ctx.fields["name"])


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)
    entity = await _found(ctx, entities)
    if entity is None:
        raise NotFound("there is no such entity: see identity/entity/id")
    return Response(data=await shown(entity, entities, await mounts(view)))


async def shown(entity: Entity, entities: Directory, table: MountTable) -> dict[str, Any]:
    """An entity as Vault shows it."""
    direct, inherited = await groups_of(entities, entity.groups)
    return {
        "id": entity.id,
        "name": entity.name,
        "metadata": entity.metadata or None,
        "policies": list(entity.policies),
        "disabled": entity.disabled,
        "aliases": [fields.alias_shown(alias, entity.id, table) for alias in entity.aliases],
        "direct_group_ids": [group.id for group in direct],
        "inherited_group_ids": [group.id for group in inherited],
        "group_ids": [group.id for group in (*direct, *inherited)],
        "merged_entity_ids": list(entity.merged) or None,
        "creation_time": rfc3339(entity.created),
        "last_update_time": rfc3339(entity.updated),
    }


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)
    named = ctx.fields.get("name") or ctx.data.get("name", "")
    asked_id = ctx.fields.get("id") or ctx.data.get("id", "")
    # Not by an id that was merged: a rule about the id of the one that stays would be passed by.
    before = await entities.entity(asked_id) if asked_id else await entities.entity_named(named)
    if before is None and asked_id:
        raise NotFound(
            "there is no entity of this id; if it was merged, reading it gives the id of the one that stayed"
        )
    entity = before
    if entity is None:
        id_ = new_id(ctx.random_bytes)
        name = fields.checked_name(named) if named else made_up_name("entity", id_)
        entity = Entity(id=id_, name=name, created=ctx.now, updated=ctx.now)
    changes: dict[str, Any] = {"updated": ctx.now}
    if before is not None and named:
        changes["name"] = fields.checked_name(named)
    changes |= {member: ctx.data[member] for member in _MEMBERS if ctx.data[member] is not None}
    entity = msgspec.structs.replace(entity, **changes)
    await entities.put_entity(entity, before)
    return Response(
        data={"id": entity.id, "name": entity.name, "aliases": [alias.id for alias in entity.aliases] or None}
    )


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)
    # Not by an id that was merged: who deletes what is gone does not mean what stayed.
    entity = await entities.entity(ctx.fields["id"]) if "id" in ctx.fields else await _found(ctx, entities)
    if entity is not None:
        entities.drop_entity(entity)
        await entities.hand_on_factors(entity.id)
    return Response()


async def _batch_delete(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)
    asked = ctx.data["entity_ids"]
    if not asked:
        raise InvalidArgument("give the ids of the entities to delete", field="entity_ids")
    for id_ in asked:
        if (entity := await entities.entity(id_)) is not None:
            entities.drop_entity(entity)
            await entities.hand_on_factors(entity.id)
    return Response()


async def _merge(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)
    from_ids = ctx.data["from_entity_ids"]
    into = await entities.entity(ctx.data["to_entity_id"])
    if into is None:
        raise InvalidArgument("there is no entity of the id to merge into", field="to_entity_id")
    if not from_ids or into.id in from_ids:
        raise InvalidArgument("give the ids of other entities than that to merge into", field="from_entity_ids")
    others = [await entities.entity(id_) for id_ in from_ids]
    present = [entity for entity in others if entity is not None]
    if len(present) < len(others):
        raise InvalidArgument("there is no entity of one of the ids", field="from_entity_ids")
    await merge(
        entities,
        into=into,
        others=present,
        keep=ctx.data["conflicting_alias_ids_to_keep"],
        force=ctx.data["force"],
        now=ctx.now,
    )
    return Response()


async def _list_ids(ctx: HandlerContext, view: StorageView) -> Response:
    def info(_: str, entity: Entity) -> dict[str, Any]:
        aliases = [
            {"id": alias.id, "name": alias.name, "mount_accessor": alias.mount_accessor} for alias in entity.aliases
        ]
        return {"name": entity.name, "aliases": aliases}

    entities = directory(view)
    return await listing.by_id(ctx, entities, "entity", find=entities.entity, info=info, what="entities")


async def _list_names(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)

    async def name_of(id_: str) -> str | None:
        entity = await entities.entity(id_)
        return None if entity is None else entity.name

    return await listing.by_name(ctx, entities, "entity-name", find=name_of, what="entities")
