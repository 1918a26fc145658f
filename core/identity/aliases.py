"""`identity/entity-alias`: maps a name in an auth method to an entity, as in Vault."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.identity import effects, fields, listing, removed_people, return_attempts
from holdfast.core.identity.context import (
    alias_mounts,
    delete_site_records,
    directory,
    directory_for_mount,
    mounts,
    store_of,
)
from holdfast.core.identity.directory import ALIAS_TAKEN, Directory, default_name, new_id
from holdfast.core.identity.entities import persona_update
from holdfast.core.identity.records import ALIASES_MAX, Alias, Entity, is_linked
from holdfast.core.identity.removed_people import RemovedLogin
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.fields import NullMap
from holdfast.core.plugin.presentation import AUTH_ACCESSOR, EDITS_ONLY, ENTITY_ID
from holdfast.core.tokens.users import load_user_id
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.view import View, transaction_of

_FIELDS: Mapping[str, Field] = {
    "name": fields.ALIAS_NAME,
    "mount_accessor": Text("Accessor of the auth method's mount, as listed by sys/auth.", refers_to=AUTH_ACCESSOR),
    "canonical_id": Text(
        "ID of the entity that owns the alias. If omitted, a new entity is created.", refers_to=ENTITY_ID
    ),
    "entity_id": Text("Deprecated name for canonical_id.", deprecated="canonical_id", refers_to=ENTITY_ID),
    "custom_metadata": fields.IdentityMetadata("Custom metadata of the alias, as string key-value pairs."),
}


def alias_paths() -> Sequence[PathSpec]:
    """Return the paths below `identity/entity-alias`, and below its deprecated names `alias` and `persona`."""
    create = OperationSpec(_write, "Create or update an entity alias.", {**_FIELDS, "id": Text("ID of the alias.")})
    update = OperationSpec(_write, "Update an entity alias.", _FIELDS, presentation=EDITS_ONLY)
    return (
        PathSpec("entity-alias", {Operation.UPDATE: create}, "Entity aliases.", null_clears=True),
        *_id_paths("entity-alias", update),
        PathSpec("alias", {Operation.UPDATE: create}, "Deprecated name for entity-alias.", null_clears=True),
        *_id_paths("alias", update),
        *_id_paths("persona", persona_update()),
    )


def _id_paths(name: str, update: OperationSpec) -> Sequence[PathSpec]:
    return (
        PathSpec(f"{name}/id", listing.listing(_list), "The IDs of the entity aliases."),
        PathSpec(
            f"{name}/id/{{id}}",
            {
                Operation.READ: OperationSpec(_read, "Read an entity alias."),
                Operation.UPDATE: update,
                Operation.DELETE: OperationSpec(
                    _delete, "Delete an entity alias. The next login with its name creates a new entity."
                ),
            },
            "An entity alias, by ID.",
            captures={"id": "ID of the alias."},
            null_clears=True,
        ),
    )


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    entity = await directory(view).entity_of_alias_id(ctx.fields["id"])
    if entity is None:
        raise NotFound("no such alias: see identity/entity-alias/id")
    alias = fields.alias_to_response(
        ctx, _alias_by_id(entity, ctx.fields["id"]), entity.id, await alias_mounts(ctx, view)
    )
    return Response(data={**alias, "namespace_id": ctx.scope.id})


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    entities = await directory_for_mount(ctx, view, ctx.data["mount_accessor"])
    id_ = ctx.fields.get("id") or ctx.data.get("id", "")
    name, accessor = ctx.data["name"], ctx.data["mount_accessor"]
    if id_:
        owner = await entities.entity_of_alias_id(id_)
        if owner is None:
            raise NotFound("no alias has this id: omit id to create an alias")
    elif not name or not accessor:
        raise InvalidArgument("name and mount_accessor are required", field="mount_accessor" if name else "name")
    else:
        owner = await entities.entity_of_alias(accessor, name)
    existing = None
    if owner is not None:
        existing = (
            _alias_by_id(owner, id_)
            if id_
            else next(a for a in owner.aliases if (a.mount_accessor, a.name) == (accessor, name))
        )
    if accessor and fields.mounted(await alias_mounts(ctx, view), accessor) is None:
        raise InvalidArgument("no mount has this accessor: see sys/auth", field="mount_accessor")
    alias = existing or Alias(
        id=new_id(ctx.random_bytes), name=name, mount_accessor=accessor, created=ctx.now, updated=ctx.now
    )
    changes: dict[str, Any] = {"updated": ctx.now}
    if name:
        changes["name"] = name
    is_renamed = name not in ("", alias.name) or accessor not in ("", alias.mount_accessor)
    if is_renamed:  # it may now be another person's
        changes |= {"claimed_name": msgspec.UNSET, "provider_account": msgspec.UNSET}
    if existing is None or accessor not in ("", alias.mount_accessor):
        changes |= {"mount_accessor": accessor, "site": entities.site.id if entities.site else msgspec.UNSET}
    if existing is None:
        changes["custom_metadata_written"] = True
    if ctx.data["custom_metadata"] not in (None, alias.custom_metadata):
        custom = ctx.data["custom_metadata"]
        changes |= {"custom_metadata": dict(custom), "custom_metadata_written": not isinstance(custom, NullMap)}
    alias = msgspec.structs.replace(alias, **changes)
    if existing is not None:
        await effects.authorize_alias_write(ctx, effects.WRITE_ENTITY_ALIAS, existing.id)
        if (alias.mount_accessor, alias.name) != (existing.mount_accessor, existing.name):
            await _check_name_is_free(ctx, view, alias)
    canonical_id = ctx.data["canonical_id"] or ctx.data["entity_id"]
    is_unchanged = existing is not None and msgspec.structs.replace(existing, updated=ctx.now) == alias
    was_linked = existing is not None and owner is not None and is_linked(existing, owner)
    links = was_linked or existing is None or is_renamed or bool(canonical_id)
    if await view.feature_level() >= FeatureLevel.V0_10:
        alias = msgspec.structs.replace(alias, is_linked=links)
    if ctx.like_vault and is_unchanged and owner is not None and canonical_id in ("", owner.id):
        if alias.is_linked and not was_linked:
            await _put(ctx, entities, owner, alias, canonical_id)
        return Response()
    is_reassigned = is_renamed or owner is None or canonical_id not in ("", owner.id, *owner.merged)
    if is_reassigned:
        alias = msgspec.structs.replace(alias, assigned=ctx.now)
    entity = await _put(ctx, entities, owner, alias, canonical_id)
    if existing is not None and existing.site != alias.site:
        await delete_site_records(ctx, view, [existing])
    if entities.site is not None:
        await entities.site.record(alias)
    warnings = await _note_return_attempts(ctx, view, alias, entity) if is_reassigned else ()
    return Response(data={"id": alias.id, "canonical_id": entity.id}, warnings=warnings)


async def _note_return_attempts(ctx: HandlerContext, view: StorageView, alias: Alias, owner: Entity) -> tuple[str, ...]:
    """Return a warning for each removed person whose login an alias gives to another entity."""
    return tuple(
        [
            return_attempts.note(ctx, view, person.entity.id, return_attempts.Write.ALIAS)
            async for person, login in removed_people.find_by_name(store_of(view), alias.mount_accessor, alias.name)
            if person.entity.id != owner.id and await _is_current(ctx, view, login)
        ]
    )


async def _is_current(ctx: HandlerContext, view: StorageView, login: RemovedLogin) -> bool:
    """Return False if the name of a removed login is no account's, or a later one's."""
    assert isinstance(view, View), "only a node removes people"
    for mount in (await mounts(view)).mounts.values():
        if mount.accessor == login.mount_accessor and login.account_id is not None:
            return await load_user_id(transaction_of(view), ctx.scope, mount, login.name) == login.account_id
    return True


async def _check_name_is_free(ctx: HandlerContext, view: StorageView, alias: Alias) -> None:
    """Raise AlreadyExists if an own and an inherited alias would have one name. The index keeps those apart."""
    entities = await directory_for_mount(ctx, view, alias.mount_accessor)
    site = entities.site
    applies_here = site is not None and (alias.site == site.id or await site.has(alias))
    if applies_here and await entities.entity_of_alias(alias.mount_accessor, alias.name) is not None:
        raise AlreadyExists(f"{ALIAS_TAKEN}: choose another name, or update the existing one")


async def _put(
    ctx: HandlerContext, entities: Directory, owner: Entity | None, alias: Alias, canonical_id: str
) -> Entity:
    """Store an alias on the requested entity, else on its current entity, else on a new one."""
    target = owner
    if canonical_id:
        target = await entities.moved(canonical_id)
        if target is None:
            raise InvalidArgument("no entity has the ID in canonical_id", field="canonical_id")
    elif target is None:
        id_ = new_id(ctx.random_bytes)
        name = default_name("entity", id_)
        created = Entity(id=id_, name=name, created=ctx.now, updated=ctx.now, aliases=(alias,))
        await entities.put_entity(created)
        return created
    others = tuple(other for other in target.aliases if other.id != alias.id)
    if any(other.mount_accessor == alias.mount_accessor for other in others):
        raise AlreadyExists("Alias already exists for requested entity and mount accessor: update or delete it first")
    if len(others) >= ALIASES_MAX:
        raise FailedPrecondition(f"an entity can have at most {ALIASES_MAX} aliases")
    if owner is not None and owner.id != target.id:
        remaining = tuple(other for other in owner.aliases if other.id != alias.id)
        await entities.put_entity(msgspec.structs.replace(owner, aliases=remaining, updated=ctx.now), owner)
    entity = msgspec.structs.replace(target, aliases=(*others, alias), updated=ctx.now)
    await entities.put_entity(entity, target)
    return entity


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    entities = directory(view)
    entity = await entities.entity_of_alias_id(ctx.fields["id"])
    if entity is not None:
        remaining = tuple(alias for alias in entity.aliases if alias.id != ctx.fields["id"])
        await entities.put_entity(msgspec.structs.replace(entity, aliases=remaining, updated=ctx.now), entity)
        await delete_site_records(ctx, view, [_alias_by_id(entity, ctx.fields["id"])])
    return Response()


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    entities, table = directory(view), await alias_mounts(ctx, view)

    def info(id_: str, entity: Entity) -> dict[str, Any]:
        return fields.alias_data(ctx, _alias_by_id(entity, id_), entity.id, table)

    return await listing.by_id(ctx, entities, "alias", find=entities.entity_of_alias_id, info=info, what="aliases")


def _alias_by_id(entity: Entity, alias_id: str) -> Alias:
    return next(alias for alias in entity.aliases if alias.id == alias_id)
