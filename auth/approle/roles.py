"""The AppRole paths `role`, `role/<name>` and `role/<name>/role-id`, and one path for each role parameter."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from typing import Any
from uuid import UUID

import msgspec

from holdfast.auth.approle.records import (
    ROLE_NAME,
    Role,
    hashes,
    known_role,
    load_secret_id,
    remove,
    role_name,
)
from holdfast.auth.common.records import Records, RecordWithWarnings
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.effects import Check, Effect, Via, vault_routes, with_effects
from holdfast.core.plugin.forms import Networks, Policies
from holdfast.core.plugin.helpers.token_params import TOKEN_FIELDS, TokenParams
from holdfast.proto.errors import AlreadyExists, InvalidArgument

DELETED_WITH_ROLE_MAX = 100
"""How many secret IDs are deleted in the same write as their role. The rest are unusable, and tidy removes them."""

_ID = Text("Role ID. A new role gets a random one by default.", bytes_max=512)

_OWN: Mapping[str, Field] = {
    "bind_secret_id": Boolean("Require a secret ID to log in. Defaults to true."),
    "secret_id_bound_cidrs": Networks("CIDR blocks from which the role's secret IDs can be used.", default=None),
    "secret_id_num_uses": Integer(
        "Number of times that each secret ID can be used. 0 means unlimited.", maximum=2**31 - 1
    ),
    "secret_id_ttl": Duration("TTL of each secret ID. 0 means that secret IDs do not expire."),
    "local_secret_ids": Boolean("Must be false: secret IDs are always stored with their role."),
}

_OLDER: Mapping[str, tuple[str, Field]] = {
    "policies": (
        "token_policies",
        Policies("Policies to attach to the role's tokens.", default=None, deprecated="token_policies"),
    ),
    "period": (
        "token_period",
        Duration("Period of the role's tokens, if they are periodic.", deprecated="token_period"),
    ),
    "bound_cidr_list": (
        "secret_id_bound_cidrs",
        Networks(
            "CIDR blocks from which the role's secret IDs can be used.",
            default=None,
            deprecated="secret_id_bound_cidrs",
        ),
    ),
}
"""The deprecated names of AppRole role parameters."""

_FIELDS: Mapping[str, Field] = {
    "role_id": _ID,
    **_OWN,
    **TOKEN_FIELDS,
    **{name: field for name, (_, field) in _OLDER.items()},
}

_ONE_BY_ONE = {
    "policies": "token_policies",
    "period": "token_period",
    "bound-cidr-list": "secret_id_bound_cidrs",
    **{name.replace("_", "-"): name for name in (*_OWN, *TOKEN_FIELDS)},
}
"""Maps the last path segment to the parameter that the path reads and writes."""


def role_paths() -> Sequence[PathSpec]:
    """Return the paths that manage roles."""
    paths = (
        *_ROLES.paths(),
        PathSpec(
            "role/{role_name}/role-id",
            {
                Operation.READ: OperationSpec(_read_id, "Read the role ID."),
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
    member = name if path.replace("-", "_") == name else path.replace("-", "_")
    takes = {name: _FIELDS[name], member: _FIELDS.get(member, _FIELDS[name])}
    return PathSpec(
        f"role/{{role_name}}/{path}",
        {
            Operation.READ: OperationSpec(
                functools.partial(_read_one, name=name, member=member), f"Read the role's {name}."
            ),
            Operation.UPDATE: OperationSpec(functools.partial(_write_one, name=name), f"Set the role's {name}.", takes),
            Operation.DELETE: OperationSpec(
                functools.partial(_reset_one, name=name), f"Reset the role's {name} to its default."
            ),
        },
        f"Manage a role's {name}.",
        captures=ROLE_NAME,
        caseless=True,
    )


def _required(field: Text) -> Text:
    return Text(field.help, bytes_max=field.bytes_max, required=True)


def _role_response(role: Role) -> dict[str, Any]:
    return {
        "bind_secret_id": role.bind_secret_id,
        "secret_id_bound_cidrs": list(role.secret_id_bound_cidrs) or None,
        "secret_id_num_uses": role.secret_id_num_uses,
        "secret_id_ttl": role.secret_id_ttl,
        "local_secret_ids": False,
        **role.params.to_response(),
    }


class _Roles(Records[Role]):
    async def build_record(
        self, ctx: HandlerContext, view: StorageView, before: Role | None
    ) -> RecordWithWarnings[Role]:
        role, name = before, role_name(ctx)
        if role is None:
            role = Role(uuid=ctx.random_bytes(16).hex(), role_id=ctx.data["role_id"] or _drawn(ctx))
            await _index(ctx, view, name, role, role.role_id, None)
            view.put(f"owner/{role.uuid}", name.encode())
        elif ctx.data["role_id"] and ctx.data["role_id"] != role.role_id:
            await _index(ctx, view, name, role, ctx.data["role_id"], role.role_id)
            role = msgspec.structs.replace(role, role_id=ctx.data["role_id"])
        return _apply_updates(role, ctx.data), ()

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: Role) -> dict[str, Any]:  # noqa: ARG002
        return _role_response(record)

    async def forget(self, ctx: HandlerContext, view: StorageView, record: Role) -> None:  # noqa: ARG002
        view.delete(f"owner/{record.uuid}")
        view.delete((await hashes(view)).role_id(record.role_id))
        for hashed in await view.list(f"secret/{record.uuid}/id", limit=DELETED_WITH_ROLE_MAX):
            if (secret := await load_secret_id(view, record, hashed)) is not None:
                await remove(view, record.uuid, hashed, secret)


_ROLES = _Roles(
    Role,
    "role",
    _FIELDS,
    at="role",
    one="role",
    many="roles",
    capture="role_name",
    creates=True,
    about="Manage an AppRole. Deleting a role also deletes its secret IDs.",
)


def _apply_updates(role: Role, data: Mapping[str, Any]) -> Role:
    updates = {name: data[name] for name in data if data[name] is not None}
    for older, (name, _) in _OLDER.items():
        if older in updates:
            updates.setdefault(name, updates.pop(older))
    if updates.get("local_secret_ids"):
        raise InvalidArgument(
            "local_secret_ids is not supported, because secret IDs are stored with their role: omit it",
            field="local_secret_ids",
        )
    changes = {name: updates[name] for name in _OWN if name in updates and name != "local_secret_ids"}
    changed = msgspec.structs.replace(role, params=role.params.changed(updates), **changes)
    if not changed.bind_secret_id and not (changed.secret_id_bound_cidrs or changed.params.token_bound_cidrs):
        raise InvalidArgument(
            "a role without bind_secret_id needs secret_id_bound_cidrs or token_bound_cidrs: otherwise anyone"
            " who knows its role ID could log in",
            field="bind_secret_id",
        )
    return changed


async def _read_id(ctx: HandlerContext, view: StorageView) -> Response:
    return Response(data={"role_id": (await known_role(ctx, view)).role_id})


async def _write_id(ctx: HandlerContext, view: StorageView) -> Response:
    role, role_id = await known_role(ctx, view), ctx.data["role_id"]
    if role_id != role.role_id:
        await _index(ctx, view, role_name(ctx), role, role_id, role.role_id)
        _ROLES.put(view, role_name(ctx), msgspec.structs.replace(role, role_id=role_id))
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


async def _read_one(ctx: HandlerContext, view: StorageView, *, name: str, member: str) -> Response:
    value = _role_response(await known_role(ctx, view))[name]
    return Response(data={name: value, member: value})


async def _write_one(ctx: HandlerContext, view: StorageView, *, name: str) -> Response:
    role = await known_role(ctx, view)
    values = [value for value in ctx.data.values() if value is not None]
    if len(values) != 1:
        raise InvalidArgument(
            f"send exactly one value for {name}: use either that parameter or its alias, if it has one", field=name
        )
    _ROLES.put(view, role_name(ctx), _apply_updates(role, {name: values[0]}))
    return Response()


async def _reset_one(ctx: HandlerContext, view: StorageView, *, name: str) -> Response:
    role = await known_role(ctx, view)
    default = getattr(TokenParams(), name, None)
    if name in _OWN and name != "local_secret_ids":
        default = getattr(Role(uuid="", role_id=""), name)
    _ROLES.put(view, role_name(ctx), _apply_updates(role, {name: default}))
    return Response()
