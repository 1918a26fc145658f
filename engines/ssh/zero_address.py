"""The config/zeroaddress endpoint: the OTP roles that accept any IP address, regardless of their CIDR lists."""

import msgspec

from holdfast.core.plugin import (
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Texts,
)
from holdfast.core.plugin.effects import Check, Effect, Via
from holdfast.core.plugin.presentation import Reference
from holdfast.core.plugin.records import find, save
from holdfast.proto.errors import InvalidArgument, NotFound

_RECORD = "zeroaddress"

WRITE_ROLE = Effect(
    "role.write",
    "update roles/{role}",
    (Via("update config/zeroaddress", Check.NOT_EXCLUDED, in_handler=True, adds=("cidr_list",)),),
)
"""Listing a role here replaces its CIDR lists, so a policy that protects the role applies."""


class ZeroAddress(msgspec.Struct, frozen=True, kw_only=True):
    """The stored role names."""

    format: int = 1
    roles: tuple[str, ...]


async def load_roles(view: StorageView) -> tuple[str, ...]:
    """Return the names of the roles that accept any IP address."""
    record = await find(view, _RECORD, ZeroAddress)
    return record.roles if record else ()


async def remove_role(view: StorageView, name: str) -> None:
    """Remove a role from the list, if it is listed."""
    if name in (roles := await load_roles(view)):
        save(view, _RECORD, ZeroAddress(roles=tuple(role for role in roles if role != name)))


async def _read(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    record = await find(view, _RECORD, ZeroAddress)
    if record is None:
        raise NotFound("no zero-address roles are configured")
    return Response(data={"roles": list(record.roles)})


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    listed = await load_roles(view)
    for name in ctx.data["roles"]:
        if not await _role_exists(view, name):
            raise InvalidArgument("roles names a role that does not exist: create it at roles/<name>", field="roles")
        if name not in listed:
            await ctx.authorize(WRITE_ROLE, {"role": name}, implied={"cidr_list": "0.0.0.0/0,::/0"})
    save(view, _RECORD, ZeroAddress(roles=ctx.data["roles"]))
    return Response()


async def _role_exists(view: StorageView, name: str) -> bool:
    try:
        return "/" not in name and await view.get(f"roles/{name}") is not None
    except InvalidArgument:  # no record can have this name
        return False


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    view.delete(_RECORD)
    return Response()


PATH = PathSpec(
    "config/zeroaddress",
    {
        Operation.READ: OperationSpec(_read, "Read the roles that accept any IP address."),
        Operation.UPDATE: OperationSpec(
            _write,
            "Replace the list of roles that accept any IP address.",
            {
                "roles": Texts(
                    "The OTP roles whose cidr_list and exclude_cidr_list are ignored.",
                    required=True,
                    refers_to=Reference("role", "roles"),
                    if_empty=IfEmpty.NOTHING,
                )
            },
        ),
        Operation.DELETE: OperationSpec(_delete, "Restrict all roles to their CIDR lists again."),
    },
    "The OTP roles that generate passwords for any IP address.",
    null_clears=True,
)
