"""The AppRole paths `role`, `role/<name>` and `role/<name>/role-id`, and one path for each role parameter."""

import dataclasses
import functools
from collections.abc import Mapping, Sequence
from typing import Any
from uuid import UUID

import msgspec

from holdfast.auth.approle.records import (
    ROLE_NAME,
    Role,
    hashes,
    load_secret_id,
    remove,
    require_role,
    role_name,
    secret_ids_of,
)
from holdfast.auth.common.records import Records, RecordWithWarnings
from holdfast.auth.common.roles import deprecated_fields
from holdfast.core.plugin import Field, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.declared import defaults, parameters, response, unwritten, updated, with_nulls
from holdfast.core.plugin.effects import Check, Effect, Via, vault_routes, with_effects
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.core.plugin.presentation import PRIMARY
from holdfast.proto.errors import AlreadyExists, InvalidArgument, Unimplemented

DELETED_WITH_ROLE_MAX = 100
"""How many secret IDs are deleted in the same write as their role. The rest are unusable, and tidy removes them."""

_ID = Text("Role ID. A new role gets a random one by default.", bytes_max=512, default=None)

_OLDER = {"token_policies": "policies", "token_period": "period"}

_FIELDS: Mapping[str, Field] = {"role_id": _ID, **parameters(Role), **TOKEN_FIELDS, **deprecated_fields(_OLDER)}

_DEFAULTS = defaults(Role) | defaults(TokenParams)

_ONE_BY_ONE = {
    "policies": "token_policies",
    "period": "token_period",
    "bound-cidr-list": "secret_id_bound_cidrs",
    **{name.replace("_", "-"): name for name in _DEFAULTS if name != "alias_metadata"},
}
"""Maps the last path segment to the parameter that the path reads and writes."""


def role_paths() -> Sequence[PathSpec]:
    """Return the paths that manage roles."""
    paths = (
        *ROLES.paths(),
        PathSpec(
            "role/{role_name}/role-id",
            {
                Operation.READ: OperationSpec(_read_id, "Read the role ID.", presentation=PRIMARY),
                Operation.UPDATE: OperationSpec(_write_id, "Set the role ID.", {"role_id": _required(_ID)}),
            },
            "Manage a role's role ID.",
            captures=ROLE_NAME,
            caseless=True,
        ),
        *(_one(path, name) for path, name in _ONE_BY_ONE.items()),
    )
    return with_effects(paths, _effects())


def _effects() -> Sequence[Effect]:
    """Declare that the per-parameter paths read and write the role, so that the role's restrictions cover them."""
    role = "role/{role_name}"
    writes = [
        Via(f"update {role}/{path}", Check.NOT_EXCLUDED, renamed={path.replace("-", "_"): name})
        for path, name in _ONE_BY_ONE.items()
    ]
    resets = [Via(f"delete {role}/{path}", Check.NOT_EXCLUDED, resets=name) for path, name in _ONE_BY_ONE.items()]
    return (
        Effect("role.read", f"read {role}", vault_routes(*(f"read {role}/{path}" for path in _ONE_BY_ONE))),
        Effect("role.write", f"update {role}", (*writes, *resets, *vault_routes(f"update {role}/role-id"))),
    )


def _one(path: str, name: str) -> PathSpec:
    field = name if path.replace("-", "_") == name else path.replace("-", "_")
    takes = {name: _FIELDS[name], field: _FIELDS.get(field, _FIELDS[name])}
    if path == "policies":  # Vault normalizes both names here
        takes[name] = dataclasses.replace(takes[field], deprecated="")
    return PathSpec(
        f"role/{{role_name}}/{path}",
        {
            Operation.READ: OperationSpec(
                functools.partial(_read_one, name=name, field=field), f"Read the role's {name}."
            ),
            Operation.UPDATE: OperationSpec(functools.partial(_write_one, name=name), f"Set the role's {name}.", takes),
            Operation.DELETE: OperationSpec(
                functools.partial(_reset_one, name=name), f"Reset the role's {name} to its default."
            ),
        },
        f"Manage a role's {name}.",
        captures=ROLE_NAME,
        caseless=True,
        null_clears=True,
    )


def _required(field: Text) -> Text:
    return Text(field.help, bytes_max=field.bytes_max, required=True)


def _role_response(ctx: HandlerContext, role: Role) -> dict[str, Any]:
    data = response(role) | role.params.to_response()
    data.pop("bound_cidr_list", None)  # Vault returns only the other deprecated names
    return data if ctx.vault_api else data | {"secret_id_bound_cidrs": data["secret_id_bound_cidrs"] or None}


class _Roles(Records[Role]):
    _are_accounts = True

    async def build_record(
        self, ctx: HandlerContext, view: StorageView, before: Role | None
    ) -> RecordWithWarnings[Role]:
        role, name = before, role_name(ctx)
        if role is None:
            role = Role(
                uuid=ctx.random_bytes(16).hex(),
                role_id=ctx.data["role_id"] or _drawn(ctx),
                local_secret_ids=bool(ctx.data["local_secret_ids"]),
            )
            await _index(ctx, view, name, role, role.role_id, None)
            view.put(f"owner/{role.uuid}", name.encode())
        elif ctx.vault_api and ctx.data["local_secret_ids"] is not None:
            raise _local_secret_ids_error()
        elif ctx.data["role_id"] and ctx.data["role_id"] != role.role_id:
            await _index(ctx, view, name, role, ctx.data["role_id"], role.role_id)
            role = msgspec.structs.replace(role, role_id=ctx.data["role_id"])
        return _apply_updates(role, ctx.data), ()

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: Role) -> dict[str, Any]:  # noqa: ARG002
        return _role_response(ctx, record)

    async def delete_dependents(self, ctx: HandlerContext, view: StorageView, record: Role) -> None:  # noqa: ARG002
        view.delete(f"owner/{record.uuid}")
        view.delete((await hashes(view)).role_id(record.role_id))
        for hashed in await secret_ids_of(view, record).list(f"secret/{record.uuid}/id", limit=DELETED_WITH_ROLE_MAX):
            if (secret := await load_secret_id(view, record, hashed)) is not None:
                await remove(view, record, hashed, secret)


ROLES = _Roles(
    Role,
    "role",
    _FIELDS,
    path="role",
    singular="role",
    plural="roles",
    capture="role_name",
    creates=True,
    about="Manage an AppRole. Deleting a role also deletes its secret IDs.",
)


def _local_secret_ids_error() -> InvalidArgument:
    return InvalidArgument(
        "local_secret_ids can only be modified during role creation: omit it, or delete the role and create it again",
        field="local_secret_ids",
    )


def _check_writable(ctx: HandlerContext, name: str) -> None:
    if ctx.vault_api and name == "local_secret_ids":
        raise Unimplemented("unsupported operation: local_secret_ids can be set only when the role is created")


def _apply_updates(role: Role, data: Mapping[str, Any]) -> Role:
    changed = updated(role, data, params=role.params.changed(data, aliases=_OLDER))
    if changed.local_secret_ids != role.local_secret_ids:
        raise _local_secret_ids_error()
    if not changed.bind_secret_id and not (changed.secret_id_bound_cidrs or changed.params.token_bound_cidrs):
        raise InvalidArgument(
            "a role without bind_secret_id needs secret_id_bound_cidrs or token_bound_cidrs: otherwise anyone"
            " who knows its role ID could log in",
            field="bind_secret_id",
        )
    return changed


async def _read_id(ctx: HandlerContext, view: StorageView) -> Response:
    return Response(data={"role_id": (await require_role(ctx, view)).role_id})


async def _write_id(ctx: HandlerContext, view: StorageView) -> Response:
    role, role_id = await require_role(ctx, view), ctx.data["role_id"]
    if role_id != role.role_id:
        await _index(ctx, view, role_name(ctx), role, role_id, role.role_id)
        ROLES.put(view, role_name(ctx), msgspec.structs.replace(role, role_id=role_id))
    return Response()


async def _index(
    ctx: HandlerContext, view: StorageView, name: str, role: Role, role_id: str, earlier: str | None
) -> None:
    """Index a role by its role ID, and remove the index entry of its earlier role ID."""
    assert role.uuid
    hashed = await hashes(view, ctx.random_bytes)
    if await view.get(hashed.role_id(role_id)) is not None:
        raise AlreadyExists("another role has this role ID: choose a different one")
    view.put(hashed.role_id(role_id), name.encode())
    if earlier is not None:
        view.delete(hashed.role_id(earlier))


def _drawn(ctx: HandlerContext) -> str:
    return str(UUID(bytes=ctx.random_bytes(16), version=4))


async def _read_one(ctx: HandlerContext, view: StorageView, *, name: str, field: str) -> Response:
    role = await require_role(ctx, view)
    owner = role.params if name.startswith("token_") else role
    value = with_nulls(_role_response(ctx, role), owner, vault_api=ctx.vault_api)[name]
    return Response(data={name: value, field: value})


async def _write_one(ctx: HandlerContext, view: StorageView, *, name: str) -> Response:
    _check_writable(ctx, name)
    role = await require_role(ctx, view)
    if sum(value is not None for value in ctx.data.values()) != 1:
        raise InvalidArgument(
            f"send exactly one value for {name}: use either that parameter or its alias, if it has one", field=name
        )
    if name == "secret_id_bound_cidrs" and not any(ctx.data.values()):
        raise InvalidArgument(f"{name} is empty: list the networks, or delete this path to remove them", field=name)
    role = _apply_updates(role, ctx.data)
    ROLES.put(view, role_name(ctx), role)
    return Response(warnings=tuple(map(str, role.params.risks())))


async def _reset_one(ctx: HandlerContext, view: StorageView, *, name: str) -> Response:
    _check_writable(ctx, name)
    role = _apply_updates(await require_role(ctx, view), {name: _DEFAULTS[name]})
    role = msgspec.structs.replace(unwritten(role, name), params=unwritten(role.params, name))
    ROLES.put(view, role_name(ctx), role)
    return Response()
