"""Declares which `identity/` paths do the same thing, so that a policy restriction on one also covers the others.

An entity or group has two canonical paths, by ID and by name, and both restrict it.
"""

from collections.abc import Sequence
from typing import Any

from holdfast.core.identity.records import Entity, Group
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.effects import Effect, Via, vault_routes


def _by_id_and_name(kind: str, verb: str, operation: str, *others: str) -> Sequence[Effect]:
    """Declare one operation on an entity or group under both its by-ID and its by-name path.

    others: the routes whose parameters name the object.
    """
    routes = [f"{operation} {kind}/id/{{id}}", f"{operation} {kind}/name/{{name...}}"]
    also = [Via(route, in_handler=True) for route in (*routes, *others)]
    return [Effect(f"{kind}.{verb}", route, also) for route in routes]


READ_ENTITY = _by_id_and_name("entity", "read", "read", "update lookup/entity")
WRITE_ENTITY = _by_id_and_name(
    "entity", "write", "update", "update entity", "update entity/merge", "update persona", "update persona/id/{id}"
)
DELETE_ENTITY = _by_id_and_name("entity", "delete", "delete", "update entity/batch-delete", "update entity/merge")
READ_GROUP = _by_id_and_name("group", "read", "read", "update lookup/group")
WRITE_GROUP = _by_id_and_name("group", "write", "update", "update group")
DELETE_GROUP = _by_id_and_name("group", "delete", "delete")
WRITE_ENTITY_ALIAS = Effect(
    "entity_alias.write",
    "update entity-alias/id/{id}",
    (Via("update entity-alias", in_handler=True), Via("update alias", in_handler=True), Via("update alias/id/{id}")),
)
WRITE_GROUP_ALIAS = Effect(
    "group_alias.write", "update group-alias/id/{id}", (Via("update group-alias", in_handler=True),)
)


def _with_deprecated_names(verb: str, operation: str, rest: str) -> Effect:
    others = vault_routes(f"{operation} alias/{rest}", f"{operation} persona/{rest}")
    return Effect(f"entity_alias.{verb}", f"{operation} entity-alias/{rest}", others)


EFFECTS = (
    *READ_ENTITY,
    *WRITE_ENTITY,
    *DELETE_ENTITY,
    *READ_GROUP,
    *WRITE_GROUP,
    *DELETE_GROUP,
    WRITE_ENTITY_ALIAS,
    WRITE_GROUP_ALIAS,
    Effect("entity.create", "update entity", vault_routes("update persona")),
    Effect("entity_alias.create", "update entity-alias", vault_routes("update alias")),
    _with_deprecated_names("list", "list", "id"),
    _with_deprecated_names("read", "read", "id/{id}"),
    _with_deprecated_names("delete", "delete", "id/{id}"),
    Effect("entity.list", "list entity/name", vault_routes("list entity/id")),
    Effect("group.list", "list group/name", vault_routes("list group/id")),
    Effect("mfa_method.list", "list mfa/method/totp", vault_routes("list mfa/method")),
    Effect("mfa_method.read", "read mfa/method/totp/{id}", vault_routes("read mfa/method/{id}")),
)


async def authorize(ctx: HandlerContext, effects: Sequence[Effect], target: Entity | Group) -> None:
    """Raise PermissionDenied if a policy rule on the entity's or group's ID or name path forbids the operation."""
    await _authorize(ctx, effects, {"id": target.id, "name": target.name}, {})


async def authorize_write(
    ctx: HandlerContext, effects: Sequence[Effect], before: Entity | Group | None, after: Entity | Group
) -> None:
    """Check a write and its parameters against the policy rules on the entity's or group's by-ID and by-name paths.

    A rename is checked under the old and the new name.
    """
    parameters = _parameters(ctx)
    if "policies" in parameters:
        parameters["policies"] = after.policies  # not the client's spelling
    if before is None or before.name == after.name:
        parameters.pop("name", None)  # it only identifies the object
    else:
        await _authorize(ctx, effects, {"id": before.id, "name": before.name}, parameters)
    await _authorize(ctx, effects, {"id": after.id, "name": after.name}, parameters)


async def authorize_alias_write(ctx: HandlerContext, effect: Effect, alias_id: str) -> None:
    """Raise PermissionDenied if a rule on the alias's ID restricts the request."""
    await _authorize(ctx, (effect,), {"id": alias_id}, _parameters(ctx))


async def _authorize(
    ctx: HandlerContext, effects: Sequence[Effect], names: dict[str, str], parameters: dict[str, Any]
) -> None:
    for effect in effects:
        if effect.path(names) != ctx.path:  # admission has checked the request's own path
            await ctx.authorize(effect, names, parameters=parameters)


def _parameters(ctx: HandlerContext) -> dict[str, Any]:
    """Return the parameters that the request sets."""
    return {name: value for name, value in ctx.data.items() if name != "id" and value is not None and value != ""}
